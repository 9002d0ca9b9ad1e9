//! Compares files with the snapshot summaries of their Iceberg table.

use std::collections::BTreeSet;

use conveyor_data_files::avro::by_id;
use conveyor_model::plan::Mode;
use conveyor_model::{Error, Result};
use serde_json::Value;

use super::{Folder, HELP, Reading, Urls};
use crate::base::chunks;
use crate::base::listing::SourceFile;
use crate::base::store::unescape;
use crate::codes;

/// The field ids that lead to a path, in a manifest list and in a manifest.
const MANIFEST_PATH: &[i32] = &[500];
const DATA_FILE_PATH: &[i32] = &[2, 100];

/// The table is above its folder `data`.
pub(super) fn root(names: &[&str]) -> Option<usize> {
    names.iter().rposition(|name| *name == "data")
}

/// Fails if the table may have replaced or deleted rows that are or were read. Returns the files without a commit.
pub(super) async fn check(folder: &Folder, reading: Reading<'_>) -> Result<Urls> {
    let all = folder.list("metadata/*.metadata.json").await?;
    let versions = all.iter().filter_map(|file| Some(((version(file)?, file.modified_us), file)));
    let Some((_, newest)) = versions.max_by_key(|(age, _)| *age) else { return Ok(Urls::new()) };
    let text = chunks::get(newest, 0..newest.size, true).await?;
    let table: Value = serde_json::from_slice(&text).unwrap_or_default();
    let snapshots = table["snapshots"].as_array().map_or(&[][..], Vec::as_slice);
    let current = snapshots.iter().find(|snapshot| snapshot["snapshot-id"] == table["current-snapshot-id"]);
    let total = |name: &str| current?["summary"][name].as_str()?.parse::<usize>().ok();
    let only_appends = snapshots.iter().all(|snapshot| snapshot["summary"]["operation"] == "append");
    // The current files are among those in the folder, so equal numbers mean the same files.
    let has_only_current = total("total-data-files") == Some(folder.list("data/**/*.parquet").await?.len());
    let is_exact = match has_only_current {
        true => only_appends || reading.is_first_read,
        // A stream sees a file before its commit.
        false => only_appends && reading.mode == Mode::Streaming,
    };
    let schemas = table["schemas"].as_array().map_or(&[][..], Vec::as_slice);
    let schema = schemas.iter().find(|schema| schema["schema-id"] == table["current-schema-id"]);
    let why = if !is_exact || total("total-delete-files").is_some_and(|files| files > 0) {
        "rows that are replaced, deleted or not committed"
    } else if schema.is_some_and(|schema| fields(schema) != fields(&table["schemas"])) {
        "columns that are renamed or dropped"
    } else if has_only_current {
        return Ok(Urls::new());
    } else if let Some(waiting) = uncommitted(folder, current).await? {
        return Ok(waiting);
    } else {
        "rows that are not committed, and its manifests cannot be read"
    };
    let message = format!("the folder is an Iceberg table, and its files may have {why}");
    Err(Error::bad_input(codes::ICEBERG_TABLE, message).in_split(&newest.url).help(HELP))
}

/// The new files that the manifests of a snapshot lack. Only names are compared, as the table may have moved.
async fn uncommitted(folder: &Folder, snapshot: Option<&Value>) -> Result<Option<Urls>> {
    let Some(snapshot) = snapshot else { return Ok(Some(folder.new.clone())) };
    let all = folder.list("metadata/*.avro").await?;
    let mut names = BTreeSet::from([file_name(snapshot["manifest-list"].as_str().unwrap_or_default())]);
    for field in [MANIFEST_PATH, DATA_FILE_PATH] {
        let files = Vec::from_iter(all.iter().filter(|file| names.contains(&file_name(&file.url))));
        if files.len() < std::mem::take(&mut names).len() {
            return Ok(None);
        }
        for file in files {
            let Some(listed) = names_in(&chunks::get(file, 0..file.size, true).await?, field) else {
                return Ok(None);
            };
            names.extend(listed);
        }
    }
    Ok(Some(folder.new.iter().filter(|url| !names.contains(&file_name(url))).cloned().collect()))
}

/// The file names in a field of all records.
fn names_in(avro: &[u8], field: &[i32]) -> Option<Vec<String>> {
    by_id::read(avro, |record| {
        Some(file_name(&field.iter().fold(record, |outer, id| outer.get(*id)).text()?))
    })
}

fn file_name(url: &str) -> String {
    unescape(url.rsplit('/').next().unwrap_or(url))
}

/// The number in `v3.metadata.json` or `00003-UUID.metadata.json`.
fn version(file: &SourceFile) -> Option<u64> {
    file.path.filename()?.trim_start_matches('v').split(['-', '.']).next()?.parse().ok()
}

/// The ids and names of all fields in schemas, at any depth.
fn fields(of: &Value) -> BTreeSet<(u64, &str)> {
    match of {
        Value::Array(items) => items.iter().flat_map(fields).collect(),
        Value::Object(members) => {
            members.values().flat_map(fields).chain(of["id"].as_u64().zip(of["name"].as_str())).collect()
        }
        _ => BTreeSet::new(),
    }
}
