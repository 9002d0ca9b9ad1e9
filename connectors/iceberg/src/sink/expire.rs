//! Expires old snapshots of the main branch, and deletes the files that no other snapshot lists.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use conveyor_connector_sdk::trash::TableRecord;
use conveyor_model::Result;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Value, json};

use super::late_references;
use crate::catalog::Catalog;
use crate::codes;
use crate::spec::manifest_list::Manifest;
use crate::spec::metadata::{MAIN, Metadata, Snapshot};
use crate::table::{CONCURRENCY, Table};

const MAX_AGE: &str = "max-snapshot-age-ms";
const USUAL_AGE_MS: i64 = 5 * 24 * 3600 * 1000;
/// The property that limits the number of snapshots. Each takes about 1 kB of metadata, of which AWS Glue allows 20 MB.
const MAX_COUNT: &str = "conveyor.max-snapshots";
const USUAL_COUNT: usize = 10_000;
/// Expiry reads the manifests of all snapshots, so it waits until one in this many has expired.
const SHARE: usize = 10;

/// The key of the record of an entry of the trash, in the summary of the snapshot that has removed its rows.
pub(super) const TRASH_RECORD: &str = "conveyor.trash";

/// An entry of the trash.
pub(super) struct Trashed<'a> {
    pub(super) record: TableRecord,
    /// The snapshot that has the rows.
    pub(super) earlier: &'a Snapshot,
    /// The snapshot that has the record.
    pub(super) removal: &'a Snapshot,
}

/// The entries whose snapshots still exist.
pub(super) fn trashed(table: &Metadata) -> impl Iterator<Item = Trashed<'_>> {
    table.snapshots.iter().filter_map(|removal| {
        let record = TableRecord::parse(removal.summary.get(TRASH_RECORD)?)?;
        Some(Trashed { record, earlier: table.snapshot(removal.parent_snapshot_id?)?, removal })
    })
}

/// A retention setting of the main branch, or else of the table.
fn retention(table: &Metadata, name: &str) -> Option<i64> {
    let own = table.refs.get(MAIN).and_then(|main| main.more.get(name)?.as_i64());
    own.or(table.property(&format!("history.expire.{name}")))
}

/// Whether a table says how long its snapshots are kept. Without that, its owners may want all of them.
pub(super) fn is_requested(table: &Metadata) -> bool {
    retention(table, MAX_AGE).is_some()
}

/// The properties with which a table that the sink creates says so. A shorter `keep` applies only while the manifest has it.
pub(super) fn properties(keep: Option<Duration>) -> impl Iterator<Item = (String, String)> {
    let age_ms = keep.map_or(0, |keep| keep.as_millis() as i64).max(USUAL_AGE_MS);
    let count = keep.is_none().then(|| (MAX_COUNT.to_owned(), USUAL_COUNT.to_string()));
    count.into_iter().chain([(format!("history.expire.{MAX_AGE}"), age_ms.to_string())])
}

/// Tags keep their snapshots, and other branches all their ancestors.
fn expired(table: &Metadata, keep: Option<Duration>, now_ms: i64) -> Vec<&Snapshot> {
    let age_ms =
        keep.map(|keep| keep.as_millis() as i64).or(retention(table, MAX_AGE)).unwrap_or(USUAL_AGE_MS);
    let mut held = HashSet::new();
    for (_, reference) in table.refs.iter().filter(|(name, _)| *name != MAIN) {
        let depth = if reference.more.get("type").is_some_and(|kind| kind == "tag") { 1 } else { usize::MAX };
        held.extend(
            table.ancestors(table.snapshot(reference.snapshot_id)).take(depth).map(|of| of.snapshot_id),
        );
    }
    // A snapshot behind an expired one is no ancestor any more, so this does not follow the branch.
    let newest = table
        .ancestors(table.current())
        .take(retention(table, "min-snapshots-to-keep").unwrap_or(1).max(1) as usize);
    held.extend(newest.map(|of| of.snapshot_id));
    for entry in trashed(table).filter(|entry| !entry.record.removal.has_expired(now_ms * 1000)) {
        held.extend([entry.earlier.snapshot_id, entry.removal.snapshot_id]);
    }
    // An age that someone has chosen is kept whole.
    let most = table.property::<i64>(MAX_COUNT).filter(|_| keep.is_none() && age_ms == USUAL_AGE_MS);
    let is_surplus =
        |of: &Snapshot| most.is_some_and(|most| table.last_sequence_number - of.sequence_number >= most);
    let is_old = |of: &&Snapshot| {
        (is_surplus(of) || of.timestamp_ms < now_ms.saturating_sub(age_ms)) && !held.contains(&of.snapshot_id)
    };
    table.snapshots.iter().filter(is_old).collect()
}

/// The manifests of some snapshots, by path.
async fn manifests(table: &Table, snapshots: Vec<&Snapshot>) -> Result<BTreeMap<String, Manifest>> {
    let reads = Vec::from_iter(snapshots.into_iter().map(|snapshot| table.manifests(Some(snapshot))));
    let (mut lists, mut all) = (stream::iter(reads).buffered(CONCURRENCY), BTreeMap::new());
    while let Some(list) = lists.try_next().await? {
        all.extend(list.into_iter().map(|manifest| (manifest.path.clone(), manifest)));
    }
    Ok(all)
}

pub(super) async fn run(catalog: &Catalog, table: &Table, keep: Option<Duration>, now_ms: i64) -> Result<()> {
    let expired = expired(&table.metadata, keep, now_ms);
    if expired.len() * SHARE < table.metadata.snapshots.len()
        || table.metadata.property("gc.enabled") == Some(false)
    {
        return Ok(());
    }
    match remove_snapshots(catalog, table, expired, Vec::new()).await {
        Err(error) if error.code() == codes::ICEBERG_CONFLICT => Ok(()),
        removed => removed.map(drop),
    }
}

/// Removes snapshots that no reference names, in one commit with `updates`, and deletes the files that only they list.
/// Returns the table afterwards, which still has a snapshot that has got a reference in the meantime.
pub(super) async fn remove_snapshots(
    catalog: &Catalog,
    table: &Table,
    mut snapshots: Vec<&Snapshot>,
    mut updates: Vec<Value>,
) -> Result<Table> {
    let ids = Vec::from_iter(snapshots.iter().map(|snapshot| snapshot.snapshot_id));
    updates.push(json!({"action": "remove-snapshots", "snapshot-ids": ids}));
    let mut now = catalog.commit(table, updates).await?;
    snapshots.retain(|of| now.metadata.snapshot(of.snapshot_id).is_none());
    let dropped = match late_references::find(table, &now, &snapshots).await {
        Ok(dropped) => dropped,
        Err(error) => {
            tracing::warn!(%error, "`{}` has changed while snapshots were removed, so their files stay", table.name);
            return Ok(now);
        }
    };
    if !dropped.is_empty() {
        now = late_references::restore(catalog, now, &dropped, &snapshots).await.inspect_err(|error| {
            let names = Vec::from_iter(dropped.keys().map(String::as_str)).join(", ");
            tracing::error!(%error, "`{}` has lost the new references {names}; their files stay", table.name);
        })?;
        snapshots.retain(|of| now.metadata.snapshot(of.snapshot_id).is_none());
    }
    if now.metadata.property("gc.enabled") != Some(false) {
        remove_files(table, &now, snapshots).await?;
    }
    Ok(now)
}

/// Deletes the files of the snapshots of `table` that are `gone`, unless one that remains `now` reaches them.
async fn remove_files(table: &Table, now: &Table, gone: Vec<&Snapshot>) -> Result<()> {
    let kept = manifests(now, now.metadata.snapshots.iter().collect()).await?;
    let mut old = manifests(table, gone.clone()).await?;
    old.retain(|path, _| !kept.contains_key(path));
    let mut files = HashSet::new();
    for manifest in old.values() {
        files.extend(table.entries(manifest).await?.iter().map(|entry| entry.file.path.clone()));
    }
    for manifest in kept.values() {
        if !files.is_empty() {
            now.entries(manifest).await?.iter().for_each(|entry| _ = files.remove(&entry.file.path));
        }
    }
    // Files that were added from elsewhere may still be used there.
    let folder = table.metadata.folder("data") + "/";
    let is_own = |path: &String| path.starts_with(&folder);
    let mut lists = HashSet::<_>::from_iter(gone.into_iter().map(|snapshot| snapshot.manifest_list.clone()));
    now.metadata.snapshots.iter().for_each(|snapshot| _ = lists.remove(&snapshot.manifest_list));
    remove(table, files.into_iter().filter(is_own).chain(old.into_keys()).chain(lists).collect()).await;
    Ok(())
}

/// Deletes files that no snapshot lists.
pub(super) async fn remove(table: &Table, paths: Vec<String>) {
    let all = stream::iter(paths).map(|path| async move { table.files.remove(&path).await });
    if let Err(error) = all.buffer_unordered(CONCURRENCY).try_collect::<()>().await {
        tracing::warn!(%error, "unused files of `{}` stay until its orphans are removed", table.name);
    }
}
