//! Lists the newest dead letters: their stored columns, and some that help to show them.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use arrow::array::{Array, AsArray, RecordBatch};
use arrow::datatypes::{Schema, TimestampMicrosecondType};
use conveyor_api::graph::Column;
use conveyor_api::rows::Rows;
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::{Result, credit};
use conveyor_store::dlq::schema::{self, FAILED_AT, POSITION, RAW, ROW_JSON, ROW_SCHEMA, SPLIT};
use serde_json::Value;

use crate::answer::{self as table, MAX_BYTES};
use crate::letters::fields::{self, Part, unbuilt};
use crate::letters::lines::Lines;
use crate::letters::readable::shown;
use crate::letters::{Annotations, Condition, FieldDecoder, LetterLocation, filtered};

/// The names and types of the columns after the stored ones.
const ADDED: [(&str, &str); 4] =
    [("status", "string"), ("raw_is_hex", "bool"), ("preview", "string"), ("line", "int64")];
/// The most bytes that their values take in a row without a preview.
const ADDED_BYTES: usize = 64;
/// Characters of a text in a row that is too large.
const PREVIEW: usize = 2000;
/// Bytes of input that are read to find line numbers.
const SCANNED_BYTES: u64 = 64 << 20;

/// The dead letters that failed last: the open ones, or `all`. With a decoder, their corrections and fields follow.
pub(super) async fn newest(
    places: &[LetterLocation],
    condition: &Condition,
    all: bool,
    limit: usize,
    decoder: Option<&FieldDecoder>,
) -> Result<Rows> {
    let (mut newest, mut annotations) = (Newest { limit, ..Newest::default() }, Annotations::default());
    for place in places {
        let mut files = place.files().await?;
        let standing = place.standing(&files).await?;
        if all && decoder.is_some() {
            annotations.add(place, &files).await?;
        }
        files.retain(|file| condition.admits_step(&file.operator));
        files.cold_sort_by_key(|file| Reverse(file.epoch));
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
                if !newest.add(&picked, &standing.statuses(file, &picked)?)? {
                    too_old.insert(series, file.epoch);
                }
            }
        }
    }
    let mut columns = table::columns(&schema::schema());
    columns.extend(ADDED.map(|(name, kind)| Column { name: name.to_owned(), type_name: kind.to_owned() }));
    let (mut rows, letters): (Vec<_>, Vec<_>) =
        newest.rows.into_values().map(|(values, _, letter)| (values, letter)).unzip();
    add_lines(&mut rows);
    if let Some(decoder) = decoder {
        let line = columns.len() - 1;
        columns.extend(add_fields(&mut rows, &letters, &annotations, decoder)?);
        columns.push(Column { name: "source_line".to_owned(), type_name: "string".to_owned() });
        for (row, letter) in rows.iter_mut().zip(&letters) {
            row.push(
                letter
                    .as_ref()
                    .filter(|_| !row[line].is_null() && !decoder.has_mask)
                    .and_then(source_line)
                    .into(),
            );
        }
    }
    Ok(Rows { columns, truncated: rows.len() < newest.seen, rows })
}

type Listed = (Vec<Value>, usize, Option<RecordBatch>);

/// The newest of the dead letters seen so far that fit into an answer.
#[derive(Default)]
struct Newest {
    limit: usize,
    /// Values, their bytes and the dead letter unless it is too large, by the time of failure and then the order of arrival.
    rows: BTreeMap<(Reverse<i64>, usize), Listed>,
    bytes: usize,
    seen: usize,
    /// The time of the newest row that was displaced.
    floor_us: Option<i64>,
}

impl Newest {
    /// Returns false if any of these dead letters was too old.
    fn add(&mut self, letters: &RecordBatch, statuses: &[&str]) -> Result<bool> {
        let times = letters[FAILED_AT].as_primitive::<TimestampMicrosecondType>().values();
        for (index, &at_us) in times.iter().enumerate().rev() {
            self.seen += 1;
            if Some(at_us) > self.floor_us {
                let (values, bytes) = row(letters, index, statuses[index]);
                let is_whole = values.last().is_some_and(Value::is_null);
                let letter = is_whole
                    .then(|| credit::detached(letters, index..index + 1))
                    .transpose()
                    .map_err(unbuilt)?;
                self.rows.insert((Reverse(at_us), self.seen), (values, bytes, letter));
                self.bytes += bytes;
            }
            while (self.rows.len() > self.limit || self.bytes > MAX_BYTES)
                && let Some(((Reverse(oldest_us), _), (_, bytes, _))) = self.rows.pop_last()
            {
                self.floor_us = Some(oldest_us);
                self.bytes -= bytes;
            }
        }
        Ok(times.iter().all(|at_us| Some(*at_us) > self.floor_us))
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

/// Appends to each row its correction and its fields, and returns their columns. Those of fields begin with `row.`.
fn add_fields(
    rows: &mut [Vec<Value>],
    letters: &[Option<RecordBatch>],
    annotations: &Annotations,
    decoder: &FieldDecoder,
) -> Result<Vec<Column>> {
    let value = |column: &dyn Array, row| table::value(column, row, &mut { MAX_BYTES }).unwrap_or_default();
    let (mut parts, mut all) = (Vec::new(), Vec::new());
    for (at, (row, letter)) in rows.iter_mut().zip(letters).enumerate() {
        let notes = letter.as_ref().map(|letter| annotations.columns(letter)).transpose()?;
        row.extend(notes.map(|columns| columns.map(|column| value(&column, 0))).unwrap_or_default());
        // A record whose fields cannot be read now is still listed, with its `raw`.
        for Part { rows, .. } in letter.iter().flat_map(|letter| decoder.parts(letter).unwrap_or_default()) {
            fields::unify(&mut all, rows.schema_ref());
            parts.push(Part { at: vec![at as u32], rows });
        }
    }
    for column in fields::columns(&parts, &all, rows.len())? {
        rows.iter_mut().enumerate().for_each(|(at, row)| row.push(value(&column, at)));
    }
    let named =
        all.iter().map(|field| field.as_ref().clone().with_name(format!("row.{}", field.name())).into());
    Ok(table::columns(&Schema::new(Vec::from_iter(Annotations::fields().into_iter().chain(named)))))
}

/// Appends to each row its line in a local text file, or null.
fn add_lines(rows: &mut [Vec<Value>]) {
    let stored = schema::schema();
    let [split, position, raw] =
        [SPLIT, POSITION, RAW].map(|name| stored.index_of(name).expect("a stored column"));
    let mut rows: Vec<_> = rows.iter_mut().collect();
    rows.cold_sort_by_key(|row| row[position].as_u64());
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

/// The text from which a row was read. It has the fields that the pipeline did not use, such as an id.
fn source_line(letter: &RecordBatch) -> Option<String> {
    let position = letter[POSITION].as_primitive::<arrow::datatypes::Int64Type>().value(0);
    let failed_us = letter[FAILED_AT].as_primitive::<TimestampMicrosecondType>().value(0);
    crate::letters::text_at(letter[SPLIT].as_string_view().value(0), position.try_into().ok()?, failed_us)
}
