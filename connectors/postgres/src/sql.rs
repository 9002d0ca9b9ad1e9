//! Quoting of SQL identifiers and literals.

use std::fmt;

use conveyor_model::{Error, Result};

use crate::codes;
pub(super) use postgres_protocol::escape::{escape_identifier as quoted, escape_literal as literal};

/// Maximum identifier length in bytes. The server would truncate longer ones.
pub(super) const NAME_BYTES: usize = 63;

/// A table with its schema.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TableName {
    pub(super) schema: String,
    pub(super) name: String,
}

impl TableName {
    /// Reads `orders`, `shop.orders` or `"Shop"."Orders"` by the rules of SQL. The default schema is `public`.
    pub(super) fn parse(text: &str) -> Result<Self> {
        let (mut parts, mut part, mut in_quotes) = (Vec::new(), String::new(), false);
        let mut letters = text.chars().peekable();
        while let Some(letter) = letters.next() {
            match letter {
                '"' if in_quotes && letters.next_if_eq(&'"').is_some() => part.push('"'),
                '"' => in_quotes = !in_quotes,
                _ if in_quotes => part.push(letter),
                '.' => parts.push(std::mem::take(&mut part)),
                _ => part.push(letter.to_ascii_lowercase()),
            }
        }
        let schema = parts.pop().unwrap_or_else(|| "public".to_owned());
        let fits = |name: &str| (1..=NAME_BYTES).contains(&name.len()) && !name.contains('\0');
        if in_quotes || !parts.is_empty() || !fits(&schema) || !fits(&part) {
            return Err(Error::bad_input(
                codes::POSTGRES_SETTINGS,
                format!("`{text}` is not a valid table name"),
            )
            .help(
                "write `table` or `schema.table`, 63 bytes each at most, with double quotes around capitals",
            ));
        }
        Ok(Self { schema, name: part })
    }

    /// Another table of the same schema.
    pub(super) fn sibling(&self, name: &str) -> Self {
        Self { schema: self.schema.clone(), name: name.to_owned() }
    }

    /// Selects its row of `pg_class`. Unlike `to_regclass`, this sees a table that was created while the transaction waited for a lock.
    pub(super) fn in_catalog(&self) -> String {
        let (schema, name) = (literal(&self.schema), literal(&self.name));
        format!(
            "FROM pg_class WHERE relname = {name} AND relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = {schema})"
        )
    }

    /// A SQL condition that is true if the table exists.
    pub(super) fn exists(&self) -> String {
        format!("EXISTS (SELECT {})", self.in_catalog())
    }

    /// The quoted name, for use in a statement.
    pub(super) fn sql(&self) -> String {
        format!("{}.{}", quoted(&self.schema), quoted(&self.name))
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.schema, self.name)
    }
}

/// A value or `NULL`.
pub(super) fn nullable(value: Option<&str>) -> String {
    value.map_or_else(|| "NULL".to_owned(), literal)
}

/// Joins items with commas.
pub(super) fn list(items: impl IntoIterator<Item = impl ToString>) -> String {
    joined(items, ", ")
}

/// The right side of `=` that matches these object ids, of which there may be none.
pub(super) fn any_of(oids: impl IntoIterator<Item = u32>) -> String {
    format!("ANY ('{{{}}}'::oid[])", list(oids))
}

/// Joins items with `between`.
pub(super) fn joined(items: impl IntoIterator<Item = impl ToString>, between: &str) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(between)
}

/// Quotes names and joins them with commas.
pub(super) fn names(names: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    list(names.into_iter().map(|name| quoted(name.as_ref())))
}

/// Wraps a user's query for use after `FROM`, even if it ends with a semicolon or a comment.
pub(super) fn subquery(query: &str) -> String {
    format!("({}\n) AS q", query.trim_end_matches(|c: char| c == ';' || c.is_whitespace()))
}

/// An expression that orders rows by a digest of these columns, whatever their types.
pub(super) fn digest(columns: &[String]) -> String {
    format!("md5(ROW({})::text) COLLATE \"C\"", names(columns))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_are_named_as_in_sql() {
        let sql = |text| TableName::parse(text).map(|name| name.sql()).ok();
        assert_eq!(sql("Orders").unwrap(), r#""public"."orders""#);
        assert_eq!(sql(r#"shop."A.""b""""#).unwrap(), r#""shop"."A.""b""""#);
        for bad in ["", "a.", "a.b.c", "\"open", &"x".repeat(64)] {
            assert_eq!(sql(bad), None, "{bad}");
        }
    }
}
