//! Columns that stand in the names of folders, `origin=JFK/year=2013`: as DuckDB, Spark, Polars and pyarrow read them.
//!
//! Only folders below what the path names are looked at: for `path: out/origin=JFK` it is a folder like any other.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions, StringArray, UInt32Array, new_null_array};
use arrow::compute::{CastOptions, cast_with_options, take};
use arrow::datatypes::{FieldRef, Schema, SchemaRef};
use async_trait::async_trait;
use conveyor_model::predicate::Predicate;
use conveyor_model::types::type_name;
use conveyor_model::{Error, Result};

use super::listing::{SourceFile, is_pattern};
use super::partition::NULL;
use super::reader::{Next, Piece, ReadRequest, SplitReader};
use super::store::{local, unescape};
use crate::predicate::evaluate;

/// Name and value of each column that the folders of a file hold, in their order; `None` for null.
pub(crate) type Held = Vec<(String, Option<String>)>;

/// What the folders of the file at `url` hold, below those that the patterns name.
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

/// Reads a file, and adds what its folders hold.
pub(crate) struct InFolders {
    inner: Box<dyn SplitReader>,
    schema: SchemaRef,
    /// One row of the columns that the folders hold.
    values: Vec<(FieldRef, ArrayRef)>,
}

/// What a file itself is asked for, and what its folders add to it.
pub(crate) struct Parted {
    /// What the file is asked for.
    pub(crate) wanted: Arc<ReadRequest>,
    values: Vec<(FieldRef, ArrayRef)>,
    /// Whether a condition on the folders' columns leaves out the whole file.
    pub(crate) pruned: bool,
}

/// Parts what is wanted into what the file has and what its folders hold; `None` if they hold nothing that is in the schema.
///
/// # Errors
/// `partition-value` if a folder's value is none of its column.
pub(crate) fn part(wanted: &Arc<ReadRequest>, held: &Held, file: &SourceFile) -> Result<Option<Parted>> {
    let mut values = Vec::new();
    for (name, value) in held {
        let Some((_, field)) = wanted.full_schema.fields().find(name) else { continue };
        values.push((field.clone(), value_of(field, value.as_deref(), file)?));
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
    let pruned = !on_folders.is_empty() && {
        let row =
            RecordBatch::try_from_iter(values.iter().map(|(f, v)| (f.name(), v.clone()))).map_err(unbuilt)?;
        evaluate(&Predicate { all: on_folders }, &row)?.true_count() == 0
    };
    let names: Vec<&str> = values.iter().map(|(field, _)| field.name().as_str()).collect();
    let elsewhere = [(crate::format::unplanned::ELSEWHERE.to_owned(), names.join("\n"))];
    let inner = ReadRequest {
        full_schema: Arc::new(Schema::clone(&rest(&wanted.full_schema)).with_metadata(elsewhere.into())),
        projection: wanted.projection.iter().filter(|name| !is_held(name)).cloned().collect(),
        schema: rest(&wanted.schema),
        predicate: Predicate { all: on_file },
        ..ReadRequest::clone(wanted)
    };
    Ok(Some(Parted { wanted: Arc::new(inner), values, pruned }))
}

fn value_of(field: &FieldRef, value: Option<&str>, file: &SourceFile) -> Result<ArrayRef> {
    let Some(value) = value else { return Ok(new_null_array(field.data_type(), 1)) };
    let text: ArrayRef = Arc::new(StringArray::from(vec![value]));
    let options = CastOptions { safe: false, ..CastOptions::default() };
    cast_with_options(&text, field.data_type(), &options).map_err(|e| {
        let (name, wanted) = (field.name(), type_name(field.data_type()));
        Error::bad_input("partition-value", format!("the folder `{name}={value}` holds no {wanted}"))
            .because(e)
            .in_split(&file.url)
            .help(format!("declare the column as text: `schema: {{{name}: string}}`"))
    })
}

fn unbuilt(error: arrow::error::ArrowError) -> Error {
    Error::runtime("folder-columns", "the columns of the folders do not fit the rows").because(error)
}

impl Parted {
    /// The reader of the file with the columns of its folders.
    pub(crate) fn around(self, inner: Box<dyn SplitReader>, schema: &SchemaRef) -> InFolders {
        InFolders { inner, schema: schema.clone(), values: self.values }
    }
}

impl InFolders {
    fn with_values(&self, piece: Piece) -> Result<Piece> {
        let rows = piece.rows.num_rows();
        let first = UInt32Array::from(vec![0; rows]);
        let columns = self.schema.fields().iter().map(|field| {
            match self.values.iter().find(|(held, _)| held.name() == field.name()) {
                Some((_, value)) => take(value, &first, None).map_err(unbuilt),
                None => Ok(piece.rows.column_by_name(field.name()).cloned()).and_then(|c| {
                    c.ok_or_else(|| Error::runtime("folder-columns", "a column of the file is gone"))
                }),
            }
        });
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        let columns = columns.collect::<Result<Vec<_>>>()?;
        let rows =
            RecordBatch::try_new_with_options(self.schema.clone(), columns, &options).map_err(unbuilt)?;
        Ok(Piece { rows, ..piece })
    }
}

#[async_trait]
impl SplitReader for InFolders {
    async fn next(&mut self, rows: usize) -> Result<Next> {
        match self.inner.next(rows).await? {
            Next::Rows(piece) => self.with_values(piece).map(Next::Rows),
            other => Ok(other),
        }
    }

    fn position(&self) -> u64 {
        self.inner.position()
    }

    fn grown(&mut self, size: u64) {
        self.inner.grown(size);
    }

    fn marks(&self) -> super::follow::Marks {
        self.inner.marks()
    }

    fn content(&self) -> Option<super::content::Content> {
        self.inner.content()
    }

    async fn recalls(&mut self, marks: &super::follow::Marks) -> Result<bool> {
        self.inner.recalls(marks).await
    }

    async fn moved(&mut self, file: &Arc<SourceFile>) -> Result<bool> {
        self.inner.moved(file).await
    }

    async fn apart(&mut self) -> Result<Option<bool>> {
        self.inner.apart().await
    }

    fn grows_no_more(&mut self) {
        self.inner.grows_no_more();
    }
}

/// Reads nothing of a file whose folders say that none of its rows is wanted.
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
