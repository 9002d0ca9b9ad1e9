//! Pieces of manifests for messages, quoted so that they work when pasted.

/// A text as a YAML key or value within braces: in quotes unless it is a plain word.
pub fn yaml(text: &str) -> String {
    let word = text.starts_with(char::is_alphabetic) && text.chars().all(|c| c.is_alphanumeric() || c == '_');
    let reserved = ["null", "true", "false"].iter().any(|reserved| text.eq_ignore_ascii_case(reserved));
    if word && !reserved { text.to_owned() } else { serde_json::Value::from(text).to_string() }
}

/// A column's name in SQL. It is always quoted, since even a plain word may be a keyword.
pub fn identifier(column: &str) -> String {
    format!("\"{}\"", column.replace('"', "\"\""))
}

/// A text constant in SQL.
pub fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// The step that replaces a column with an expression.
pub fn compute(column: &str, sql: &str) -> String {
    format!("compute: {{{}: {}}}", yaml(column), yaml(sql))
}

/// The setting that declares a column's type.
pub fn schema(column: &str, type_name: &str) -> String {
    format!("schema: {{{}: {}}}", yaml(column), yaml(type_name))
}
