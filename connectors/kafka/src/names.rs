//! Names that stand for several topics: a source's patterns, and a sink's template.

use conveyor_connector_sdk::tables;
use conveyor_model::Result;

use crate::config::invalid;
use crate::wire::is_topic_name;

/// The default ledger topic. Patterns skip all names that begin with it.
pub(crate) const LEDGER: &str = "conveyor-ledger";

pub(crate) fn is_pattern(name: &str) -> bool {
    name.contains('*')
}

/// Whether a name fits a pattern, in which `*` stands for any text.
pub(crate) fn fits(pattern: &str, name: &str) -> bool {
    let mut parts = pattern.split('*');
    let (Some(first), Some(last)) = (parts.next(), parts.next_back()) else { return pattern == name };
    let middle = name.strip_prefix(first).and_then(|rest| rest.strip_suffix(last));
    middle.and_then(|middle| parts.try_fold(middle, |rest, part| Some(rest.split_once(part)?.1))).is_some()
}

/// A topic's name with one `{column}` in it.
#[derive(Debug, Clone)]
pub(crate) struct Template {
    prefix: String,
    pub(crate) column: String,
    suffix: String,
}

impl Template {
    /// `None` for a plain name.
    pub(crate) fn parse(text: &str) -> Result<Option<Self>> {
        let Some((prefix, rest)) = text.split_once('{') else { return Ok(None) };
        let parts = rest.split_once('}').filter(|(_, suffix)| is_topic_name(&format!("{prefix}x{suffix}")));
        let (column, suffix) = parts.ok_or_else(|| {
            invalid(format!("`{text}` is not a valid topic name"))
                .help("use letters, digits, `.`, `_` and `-` around one column, as in `copy.{_topic}`")
        })?;
        Ok(Some(Self { prefix: prefix.to_owned(), column: column.to_owned(), suffix: suffix.to_owned() }))
    }

    pub(crate) fn is_by_table(&self) -> bool {
        self.column == tables::TABLE
    }

    pub(crate) fn fill(&self, value: &str) -> String {
        [&self.prefix, value, &self.suffix].concat()
    }

    /// The value from which [`Template::fill`] makes this name.
    pub(crate) fn value_of<'a>(&self, name: &'a str) -> Option<&'a str> {
        name.strip_prefix(&self.prefix)?.strip_suffix(&self.suffix)
    }

    /// A table's topic. Bytes that a topic cannot have, and `-`, become `-` and two hex digits, so no two tables share one.
    pub(crate) fn of_table(&self, table: &str) -> String {
        let escape = |byte: u8| match byte.is_ascii_alphanumeric() || b"._".contains(&byte) {
            true => char::from(byte).to_string(),
            false => format!("-{byte:02x}"),
        };
        self.fill(&table.bytes().map(escape).collect::<String>())
    }

    /// Whether some value gives a name that fits this pattern.
    pub(crate) fn may_fit(&self, pattern: &str) -> bool {
        let (Some((first, _)), Some((_, last))) = (pattern.split_once('*'), pattern.rsplit_once('*')) else {
            return false;
        };
        (first.starts_with(&self.prefix) || self.prefix.starts_with(first))
            && (last.ends_with(&self.suffix) || self.suffix.ends_with(last))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_covers_the_whole_name() {
        assert!(fits("a*b*c", "abc") && fits("a*b*c", "a.bb.c") && fits("*", "a") && fits("a", "a"));
        assert!(!fits("a*a", "a") && !fits("a.*", "ab") && !fits("a", "ab") && !fits("a*b*c", "acc"));
    }

    #[test]
    fn tables_get_topics_of_their_own() {
        let template = Template::parse("db.{_table}").unwrap().unwrap();
        let topics = ["s.a b", "s.a-20b", "s.ä_"].map(|table| template.of_table(table));
        assert_eq!(topics, ["db.s.a-20b", "db.s.a-2d20b", "db.s.-c3-a4_"]);
        assert!(template.may_fit("d*") && template.may_fit("db.s.*x") && !template.may_fit("dbx*"));
        assert!(Template::parse("{a}.{b}").is_err());
    }
}
