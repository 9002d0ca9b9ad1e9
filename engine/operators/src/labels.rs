//! Labels, which an edge appends to the splits of rows to keep their identities unique.

/// Starts a label.
pub const START: char = '\u{1f}';

/// A split without its labels.
pub fn plain(split: &str) -> &str {
    split.split_once(START).map_or(split, |(plain, _)| plain)
}

/// Starts the label of a row from an inbox, which ends with the number of its record.
const REPLAYED: &str = "\u{1f}r.";

/// The split of a row from an inbox. If the row fails, it is a new dead letter, and not the one that counts as replayed.
pub fn replayed(split: &str, record: u64) -> String {
    format!("{split}{REPLAYED}{record}")
}

/// Whether the rows of a split came from an inbox.
pub fn is_replayed(split: &str) -> bool {
    split.contains(REPLAYED)
}
