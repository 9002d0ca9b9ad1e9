//! Columns from Hive-style folders, `origin=JFK/year=2013`, read as DuckDB, Spark, Polars and pyarrow do.
//!
//! Only folders below the configured path count: with `path: out/origin=JFK`, that folder is not a column. The columns with the file's
//! name and modification time are added in the same way.

use std::sync::Arc;

use arrow::array::{ArrayRef, BinaryArray, RecordBatch, StringViewArray, UInt32Array, new_null_array};
use arrow::compute::{cast, take};
use arrow::datatypes::{FieldRef, Schema, SchemaRef};
use async_trait::async_trait;
use bytes::Bytes;
use conveyor_data_files::partition::NULL;
use conveyor_formats::convert::typed;
use conveyor_formats::predicate::evaluate;
use conveyor_formats::read::{Piece, ReadRequest};
use conveyor_model::batch::record_batch;
use conveyor_model::facts::SchemaFact;
use conveyor_model::key_filter::KeyFilter;
use conveyor_model::origin::RowIds;
use conveyor_model::predicate::Predicate;
use conveyor_model::source::{Reread, Rereader};
use conveyor_model::types::type_name;
use conveyor_model::{Error, Result};

use super::{Next, SplitReader};
use crate::base::file_columns::FileColumns;
use crate::base::listing::is_pattern;
use crate::base::store::{local, unescape};
use crate::codes;

/// Begins the line before a rejected record that has its file's modification time.
const MODIFIED: &str = "\u{feff}#modified ";

/// Name and value of each of a file's partition columns, in folder order; `None` for null.
pub(crate) type Held = Vec<(String, Option<String>)>;

/// The partition values of the file at `url`, from folders below those in the patterns.
pub(crate) fn held(patterns: &[String], url: &str) -> Held {
    let path = unescape(path_of(url));
    let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
    let named = patterns.iter().filter_map(|pattern| {
        let pattern = match pattern.split_once("://") {
            Some(("file", _)) => unescape(path_of(pattern)),
            Some(_) => path_of(pattern).to_owned(),
            None => local(std::path::Path::new(pattern)).ok()?.path,
        };
        let literal: Vec<&str> =
            pattern.split('/').filter(|part| !part.is_empty()).take_while(|part| !is_pattern(part)).collect();
        parts.starts_with(&literal).then_some(literal.len())
    });
    let Some(from) = named.max() else { return Held::new() };
    let folders = parts.get(from..parts.len().saturating_sub(1)).unwrap_or_default();
    let mut held = Held::new();
    for (name, value) in folders.iter().filter_map(|folder| folder.split_once('=')) {
        let name = unescape(name);
        if !name.is_empty() && !held.iter().any(|(known, _)| *known == name) {
            held.push((name, (value != NULL).then(|| unescape(value))));
        }
    }
    held
}

/// The path of a URL within its store.
fn path_of(url: &str) -> &str {
    let Some((_, rest)) = url.split_once("://") else { return url };
    rest.split_once('/').map_or("", |(_, path)| path)
}

/// A file reader that adds the partition columns.
pub(crate) struct HiveReader<R> {
    inner: R,
    schema: SchemaRef,
    request: PartitionedRequest,
    /// Index of the modification time among the values.
    modified: Option<usize>,
    /// The prefix of rejected records, from which a replay takes that time.
    preface: String,
}

/// A read request split into file columns and partition columns.
pub(crate) struct PartitionedRequest {
    /// The request for the file's own columns.
    pub(crate) wanted: Arc<ReadRequest>,
    url: String,
    /// One row of partition values, and the conditions on them.
    values: Vec<(FieldRef, ArrayRef)>,
    conditions: Predicate,
    /// Whether a predicate on the partition columns excludes the whole file.
    pub(crate) pruned: bool,
}

/// Splits a request into file and partition columns; `None` if the schema has no partition column.
/// Fails with `partition-value` if a folder's value does not fit its column's type.
pub(crate) fn part(wanted: &Arc<ReadRequest>, held: &Held, url: &str) -> Result<Option<PartitionedRequest>> {
    let mut values = Vec::new();
    for (name, value) in held {
        let Some((_, field)) = wanted.full_schema.fields().find(name) else { continue };
        values.push((field.clone(), value_of(field, value.as_deref(), url)?));
    }
    if values.is_empty() {
        return Ok(None);
    }
    let is_held = |name: &str| values.iter().any(|(field, _)| field.name() == name);
    let rest = |schema: &SchemaRef| -> SchemaRef {
        let fields: Vec<FieldRef> = schema.fields().iter().filter(|f| !is_held(f.name())).cloned().collect();
        Arc::new(Schema::new(fields))
    };
    let (on_folders, on_file): (Vec<_>, Vec<_>) =
        wanted.predicate.all.iter().cloned().partition(|condition| is_held(condition.column()));
    let conditions = Predicate { all: on_folders };
    let pruned = excludes(&conditions, &values)?;
    let names: Vec<String> = values.iter().map(|(field, _)| field.name().clone()).collect();
    let metadata = wanted.full_schema.metadata().clone();
    let mut full_schema = Schema::clone(&rest(&wanted.full_schema)).with_metadata(metadata);
    SchemaFact::OUTSIDE_COLUMNS.set(&mut full_schema, &names);
    let inner = ReadRequest {
        full_schema: Arc::new(full_schema),
        projection: wanted.projection.iter().filter(|name| !is_held(name)).cloned().collect(),
        schema: rest(&wanted.schema),
        predicate: Predicate { all: on_file },
        ..ReadRequest::clone(wanted)
    };
    Ok(Some(PartitionedRequest { wanted: Arc::new(inner), url: url.to_owned(), values, conditions, pruned }))
}

fn excludes(conditions: &Predicate, values: &[(FieldRef, ArrayRef)]) -> Result<bool> {
    if conditions.all.is_empty() {
        return Ok(false);
    }
    let row =
        RecordBatch::try_from_iter(values.iter().map(|(f, v)| (f.name(), v.clone()))).map_err(unbuilt)?;
    Ok(evaluate(conditions, &row)?.true_count() == 0)
}

/// Parses a partition value by the CSV rules, except that `month=01` may be declared an integer.
fn value_of(field: &FieldRef, value: Option<&str>, url: &str) -> Result<ArrayRef> {
    let kind = field.data_type();
    let as_it_is = kind.is_string() || kind.is_binary();
    let Some(value) = value.filter(|value| as_it_is || !value.is_empty()) else {
        return Ok(new_null_array(kind, 1));
    };
    let text = StringViewArray::from(vec![value]);
    let found = match as_it_is || kind.is_integer() && value.bytes().all(|b| b.is_ascii_digit()) {
        true if kind.is_binary() && is_from_a_sink(url) => {
            from_hex(value).and_then(|bytes| cast(&BinaryArray::from_iter_values([bytes]), kind).ok())
        }
        true => cast(&text, kind).ok(),
        false => typed(&text, kind).ok(),
    };
    found.filter(|found| found.null_count() == 0).ok_or_else(|| {
        let (name, wanted) = (field.name(), type_name(kind));
        Error::bad_input(
            codes::PARTITION_VALUE,
            format!("the value in the folder name `{name}={value}` is not a valid {wanted}"),
        )
        .in_split(url)
        .help(format!("declare the column as text: `schema: {{{name}: string}}`"))
    })
}

/// Whether a file has the name that a file sink gives: `part-`, four numbers and a hash. Such a sink writes binary partition values in
/// hex, while other programs write the bytes themselves.
fn is_from_a_sink(url: &str) -> bool {
    let name = url.rsplit('/').next().and_then(|name| name.split('.').next()).unwrap_or_default();
    let parts: Vec<&str> = name.split('-').collect();
    let ["part", numbers @ .., hash] = parts.as_slice() else { return false };
    let is_hash = hash.len() == 8 && from_hex(hash).is_some();
    is_hash && numbers.len() == 4 && numbers.iter().all(|number| number.parse::<u64>().is_ok())
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    let byte = |pair: &[u8]| u8::try_from(digit(pair.first()?)? * 16 + digit(pair.get(1)?)?).ok();
    text.as_bytes().chunks(2).map(byte).collect()
}

fn unbuilt(error: arrow::error::ArrowError) -> Error {
    Error::runtime(codes::FOLDER_COLUMNS, "the columns of the folders do not fit the rows").because(error)
}

impl PartitionedRequest {
    /// A request whose columns all come from the file.
    pub(crate) fn whole(wanted: &Arc<ReadRequest>, url: &str) -> Self {
        let conditions = Predicate::default();
        Self { wanted: wanted.clone(), url: url.to_owned(), values: Vec::new(), conditions, pruned: false }
    }

    /// Wraps a file's reader to add the partition columns.
    pub(crate) fn around<R>(self, inner: R, schema: &SchemaRef, columns: &FileColumns) -> HiveReader<R> {
        let modified =
            self.values.iter().position(|(field, _)| Some(field.name()) == columns.modified_column.as_ref());
        HiveReader { inner, schema: schema.clone(), request: self, modified, preface: String::new() }
    }
}

impl<R> HiveReader<R> {
    /// Sets the modification time for the following rows.
    pub(crate) fn set_modified(&mut self, time: Option<&str>) -> Result<()> {
        let Some(at) = self.modified else { return Ok(()) };
        let PartitionedRequest { values, url, conditions, pruned, .. } = &mut self.request;
        values[at].1 = value_of(&values[at].0, time, url)?;
        *pruned = excludes(conditions, values)?;
        self.preface = time.map(|time| format!("{MODIFIED}{time}\n")).unwrap_or_default();
        Ok(())
    }

    fn with_values(&self, read: &RecordBatch) -> Result<RecordBatch> {
        let rows = read.num_rows();
        let first = UInt32Array::from(vec![0; rows]);
        let columns = self.schema.fields().iter().map(|field| {
            match self.request.values.iter().find(|(held, _)| held.name() == field.name()) {
                Some((_, value)) => take(value, &first, None).map_err(unbuilt),
                None => Ok(read.column_by_name(field.name()).cloned()).and_then(|c| {
                    c.ok_or_else(|| Error::runtime(codes::FOLDER_COLUMNS, "a column of the file is missing"))
                }),
            }
        });
        let columns = columns.collect::<Result<Vec<_>>>()?;
        record_batch(self.schema.clone(), columns, rows).map_err(unbuilt)
    }
}

impl Rereader for HiveReader<Box<dyn Rereader>> {
    fn reread(&mut self, record: &Bytes) -> Result<Reread> {
        let end = memchr::memchr(b'\n', record).filter(|_| record.starts_with(MODIFIED.as_bytes()));
        self.set_modified(end.and_then(|end| str::from_utf8(&record[MODIFIED.len()..end]).ok()))?;
        let start = end.map_or(0, |end| end + 1);
        let mut read = self.inner.reread(&record.slice(start..))?;
        for (_, bytes) in &mut read.rejected {
            *bytes = [&record[..start], &bytes[..]].concat().into();
        }
        if self.request.pruned {
            read.rows = read.rows.slice(0, 0);
        }
        Ok(Reread { rows: self.with_values(&read.rows)?, ..read })
    }
}

#[async_trait]
impl SplitReader for HiveReader<Box<dyn SplitReader>> {
    async fn next(&mut self, rows: usize) -> Result<Next> {
        match self.inner.next(rows).await? {
            Next::Rows(piece) if self.request.pruned => Ok(Next::Rows(Piece {
                rows: RecordBatch::new_empty(self.schema.clone()),
                ids: RowIds::Range { start: 0, len: 0 },
                pruned: piece.pruned + (piece.rows.num_rows() + piece.rejected.len()) as u64,
                rejected: Vec::new(),
                unplanned: Default::default(),
                bytes: piece.bytes,
            })),
            Next::Rows(mut piece) => {
                for record in &mut piece.rejected {
                    record.bytes.splice(..0, self.preface.bytes());
                }
                Ok(Next::Rows(Piece { rows: self.with_values(&piece.rows)?, ..piece }))
            }
            other => Ok(other),
        }
    }

    fn position(&self) -> u64 {
        self.inner.position()
    }

    fn set_key_filters(&mut self, filters: &[(String, KeyFilter)]) {
        self.inner.set_key_filters(filters);
    }

    fn marks(&self) -> super::identity::Signature {
        self.inner.marks()
    }

    fn content(&self) -> Option<super::fingerprint::Content> {
        self.inner.content()
    }

    async fn matches_signature(&mut self, marks: &super::identity::Signature) -> Result<bool> {
        self.inner.matches_signature(marks).await
    }

    fn stop_following(&mut self) {
        self.inner.stop_following();
    }

    fn open_record(&self) -> Bytes {
        self.inner.open_record()
    }

    fn end_record(&mut self) {
        self.inner.end_record();
    }
}

/// A reader that skips a file excluded by partition pruning.
pub(crate) struct LeftOut(pub(crate) u64);

#[async_trait]
impl SplitReader for LeftOut {
    async fn next(&mut self, _rows: usize) -> Result<Next> {
        Ok(Next::End)
    }

    fn position(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_taken_as_in_a_file() {
        use arrow::datatypes::{DataType, Field};
        let shown = |value: &str, kind: DataType| {
            let found = value_of(&Arc::new(Field::new("k", kind, true)), Some(value), "file:///a").ok()?;
            arrow::util::display::array_value_to_string(&found, 0).ok()
        };
        for (value, whole) in [("3.0", "3"), ("01", "1"), ("", "")] {
            assert_eq!(shown(value, DataType::Int32).as_deref(), Some(whole));
        }
        assert_eq!(shown("1.239", DataType::Decimal128(5, 2)), None);
        assert_eq!(shown("1e300", DataType::Float32), None);
        assert_eq!(shown("2024-01-01T23:00:00-05:00", DataType::Date32), None);
    }

    #[test]
    fn folders_below_the_path_hold_columns() {
        let held_by = |pattern: &str, url: &str| held(&[pattern.to_owned()], url);
        let value = |name: &str, value: &str| (name.to_owned(), Some(value.to_owned()));
        let url = "file:///out/late/origin=N%252FA/year=2013/a.csv";
        assert_eq!(held_by("/out/late", url), [value("origin", "N/A"), value("year", "2013")]);
        assert_eq!(held_by("/out/*/*/year=*/*.csv", url), [value("origin", "N/A"), value("year", "2013")]);
        assert_eq!(held_by("/out/late/origin=N%2FA", url), [value("year", "2013")]);
        assert_eq!(held_by("/out/late/origin=N%2FA/year=2013/a.csv", url), []);
        assert_eq!(held_by("s3://b/t", "s3://b/t/x=__HIVE_DEFAULT_PARTITION__/f"), [("x".to_owned(), None)]);
        assert_eq!(held_by("/elsewhere", url), []);
    }
}
