//! Writes a value into SQL, a path, a URL or JSON so that it stays one value.

use super::value::Type;
use crate::sql_tokens::{Token, inside, is_word};

/// The language of a setting's text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Syntax {
    Text,
    /// A number or boolean.
    Scalar,
    Sql,
    /// SQL that is sent to PostgreSQL.
    Query,
    /// Its strings have backslash escapes, and its times other types.
    ClickHouse,
    /// A path with wildcards.
    Glob,
    Path,
    Url,
    /// JSON if it starts like that.
    Body,
    Regex,
    /// The name of a table or topic, which may have wildcards or `{column}`.
    Target,
}

/// A value and its surroundings.
pub(super) struct Use<'a> {
    pub(super) name: &'a str,
    pub(super) of: Type,
    pub(super) value: &'a str,
    /// Already filled in.
    pub(super) before: &'a str,
    pub(super) after: &'a str,
}

/// What is wrong with the parameter, and what to do.
type Refusal = (&'static str, String);

impl Use<'_> {
    /// The text that replaces the reference.
    pub(super) fn quote(&self, syntax: Syntax) -> Result<String, Refusal> {
        let Self { value, before, after, .. } = *self;
        let is_web = |text: &str| text.starts_with("http://") || text.starts_with("https://");
        let refuse = |why| Err((why, "give another value, or write this part in the manifest".to_owned()));
        match syntax {
            Syntax::Sql | Syntax::Query | Syntax::ClickHouse => self.sql(syntax),
            Syntax::Glob | Syntax::Path | Syntax::Url if self.leaves_folder() => {
                refuse("is empty or has `.` or `..` as a part, which would name another folder")
            }
            Syntax::Url if !before.is_empty() => Ok(self.in_url()),
            Syntax::Glob | Syntax::Path if is_web(before) => Ok(self.in_url()),
            Syntax::Glob if !is_web(value) || !before.is_empty() => {
                Ok(value.replace('[', "[[]").replace('*', "[*]").replace('?', "[?]"))
            }
            Syntax::Path | Syntax::Url | Syntax::Target if value.contains('{') => {
                refuse("has a `{`, which would name a column here")
            }
            Syntax::Target if value.contains(['*', '?']) => refuse("has a wildcard"),
            Syntax::Body if before.trim_start().starts_with(['{', '[']) => Ok(self.in_json()),
            Syntax::Regex if !before.is_empty() || !after.is_empty() => Ok(regex::escape(value)),
            _ => Ok(value.to_owned()),
        }
    }

    fn leaves_folder(&self) -> bool {
        let Self { value, before, after, .. } = *self;
        let is_part =
            (before.is_empty() || before.ends_with('/')) && (after.is_empty() || after.starts_with('/'));
        let climbs = value.split('/').any(|part| part == "..") || is_part && value == ".";
        is_part && value.is_empty() || climbs && !before.is_empty()
    }

    fn in_url(&self) -> String {
        // A host may come with its port.
        let is_host = self.before.split_once("://").is_some_and(|(_, rest)| !rest.contains(['/', '?']))
            && !self.after.split('/').next().is_some_and(|rest| rest.contains('@'));
        let stays = |b: u8| b.is_ascii_alphanumeric() || b"-._~".contains(&b) || is_host && b == b':';
        self.value
            .bytes()
            .map(|b| if stays(b) { char::from(b).to_string() } else { format!("%{b:02X}") })
            .collect()
    }

    fn in_json(&self) -> String {
        let quotes = self.before.replace("\\\\", "").replace("\\\"", "").matches('"').count();
        let text = serde_json::Value::from(self.value).to_string();
        let is_bare = quotes % 2 == 1 || matches!(self.of, Type::Int | Type::Float | Type::Bool);
        if is_bare { text[1..text.len() - 1].to_owned() } else { text }
    }

    fn sql(&self, syntax: Syntax) -> Result<String, Refusal> {
        let Self { name, value, before, after, of } = *self;
        let joins = |c: char| is_word(c) || "'\".".contains(c);
        let is_clickhouse = syntax == Syntax::ClickHouse;
        let unescaped = is_clickhouse.then(|| before.replace(r"\\", "").replace(r"\'", ""));
        match inside(unescaped.as_deref().unwrap_or(before)) {
            Some(Token::Comment) => return Ok(name.to_owned()),
            Some(Token::String) => {
                let help = format!(
                    "write `${{params.{name}}}` without quotes, and join text with `'a' || ${{params.{name}}}`"
                );
                return Err(("is inside an SQL string", help));
            }
            None if !before.ends_with(joins) && !after.starts_with(joins) => {}
            _ => {
                let help = format!(
                    "a parameter is a value, as in `a = ${{params.{name}}}`; write names out, or choose with `CASE`"
                );
                return Err(("is part of an SQL name", help));
            }
        }
        let escaped = |byte: u8| {
            if byte.is_ascii_alphanumeric() { char::from(byte).to_string() } else { format!(r"\x{byte:02x}") }
        };
        Ok(match of {
            Type::String if is_clickhouse => format!("'{}'", String::from_iter(value.bytes().map(escaped))),
            Type::Date if is_clickhouse => format!("toDate32('{value}')"),
            Type::Timestamp if is_clickhouse => format!("parseDateTime64BestEffort('{value}', 6, 'UTC')"),
            // This form does not depend on `standard_conforming_strings`.
            Type::String if syntax == Syntax::Query => {
                format!("E'{}'", value.replace('\\', "\\\\").replace('\'', "''"))
            }
            Type::String => format!("'{}'", value.replace('\'', "''")),
            Type::Date => format!("DATE '{value}'"),
            Type::Timestamp => format!("CAST('{value}' AS TIMESTAMPTZ)"),
            // After another minus, it would start a comment.
            _ if value.starts_with('-') => format!("({value})"),
            _ => value.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_stays_one_value() {
        for (syntax, text, value, expected) in [
            (Syntax::Sql, "a = 'it''s' OR a = §", "o'b", Some("'o''b'")),
            (Syntax::Query, "a = $x$'$x$ /* /* ' */ ' */ || §", "\\'", Some("E'\\\\'''")),
            (Syntax::Query, "a -- §", "\nb", Some("p")),
            (Syntax::Query, "E'\\' § '", "a", None),
            (Syntax::Query, "$$ § $$", "a", None),
            (Syntax::Sql, "a LIKE '%§%'", "a", None),
            (Syntax::Sql, "\"a § b\"", "a", None),
            (Syntax::Query, "FROM t_§", "a", None),
            (Syntax::Glob, "in/§/*", "a[1]*", Some("a[[]1][*]")),
            (Syntax::Glob, "§/*", "../in", Some("../in")),
            (Syntax::Glob, "in/§/*", "", None),
            (Syntax::Path, "out/§", "../a", None),
            (Syntax::Path, "out/§", "{_table}", None),
            (Syntax::Url, "http://h/?q=§", "a&b=/ä", Some("a%26b%3D%2F%C3%A4")),
            (Syntax::Url, "http://§/a", "h:80", Some("h:80")),
            (Syntax::Url, "§/a", "http://h/v1", Some("http://h/v1")),
            (Syntax::Body, r#"{"a": "x§"}"#, "\"", Some("\\\"")),
            (Syntax::Body, r#"{"a": §}"#, "1", Some("\"1\"")),
            (Syntax::Target, "public.§", "*", None),
        ] {
            let (before, after) = text.split_once('§').unwrap();
            let quoted = Use { name: "p", of: Type::String, value, before, after }.quote(syntax);
            assert_eq!(quoted.ok().as_deref(), expected, "{text}");
        }
    }
}
