//! Short forms of values for descriptions and messages.

/// Longest SQL text shown, in characters.
const SQL_SHOWN: usize = 100;

/// SQL on one line, truncated if it is long.
pub(crate) fn short(sql: &str) -> String {
    let one_line = sql.split_whitespace().collect::<Vec<_>>().join(" ");
    conveyor_model::text::truncated(&one_line, SQL_SHOWN)
}

pub(crate) fn list(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(", ")
}

/// The manifest spelling of an enum value.
pub(crate) fn lowercase(choice: &impl std::fmt::Debug) -> String {
    format!("{choice:?}").to_lowercase()
}

/// Quotes a text so that YAML reads it verbatim.
pub(crate) fn quoted(text: &str) -> String {
    match text.contains(['"', '\\']) {
        false => format!("\"{text}\""),
        true => format!("'{}'", text.replace('\'', "''")),
    }
}
