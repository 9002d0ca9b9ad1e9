//! Brings back a tag or branch that was created while its snapshot was being removed.
//!
//! No request can require that a table has no new references, and a REST catalog drops them together with their snapshot.
//! Only the table's previous metadata file then shows them.

use std::collections::BTreeMap;

use conveyor_model::Result;
use serde_json::{Value, json};

use crate::catalog::Catalog;
use crate::codes;
use crate::errors::damaged;
use crate::spec::metadata::{EarlierVersion, Metadata, Reference, Snapshot};
use crate::table::Table;

/// How often a commit is tried if other writers are first.
pub(super) const ATTEMPTS: usize = 10;

/// The references that a commit from `base` to `now` has dropped with the snapshots that are `gone`.
pub(super) async fn find(
    base: &Table,
    now: &Table,
    gone: &[&Snapshot],
) -> Result<BTreeMap<String, Reference>> {
    let is_gone = |id: i64| gone.iter().any(|of| of.snapshot_id == id);
    for version in versions_between(&base.metadata, &now.metadata).into_iter().rev() {
        let path = &version.metadata_file;
        let bytes = now.files.read(path).await?;
        let mut earlier: Metadata = serde_json::from_slice(&bytes).map_err(|error| damaged(path, error))?;
        // A catalog may answer with a version that is newer than the commit.
        if earlier.snapshots.iter().any(|of| is_gone(of.snapshot_id)) {
            earlier.refs.retain(|_, reference| is_gone(reference.snapshot_id));
            return Ok(earlier.refs);
        }
    }
    Ok(BTreeMap::new())
}

/// Adds these references again, with their snapshots. Returns the table afterwards.
pub(super) async fn restore(
    catalog: &Catalog,
    mut table: Table,
    dropped: &BTreeMap<String, Reference>,
    gone: &[&Snapshot],
) -> Result<Table> {
    let mut attempt = 1;
    loop {
        match catalog.commit(&table, updates(&table.metadata, dropped, gone)).await {
            Err(error) if error.code() == codes::ICEBERG_CONFLICT && attempt < ATTEMPTS => attempt += 1,
            restored => return restored,
        }
        table = catalog.load(&table.name).await?;
    }
}

/// The versions that were current after `base` and before `now`, the oldest first.
fn versions_between<'a>(base: &Metadata, now: &'a Metadata) -> Vec<&'a EarlierVersion> {
    let is_new = |version: &&EarlierVersion| !base.earlier_versions().contains(version);
    let mut versions = now.earlier_versions().iter().filter(is_new).peekable();
    // The first is `base` itself, unless the log is too short for it.
    versions.next_if(|first| first.timestamp_ms == base.last_updated_ms);
    versions.collect()
}

/// A snapshot keeps its id and its manifests. The catalog accepts it only with new numbers.
fn updates(table: &Metadata, dropped: &BTreeMap<String, Reference>, gone: &[&Snapshot]) -> Vec<Value> {
    let mut updates = Vec::new();
    let named = gone.iter().filter(|of| dropped.values().any(|named| named.snapshot_id == of.snapshot_id));
    for (snapshot, sequence_number) in named.zip(table.last_sequence_number + 1..) {
        let snapshot = Snapshot {
            sequence_number,
            timestamp_ms: table.last_updated_ms,
            first_row_id: table.first_new_row_id(),
            added_rows: table.first_new_row_id().map(|_| 0),
            ..Snapshot::clone(snapshot)
        };
        updates.push(json!({"action": "add-snapshot", "snapshot": snapshot}));
    }
    for (name, reference) in dropped.iter().filter(|(name, _)| !table.refs.contains_key(*name)) {
        let mut update = Value::from(reference.more.clone());
        update["action"] = "set-snapshot-ref".into();
        update["ref-name"] = name.as_str().into();
        update["snapshot-id"] = reference.snapshot_id.into();
        updates.push(update);
    }
    updates
}
