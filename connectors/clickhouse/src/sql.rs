//! Writes names and strings in ClickHouse's SQL, and reads those that the server prints.

use std::fmt;

use conveyor_connector_sdk::settings::invalid;
use conveyor_model::Result;
use serde::{Deserialize, Serialize};

pub(crate) fn quoted(name: impl AsRef<str>) -> String {
    format!("`{}`", name.as_ref().replace('\\', r"\\").replace('`', r"\`"))
}

pub(crate) fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\\', r"\\").replace('\'', r"\'"))
}

pub(crate) fn list(items: impl Iterator<Item = String>) -> String {
    Vec::from_iter(items).join(", ")
}

/// Splits outside quotes and parentheses.
pub(crate) fn split(text: &str, separator: char) -> Vec<&str> {
    let (mut depth, mut quote, mut escaped) = (0, None, false);
    let parts = text.split(|c| {
        match (quote, c) {
            _ if escaped => escaped = false,
            (Some(_), '\\') => escaped = true,
            (Some(open), _) => quote = Some(open).filter(|open| *open != c),
            (None, '\'' | '`' | '"') => quote = Some(c),
            (None, '(') => depth += 1,
            (None, ')') => depth -= 1,
            (None, _) => return depth == 0 && c == separator,
        }
        false
    });
    parts.map(str::trim).filter(|part| !part.is_empty()).collect()
}

/// The name and the arguments of a type or an engine.
pub(crate) fn call(text: &str) -> (&str, Vec<&str>) {
    text.strip_suffix(')')
        .and_then(|text| text.split_once('('))
        .map_or((text, Vec::new()), |(name, all)| (name, split(all, ',')))
}

pub(crate) fn unquoted(text: &str) -> String {
    let inner = ['`', '\'', '"'].into_iter().find_map(|quote| text.strip_prefix(quote)?.strip_suffix(quote));
    let Some(mut chars) = inner.map(str::chars) else { return text.to_owned() };
    let control = |c| "ntrbf0".find(c).map_or(c, |at| b"\n\t\r\x08\x0C\0"[at].into());
    std::iter::from_fn(|| {
        chars.next().and_then(|c| if c == '\\' { chars.next().map(control) } else { Some(c) })
    })
    .collect()
}

/// It displays as SQL.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct TableName {
    pub(crate) database: Option<String>,
    pub(crate) name: String,
}

impl TableName {
    /// The name with double quotes, which the server accepts too. Messages put SQL between backticks.
    pub(crate) fn plain(&self) -> String {
        let quote = |name: &String| format!("\"{}\"", name.replace('\\', r"\\").replace('"', "\\\""));
        Vec::from_iter(self.database.iter().chain([&self.name]).map(quote)).join(".")
    }

    pub(crate) fn parse(text: &str) -> Result<Self> {
        match split(text, '.')[..] {
            [name] => Ok(Self { database: None, name: unquoted(name) }),
            [database, name] => Ok(Self { database: Some(unquoted(database)), name: unquoted(name) }),
            _ => Err(invalid(format!("`{text}` is not a table's name"))
                .help("write `database.table`, with quotes around a part that has a dot")),
        }
    }

    pub(crate) fn database_value(&self) -> String {
        self.database.as_deref().map_or_else(|| "currentDatabase()".to_owned(), literal)
    }

    /// The condition for its rows in a system table.
    pub(crate) fn condition(&self, column: &str) -> String {
        format!("database = {} AND {column} = {}", self.database_value(), literal(&self.name))
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.database.iter().try_for_each(|database| write!(f, "{}.", quoted(database)))?;
        f.write_str(&quoted(&self.name))
    }
}
