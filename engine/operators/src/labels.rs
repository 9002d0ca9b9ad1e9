//! Labels, which an edge appends to the splits of rows to keep their identities unique.

/// Starts a label.
pub const START: char = '\u{1f}';

/// A split without its labels.
pub fn plain(split: &str) -> &str {
    split.split_once(START).map_or(split, |(plain, _)| plain)
}
