//! Short forms of values for descriptions and messages.

/// Longest SQL text shown, in characters.
const SQL_SHOWN: usize = 100;

/// SQL on one line, truncated if it is long.
pub(crate) fn short(sql: &str) -> String {
    let one_line = sql.split_whitespace().collect::<Vec<_>>().join(" ");
    match one_line.char_indices().nth(SQL_SHOWN) {
        Some((end, _)) => format!("{}…", &one_line[..end]),
        None => one_line,
    }
}

pub(crate) fn list(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(", ")
}

/// The manifest spelling of an enum value.
pub(crate) fn lowercase(choice: &impl std::fmt::Debug) -> String {
    format!("{choice:?}").to_lowercase()
}
