//! The keys whose rows a `table` step lacks because the source has rejected them. A result is incomplete while there are any.

use conveyor_model::Result;

use super::store::{Sign, Store, Taken};
use crate::operator::Emitter;

/// The fact that the step has had such a key. Until then, changes need not look for theirs.
const HAS_ANY: &str = "hasRejected";
/// Begins each value, which must not be empty. The name of the row's table follows, if the step keeps `_table`.
const PREFIX: &[u8] = b"#";

pub(super) fn has_any(store: &Store) -> bool {
    store.state.fact(HAS_ANY).is_some()
}

/// Adds a key that is not among them.
pub(super) fn add(key: &[u8], table: Option<&str>, store: &mut Store, out: &mut Emitter) -> Result<()> {
    store.state.set_fact(HAS_ANY, 1);
    out.gaps().left_out += 1;
    store.set(key, &[], false, &[PREFIX, table.unwrap_or_default().as_bytes()].concat())
}

pub(super) fn remove(key: &[u8], store: &mut Store, out: &mut Emitter) -> Result<()> {
    let existed = store.get(key, &[])?.is_some();
    out.gaps().repaired += u64::from(existed);
    store.set(key, &[], existed, &[])
}

/// For a drained key, while all rows are emitted again (`Plus`), or while a table or all tables are truncated (`Minus`).
pub(super) fn put_back(
    taken: &Taken,
    sign: Sign,
    truncated: Option<&str>,
    store: &mut Store,
    out: &mut Emitter,
) -> Result<()> {
    let table = &taken.value[PREFIX.len()..];
    if sign == Sign::Minus && truncated.is_none_or(|name| table.is_empty() || name.as_bytes() == table) {
        out.gaps().repaired += 1;
        return Ok(());
    }
    out.gaps().left_out += u64::from(sign == Sign::Plus);
    store.set(&taken.key, &[], false, &taken.value)
}
