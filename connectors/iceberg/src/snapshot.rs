//! Writes the manifests of a new snapshot, and makes the updates that commit it.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use conveyor_model::Result;
use serde_json::{Value as Json, json};

use crate::errors::unfit;
use crate::spec::manifest::{self, Content, DataFile, Entry};
use crate::spec::manifest_list::{self, ADDED, DELETED, EXISTING, Manifest};
use crate::spec::metadata::{MAIN, Snapshot};
use crate::table::{Manifests, Table};

/// The most files in a manifest. One with under a quarter of them is small enough to be merged.
const MANIFEST_FILES: usize = 8192;

/// What a snapshot changes.
#[derive(Default)]
pub(crate) struct Edit {
    pub(crate) added: Vec<DataFile>,
    /// [`Manifests`] must have their manifests.
    pub(crate) removed: Vec<Arc<Entry>>,
    /// The table has the same rows afterwards.
    pub(crate) is_compaction: bool,
    /// Small manifests are merged once there are many.
    pub(crate) merges_manifests: bool,
    pub(crate) summary: BTreeMap<String, String>,
}

/// The manifest's spec, and whether it has deletes.
type Group = (i32, bool);

/// The rows of the data files among these, including deleted ones.
pub(crate) fn rows_of(files: &[Arc<Entry>]) -> u64 {
    files.iter().filter(|of| of.file.content == Content::Data).map(|of| of.file.rows as u64).sum()
}

pub(crate) fn new_id() -> i64 {
    let (high, low) = uuid::Uuid::new_v4().as_u64_pair();
    (high ^ low) as i64 & i64::MAX
}

impl Edit {
    /// The updates that put this snapshot on top of the table's main branch.
    pub(crate) async fn updates(
        &self,
        table: &Table,
        known: &Manifests,
        id: i64,
        now_ms: i64,
    ) -> Result<Vec<Json>> {
        let (metadata, sequence) = (&table.metadata, table.metadata.last_sequence_number + 1);
        let (kept, groups) = self.entries(table, known, id, sequence).await?;
        let unsupported = || {
            unfit(&table.name, "a partition spec has an unknown transform, or a manifest lacks its counts")
                .help("rewrite its data files and manifests with the engine that wrote them")
        };
        let mut manifests = Vec::new();
        for entries in groups.values().flat_map(|entries| entries.chunks(MANIFEST_FILES)) {
            let path = table.new_path("metadata", "-m0.avro");
            let (bytes, manifest) =
                manifest::write(path, entries, id, sequence, metadata).ok_or_else(unsupported)?;
            table.files.write(&manifest.path, bytes).await?;
            manifests.push(manifest);
        }
        manifests.extend(kept);
        let first_row_id = metadata.first_new_row_id();
        let mut next_row_id = first_row_id;
        for manifest in manifests.iter_mut().filter(|of| !of.has_deletes && of.first_row_id.is_none()) {
            manifest.first_row_id = next_row_id;
            next_row_id = next_row_id.map(|id| id + manifest.rows[..DELETED].iter().flatten().sum::<i64>());
        }
        let snapshot = Snapshot {
            snapshot_id: id,
            parent_snapshot_id: metadata.current().map(|parent| parent.snapshot_id),
            sequence_number: sequence,
            timestamp_ms: now_ms.max(metadata.last_updated_ms),
            manifest_list: format!(
                "{}/snap-{id}-0-{}.avro",
                metadata.folder("metadata"),
                uuid::Uuid::new_v4()
            ),
            summary: self.summary(metadata.current()),
            schema_id: Some(metadata.current_schema_id),
            first_row_id,
            added_rows: next_row_id.zip(first_row_id).map(|(next, first)| next - first),
        };
        let list =
            manifest_list::write(metadata.format_version, &snapshot, &manifests).ok_or_else(unsupported)?;
        table.files.write(&snapshot.manifest_list, list).await?;
        // The branch keeps its retention.
        let mut branch =
            Json::from(metadata.refs.get(MAIN).map(|main| main.more.clone()).unwrap_or_default());
        (branch["action"], branch["type"]) = ("set-snapshot-ref".into(), "branch".into());
        (branch["ref-name"], branch["snapshot-id"]) = (MAIN.into(), id.into());
        Ok(vec![json!({"action": "add-snapshot", "snapshot": snapshot}), branch])
    }

    /// The manifests that stay as they are, and the entries of the new ones.
    async fn entries(
        &self,
        table: &Table,
        known: &Manifests,
        snapshot: i64,
        sequence: i64,
    ) -> Result<(Vec<Manifest>, BTreeMap<Group, Vec<Entry>>)> {
        let (metadata, mut groups) = (&table.metadata, BTreeMap::<Group, Vec<Entry>>::new());
        for file in self.added.iter().cloned() {
            let group = groups.entry((file.spec, file.content != Content::Data)).or_default();
            group.push(Entry { status: ADDED, snapshot, sequence, file_sequence: Some(sequence), file });
        }
        let mut before = table.manifests(metadata.current()).await?;
        before.retain(|manifest| !manifest.is_empty());
        let is_small =
            |of: &Manifest| of.files[..DELETED].iter().flatten().sum::<i64>() < MANIFEST_FILES as i64 / 4;
        let merges = self.merges_manifests
            && metadata.property("commit.manifest-merge.enabled") != Some(false)
            && before.iter().filter(|of| is_small(of)).count()
                >= metadata.property("commit.manifest.min-count-to-merge").unwrap_or(100);
        let (removed, mut kept) =
            (HashSet::<_>::from_iter(self.removed.iter().map(|of| of.file.id())), Vec::new());
        for manifest in before {
            let entries = match known.known(&manifest) {
                Some(entries) if entries.iter().any(|of| removed.contains(&of.file.id())) => entries.to_vec(),
                Some(entries) if merges && is_small(&manifest) => entries.to_vec(),
                None if merges && is_small(&manifest) => table.entries(&manifest).await?,
                _ => {
                    kept.push(manifest);
                    continue;
                }
            };
            let entries = entries.iter().map(|entry| match removed.contains(&entry.file.id()) {
                true => Entry { status: DELETED, snapshot, ..Entry::clone(entry) },
                false => Entry { status: EXISTING, ..Entry::clone(entry) },
            });
            groups.entry((manifest.spec, manifest.has_deletes)).or_default().extend(entries);
        }
        let deleted = groups.values().flatten().filter(|entry| entry.status == DELETED).count();
        assert!(deleted >= removed.len(), "each removed file is in a manifest that was read");
        Ok((kept, groups))
    }

    fn summary(&self, parent: Option<&Snapshot>) -> BTreeMap<String, String> {
        type Measure = fn(&DataFile) -> i64;
        let measures: [(&str, &str, Measure); 6] = [
            ("data-files", "deleted", |file| i64::from(file.content == Content::Data)),
            ("records", "deleted", |file| i64::from(file.content == Content::Data) * file.rows),
            ("delete-files", "removed", |file| i64::from(file.content != Content::Data)),
            ("position-deletes", "removed", |file| {
                i64::from(file.content == Content::PositionDeletes) * file.rows
            }),
            ("equality-deletes", "removed", |file| {
                i64::from(file.content == Content::EqualityDeletes) * file.rows
            }),
            ("files-size", "removed", |file| file.bytes),
        ];
        let mut summary = self.summary.clone();
        for (name, removal, measure) in measures {
            let added: i64 = self.added.iter().map(measure).sum();
            let removed: i64 = self.removed.iter().map(|entry| measure(&entry.file)).sum();
            let before = parent
                .map_or(Some(0), |parent| parent.summary.get(&format!("total-{name}"))?.parse::<i64>().ok());
            let counts = [("added", added), (removal, removed)].into_iter().filter(|(_, count)| *count > 0);
            let all = counts.chain(before.map(|before| ("total", before + added - removed)));
            summary.extend(all.map(|(what, count)| (format!("{what}-{name}"), count.to_string())));
        }
        let adds = |is_data: bool| self.added.iter().any(|file| (file.content == Content::Data) == is_data);
        let operation = match (adds(true), adds(false) || !self.removed.is_empty()) {
            _ if self.is_compaction => "replace",
            (_, false) => "append",
            (true, true) => "overwrite",
            (false, true) => "delete",
        };
        summary.insert("operation".to_owned(), operation.to_owned());
        summary
    }
}
