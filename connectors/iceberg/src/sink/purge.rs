//! Purges an entry of the trash. It spares the snapshots that references name, and the rows and records of other entries.

use conveyor_model::{Error, Result};
use serde_json::{Value, json};

use super::expire::{self, TRASH_RECORD, Trashed};
use super::late_references::ATTEMPTS;
use crate::catalog::Catalog;
use crate::codes;
use crate::errors::{broken, conflict};
use crate::folder_catalog::now_ms;
use crate::snapshot::new_id;
use crate::spec::manifest_list;
use crate::spec::metadata::{MAIN, Metadata, Snapshot};
use crate::table::Table;

/// Why an entry stays.
#[derive(Debug, PartialEq)]
enum Obstacle {
    /// The table was rolled back to its snapshot.
    Current,
    /// The name of a tag or of another branch.
    Reference(String),
    /// The id of another entry.
    Entry(String),
}

/// Does nothing if the table has no entry with this id.
pub(super) async fn run(catalog: &Catalog, mut table: Table, id: &str) -> Result<()> {
    // The table is examined again after each commit, because a new reference may have kept the snapshot.
    for _ in 0..ATTEMPTS {
        let removed = choose(&table.metadata, id).map_err(|obstacle| refusal(&table, id, obstacle))?;
        if removed.is_empty() {
            return Ok(());
        }
        let updates = move_records(&table, displaced(&table.metadata, id, &removed)).await?;
        table = match expire::remove_snapshots(catalog, &table, removed, updates).await {
            Err(error) if error.code() == codes::ICEBERG_CONFLICT => catalog.load(&table.name).await?,
            now => now?,
        };
    }
    Err(conflict())
}

/// The snapshots whose removal ends an entry.
fn choose<'a>(table: &'a Metadata, id: &str) -> Result<Vec<&'a Snapshot>, Obstacle> {
    let (own, others): (Vec<_>, Vec<_>) = expire::trashed(table).partition(|of| of.record.removal.id == id);
    let Some(rows) = own.first().map(|entry| entry.earlier) else { return Ok(Vec::new()) };
    if table.current().is_some_and(|current| current.snapshot_id == rows.snapshot_id) {
        return Err(Obstacle::Current);
    }
    if let Some((name, _)) = table.refs.iter().find(|(_, of)| of.snapshot_id == rows.snapshot_id) {
        return Err(Obstacle::Reference(name.clone()));
    }
    let entry_of = |snapshot: &Snapshot| {
        let entry = others.iter().find(|of| of.earlier.snapshot_id == snapshot.snapshot_id)?;
        Some(Obstacle::Entry(entry.record.removal.id.clone()))
    };
    let Some(sharing) = entry_of(rows) else { return Ok(vec![rows]) };
    // The rows were removed again after a rollback. They stay for the other entry, so only the undone removal can go.
    for Trashed { removal, .. } in &own {
        let leads_to = |head| table.ancestors(head).any(|of| of.snapshot_id == removal.snapshot_id);
        if leads_to(table.current()) {
            return Err(sharing);
        }
        if let Some((name, _)) =
            table.refs.iter().find(|(name, of)| *name != MAIN && leads_to(table.snapshot(of.snapshot_id)))
        {
            return Err(Obstacle::Reference(name.clone()));
        }
        if let Some(later) = entry_of(removal) {
            return Err(later);
        }
    }
    Ok(own.iter().map(|entry| entry.removal).collect())
}

/// The other entries whose only record is in a snapshot that is `removed`.
fn displaced<'a>(table: &'a Metadata, id: &str, removed: &[&Snapshot]) -> Vec<Trashed<'a>> {
    let is_removed = |entry: &Trashed| removed.iter().any(|of| of.snapshot_id == entry.removal.snapshot_id);
    let others = expire::trashed(table).filter(|entry| entry.record.removal.id != id);
    let (mut displaced, staying): (Vec<_>, Vec<_>) = others.partition(is_removed);
    displaced.retain(|entry| staying.iter().all(|of| of.record.removal.id != entry.record.removal.id));
    displaced
}

/// The updates that give the record of each entry a new snapshot, which has no rows and is on no branch.
async fn move_records(table: &Table, entries: Vec<Trashed<'_>>) -> Result<Vec<Value>> {
    let metadata = &table.metadata;
    let mut updates = Vec::new();
    for (entry, sequence_number) in entries.into_iter().zip(metadata.last_sequence_number + 1..) {
        let summary = [("operation", "delete"), (TRASH_RECORD, entry.removal.summary[TRASH_RECORD].as_str())];
        let snapshot = Snapshot {
            snapshot_id: new_id(),
            parent_snapshot_id: Some(entry.earlier.snapshot_id),
            sequence_number,
            timestamp_ms: now_ms().max(metadata.last_updated_ms),
            manifest_list: table.new_path("metadata", ".avro"),
            summary: summary.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
            schema_id: Some(metadata.current_schema_id),
            first_row_id: metadata.first_new_row_id(),
            added_rows: metadata.first_new_row_id().map(|_| 0),
        };
        let list = manifest_list::write(metadata.format_version, &snapshot, &[])
            .ok_or_else(|| broken("an empty list of manifests cannot be written"))?;
        table.files.write(&snapshot.manifest_list, list).await?;
        updates.push(json!({"action": "add-snapshot", "snapshot": snapshot}));
    }
    Ok(updates)
}

fn refusal(table: &Table, id: &str, obstacle: Obstacle) -> Error {
    let (why, help) = match obstacle {
        Obstacle::Current => (
            "the table was rolled back to its snapshot, so these are the current rows".to_owned(),
            "Leave the entry, or purge it after the table's next commit".to_owned(),
        ),
        Obstacle::Reference(name) => (
            format!("the tag or branch `{name}` needs its snapshot"),
            format!("Drop `{name}`, and purge the entry again"),
        ),
        Obstacle::Entry(other) => (
            format!("the entry {other} needs its snapshot"),
            format!("`conveyorctl trash purge {other} {id}` deletes both"),
        ),
    };
    Error::bad_input(codes::ICEBERG_SNAPSHOT_IN_USE, format!("the entry {id} cannot be purged"))
        .in_split(&table.name)
        .because(why)
        .help(format!("no row was deleted. {help}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each snapshot has its id, its parent, and the id of the entry that it records. The first reference is the main branch.
    fn table(snapshots: &[(i64, i64, &str)], references: &[(&str, i64)]) -> Metadata {
        let snapshot = |(id, parent, entry): &(i64, i64, &str)| {
            let record = json!({
                "format": 1, "id": entry, "pipeline": {"namespace": "default", "name": "p"}, "life": "ours",
                "cause": "rebuild", "atUs": 1, "keepMs": 1, "table": "t", "rows": 1,
            });
            let summary =
                if entry.is_empty() { json!({}) } else { json!({TRASH_RECORD: record.to_string()}) };
            json!({"snapshot-id": id, "parent-snapshot-id": parent, "timestamp-ms": 0, "manifest-list": "", "summary": summary})
        };
        let refs = Value::from_iter(references.iter().map(|(name, id)| (*name, json!({"snapshot-id": id}))));
        let metadata = json!({
            "format-version": 2, "location": "", "last-updated-ms": 0, "last-column-id": 0,
            "schemas": [], "current-schema-id": 0, "partition-specs": [], "default-spec-id": 0,
            "current-snapshot-id": references[0].1, "refs": refs, "snapshots": Vec::from_iter(snapshots.iter().map(snapshot)),
        });
        serde_json::from_value(metadata).unwrap()
    }

    fn chosen(table: &Metadata, id: &str) -> Result<Vec<i64>, Obstacle> {
        Ok(choose(table, id)?.iter().map(|of| of.snapshot_id).collect())
    }

    #[test]
    fn a_snapshot_that_a_reference_names_stays() {
        let snapshots = [(1, 0, ""), (2, 1, "0a"), (3, 1, "")];
        let purged = |references| chosen(&table(&snapshots, references), "0a");
        assert_eq!(purged(&[(MAIN, 2)]), Ok(vec![1]));
        assert_eq!(purged(&[(MAIN, 1)]), Err(Obstacle::Current));
        assert_eq!(purged(&[(MAIN, 2), ("audit", 1)]), Err(Obstacle::Reference("audit".into())));
        assert_eq!(purged(&[(MAIN, 3), ("audit", 2)]), Ok(vec![1]), "a commit has followed the rollback");
        assert_eq!(chosen(&table(&snapshots, &[(MAIN, 2)]), "0b"), Ok(vec![]));
    }

    #[test]
    fn entries_that_share_a_snapshot_go_one_after_the_other() {
        let snapshots = [(1, 0, ""), (2, 1, "0a"), (3, 1, "0b"), (4, 2, "0c")];
        let two = table(&snapshots[..3], &[(MAIN, 3)]);
        assert_eq!(chosen(&two, "0a"), Ok(vec![2]));
        assert_eq!(chosen(&two, "0b"), Err(Obstacle::Entry("0a".into())));
        assert_eq!(chosen(&table(&snapshots, &[(MAIN, 3)]), "0a"), Err(Obstacle::Entry("0c".into())));
        let tagged = table(&snapshots[..3], &[(MAIN, 3), ("audit", 2)]);
        assert_eq!(chosen(&tagged, "0a"), Err(Obstacle::Reference("audit".into())));
    }

    #[test]
    fn the_record_of_an_older_entry_moves_once() {
        let snapshots = [(1, 0, ""), (2, 1, "0a"), (3, 2, "0b"), (4, 1, "0a")];
        let moved = |table: Metadata| displaced(&table, "0b", &choose(&table, "0b").unwrap()).len();
        assert_eq!(moved(table(&snapshots[..3], &[(MAIN, 3)])), 1);
        assert_eq!(moved(table(&snapshots, &[(MAIN, 3)])), 0);
    }
}
