//! Inspects a day's folders: the rows that a reader would see, and full snapshots for detecting changes.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use arrow::array::AsArray;
use arrow::datatypes::Int64Type;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;

/// The difference between the second column and the first.
pub(super) const MORE: u64 = 1_000_000;

/// All files below a folder, in order. Hidden files and a sink's metadata are included only with `all`.
///
/// # Errors
/// When a folder cannot be listed.
pub(super) fn files(folder: &Path, all: bool) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        let entries = match fs::read_dir(&folder) {
            Ok(entries) => entries,
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => continue,
            Err(e) => return Err(e).with_context(|| format!("cannot list {}", folder.display())),
        };
        for entry in entries {
            let path = entry?.path();
            let own = path.file_name().is_some_and(|name| name == "_conveyor");
            if path.is_dir() && (all || !own) {
                folders.push(path);
            } else if path.is_file() {
                found.push(path);
            }
        }
    }
    found.sort();
    Ok(found)
}

/// Every file below some folders, with its content.
///
/// # Errors
/// When one cannot be read.
pub(super) fn tree(folders: &[PathBuf]) -> Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut all = BTreeMap::new();
    for path in folders.iter().map(|folder| files(folder, true)).collect::<Result<Vec<_>>>()?.concat() {
        let bytes = fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
        all.insert(path, bytes);
    }
    Ok(all)
}

/// Copies a folder with everything below it.
pub(super) fn copy_folder(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let to = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_folder(&entry.path(), &to)?;
        } else {
            fs::copy(entry.path(), to)?;
        }
    }
    Ok(())
}

/// How often each row occurs in a folder's visible files.
///
/// # Errors
/// When a file is not in the format of its name, or a row has another row's values.
pub(super) fn rows(folder: &Path) -> Result<BTreeMap<u64, u32>> {
    let mut found = BTreeMap::new();
    for path in files(folder, false)? {
        let rows = match path.extension().and_then(|e| e.to_str()) {
            Some("ndjson") => ndjson(&path),
            Some("csv") => csv(&path),
            Some("parquet") => parquet(&path),
            _ => bail!("{} is nothing that a sink makes", path.display()),
        };
        for (id, v) in rows.with_context(|| format!("{} cannot be read", path.display()))? {
            ensure!(v == id + MORE, "{} has a row with id {id} and v {v}", path.display());
            *found.entry(id).or_default() += 1;
        }
    }
    Ok(found)
}

fn ndjson(path: &Path) -> Result<Vec<(u64, u64)>> {
    let row = |line: &str| {
        let row: serde_json::Value =
            serde_json::from_str(line).with_context(|| format!("the line {line}"))?;
        row["id"].as_u64().zip(row["v"].as_u64()).with_context(|| format!("the line {line}"))
    };
    fs::read_to_string(path)?.lines().map(row).collect()
}

fn csv(path: &Path) -> Result<Vec<(u64, u64)>> {
    let text = fs::read_to_string(path)?;
    let mut lines = text.lines().map(|line| line.split(',').collect::<Vec<_>>());
    let head = lines.next().context("there is no header")?;
    let column = |name| head.iter().position(|c| *c == name).with_context(|| format!("no column {name}"));
    let (id, v) = (column("id")?, column("v")?);
    let number = |line: &Vec<&str>, at: usize| -> Result<u64> {
        line.get(at).and_then(|n| n.parse().ok()).with_context(|| format!("the line {line:?} under {head:?}"))
    };
    lines.map(|line| Ok((number(&line, id)?, number(&line, v)?))).collect()
}

fn parquet(path: &Path) -> Result<Vec<(u64, u64)>> {
    let mut found = Vec::new();
    for batch in ParquetRecordBatchReaderBuilder::try_new(File::open(path)?)?.build()? {
        let batch = batch?;
        let column = |name: &str| -> Result<Vec<u64>> {
            let column = batch.column_by_name(name).with_context(|| format!("no column {name}"))?;
            Ok(column.as_primitive::<Int64Type>().values().iter().map(|n| n.cast_unsigned()).collect())
        };
        found.extend(column("id")?.into_iter().zip(column("v")?));
    }
    Ok(found)
}
