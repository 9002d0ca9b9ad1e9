//! Lists the newest dead letters: their stored columns, and some that help to show them.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use arrow::array::{Array, AsArray, RecordBatch};
use arrow::datatypes::TimestampMicrosecondType;
use conveyor_api::graph::Column;
use conveyor_api::rows::{DeadLetterFilter, Rows};
use conveyor_model::Result;
use conveyor_store::dlq::schema::{self, FAILED_AT, POSITION, RAW, ROW_JSON, ROW_SCHEMA, SPLIT};
use serde_json::Value;

use super::table::{self, MAX_BYTES};
use crate::letters::lines::Lines;
use crate::letters::readable::shown;
use crate::letters::{Condition, Place, filtered};

/// The names and types of the columns after the stored ones.
const ADDED: [(&str, &str); 4] =
    [("status", "string"), ("raw_is_hex", "bool"), ("preview", "string"), ("line", "int64")];
/// The most bytes that their values take in a row without a preview.
const ADDED_BYTES: usize = 64;
/// Characters of a text in a row that is too large.
const PREVIEW: usize = 2000;
/// Bytes of input that are read to find line numbers.
const SCANNED_BYTES: u64 = 64 << 20;

/// The dead letters that failed last: the open ones, or `all`.
pub(super) async fn newest(
    places: &[Place],
    filter: &DeadLetterFilter,
    all: bool,
    limit: usize,
) -> Result<Rows> {
    let condition = Condition::of_request(filter)?;
    let mut newest = Newest { limit, ..Newest::default() };
    for place in places {
        let mut files = place.files().await?;
        let standing = place.standing(&files).await?;
        files.sort_by_key(|file| Reverse(file.epoch));
        // For each writer and step, an epoch with a row that is too old. Earlier epochs need not be read.
        let mut too_old = BTreeMap::new();
        for file in &files {
            let series = (&file.pipeline, &file.operator);
            if too_old.get(&series).is_some_and(|epoch| file.epoch < *epoch) {
                continue;
            }
            for mut batch in place.reader.read(file).await?.into_iter().rev() {
                if !all {
                    batch = filtered(&batch, &standing.open(file, &batch)?)?;
                }
                let picked = condition.pick(&batch)?;
                if !newest.add(&picked, &standing.statuses(file, &picked)?) {
                    too_old.insert(series, file.epoch);
                }
            }
        }
    }
    let mut columns = table::columns(&schema::schema());
    columns.extend(ADDED.map(|(name, kind)| Column { name: name.to_owned(), type_name: kind.to_owned() }));
    let mut rows: Vec<_> = newest.rows.into_values().map(|(values, _)| values).collect();
    add_lines(&mut rows);
    Ok(Rows { columns, truncated: rows.len() < newest.seen, rows })
}

/// The newest of the dead letters seen so far that fit into an answer.
#[derive(Default)]
struct Newest {
    limit: usize,
    /// Values and their bytes, by the time of failure and then the order of arrival.
    rows: BTreeMap<(Reverse<i64>, usize), (Vec<Value>, usize)>,
    bytes: usize,
    seen: usize,
    /// The time of the newest row that was displaced.
    floor_us: Option<i64>,
}

impl Newest {
    /// Returns false if any of these dead letters was too old.
    fn add(&mut self, letters: &RecordBatch, statuses: &[&str]) -> bool {
        let times = letters[FAILED_AT].as_primitive::<TimestampMicrosecondType>().values();
        for (index, &at_us) in times.iter().enumerate().rev() {
            self.seen += 1;
            if Some(at_us) > self.floor_us {
                let (values, bytes) = row(letters, index, statuses[index]);
                self.rows.insert((Reverse(at_us), self.seen), (values, bytes));
                self.bytes += bytes;
            }
            while (self.rows.len() > self.limit || self.bytes > MAX_BYTES)
                && let Some(((Reverse(oldest_us), _), (_, bytes))) = self.rows.pop_last()
            {
                self.floor_us = Some(oldest_us);
                self.bytes -= bytes;
            }
        }
        times.iter().all(|at_us| Some(*at_us) > self.floor_us)
    }
}

/// The values of a dead letter, without its line, and their size as JSON.
fn row(letters: &RecordBatch, index: usize, status: &str) -> (Vec<Value>, usize) {
    let raw = letters[RAW].is_valid(index).then(|| letters[RAW].as_binary::<i32>().value(index));
    let is_hex = raw.is_some_and(|raw| std::str::from_utf8(raw).is_err());
    let whole = table::row(letters, index).filter(|(_, bytes)| bytes + ADDED_BYTES <= MAX_BYTES);
    if let Some((mut values, bytes)) = whole {
        values.extend([status.into(), is_hex.into(), Value::Null]);
        return (values, bytes + ADDED_BYTES);
    }
    let short = |text: &str| Value::String(text.chars().take(PREVIEW).collect());
    let mut values = Vec::new();
    for (field, column) in letters.schema_ref().fields().iter().zip(letters.columns()) {
        values.push(match column.as_string_view_opt() {
            // A client may send these back as a correction, so they are never shortened.
            _ if [RAW, ROW_JSON, ROW_SCHEMA].contains(&field.name().as_str()) => Value::Null,
            Some(texts) if texts.is_valid(index) => short(texts.value(index)),
            _ => table::value(column, index, &mut { MAX_BYTES }).unwrap_or_default(),
        });
    }
    let content = raw.map_or_else(|| letters[ROW_JSON].as_string_view().value(index).into(), shown);
    values.extend([status.into(), is_hex.into(), short(&content)]);
    let bytes = super::json(&values).len() + ADDED_BYTES;
    (values, bytes)
}

/// Appends to each row its line in a local text file, or null.
fn add_lines(rows: &mut [Vec<Value>]) {
    let stored = schema::schema();
    let [split, position, raw] =
        [SPLIT, POSITION, RAW].map(|name| stored.index_of(name).expect("a stored column"));
    let mut rows: Vec<_> = rows.iter_mut().collect();
    rows.sort_by_key(|row| row[position].as_u64());
    let (mut lines, mut reached, mut scanned) = (Lines::default(), BTreeMap::new(), 0);
    for row in rows {
        let line = row[split].as_str().zip(row[position].as_u64()).and_then(|(split, at)| {
            scanned += at - reached.get(split).copied().unwrap_or(0);
            let is_hex = row[stored.fields().len() + 1] == true;
            // Lines that start with a byte order mark are not part of the file.
            let record = row[raw].as_str().filter(|text| !is_hex && !text.starts_with('\u{feff}'));
            let line =
                (scanned <= SCANNED_BYTES).then(|| lines.of(split, at, record.map(str::as_bytes)))??;
            reached.insert(split.to_owned(), at);
            Some(line)
        });
        row.push(line.into());
    }
}
