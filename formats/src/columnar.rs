//! Maps a columnar file's columns to the requested ones: canonical types, declared types, missing columns,
//! and the predicate if the format could not apply it.

use std::collections::HashSet;
use std::sync::{Arc, Once, OnceLock};

use arrow::array::{Array, BooleanArray, BooleanBufferBuilder, RecordBatch, new_null_array};
use arrow::buffer::BooleanBuffer;
use arrow::compute::filter_record_batch;
use arrow::datatypes::{Field, FieldRef, Schema, SchemaRef};
use conveyor_model::batch::record_batch;
use conveyor_model::dead_letter::RowError;
use conveyor_model::dropped::Unplanned;
use conveyor_model::origin::RowIds;
use conveyor_model::predicate::Predicate;
use conveyor_model::types::type_name;
use conveyor_model::{Error, Result};

use crate::convert::{self, Meaning, canonical_field, convert_checked_in};
use crate::predicate::evaluate;
use crate::read::{Piece, ReadRequest};
use crate::unplanned::{self, UnplannedWarner};
use crate::{RejectedRecord, codes, ndjson, places};

/// Name of the row number column. The NUL prevents a clash with a file's columns.
pub const ROW: &str = "\0row";

/// The canonical schema of a file.
///
/// # Errors
/// `BadInput` for a duplicate column name.
pub fn canonical_schema(found: &Schema) -> Result<Schema> {
    let mut fields: Vec<Field> = Vec::with_capacity(found.fields().len());
    let mut names = HashSet::new();
    for f in found.fields() {
        if !names.insert(f.name()) {
            let message = format!("the file has two columns named `{}`", f.name());
            return Err(Error::bad_input(codes::COLUMN_TWICE, message).help("write it with different names"));
        }
        // Other files of the same source may lack the column or have nulls in it.
        let notes = Meaning::of(f).map(Meaning::notes).unwrap_or_default();
        fields.push(Field::new(f.name(), canonical_field(f), true).with_metadata(notes));
    }
    Ok(Schema::new(fields))
}

/// The columns to decode and what to do with them.
pub struct Columns {
    /// The projected columns, followed by those only the predicate needs.
    needed: Vec<FieldRef>,
    /// Of those, how many are projected.
    projected: usize,
    schema: SchemaRef,
    predicate: Predicate,
    /// Whether the predicate uses the column.
    tested: Vec<bool>,
    /// All columns of the source.
    planned: SchemaRef,
    /// Compares the file's columns with the planned ones once.
    compared: Once,
    /// The names of all columns of the source.
    names: HashSet<String>,
    /// How many of the file's columns are not decoded because they are not among those.
    undecoded: OnceLock<usize>,
    /// What errors call the data: a file or a record.
    container: &'static str,
}

impl Columns {
    /// The columns for a read. Omit the predicate if the format applies it itself.
    pub fn new(wanted: &ReadRequest, predicate: Predicate) -> Self {
        let mut needed: Vec<FieldRef> = wanted.schema.fields().iter().cloned().collect();
        let projected = needed.len();
        for condition in &predicate.all {
            let name = condition.column();
            if let (false, Ok(field)) =
                (needed.iter().any(|f| f.name() == name), wanted.full_schema.field_with_name(name))
            {
                needed.push(Arc::new(field.clone()));
            }
        }
        let tested = needed.iter().map(|f| predicate.all.iter().any(|c| c.column() == f.name())).collect();
        Self {
            needed,
            projected,
            schema: wanted.schema.clone(),
            predicate,
            tested,
            planned: wanted.full_schema.clone(),
            compared: Once::new(),
            names: unplanned::names(&wanted.full_schema).map(str::to_owned).collect(),
            undecoded: OnceLock::new(),
            container: "file",
        }
    }

    /// As [`Columns::new`], for the records of a topic or a queue.
    pub fn of_records(wanted: &ReadRequest, predicate: Predicate) -> Self {
        Self { container: "record", ..Self::new(wanted, predicate) }
    }

    fn compare(&self, file: &Schema) {
        self.compared.call_once(|| self.warn_of_unplanned(file));
    }

    /// Warns about columns in the data that the plan lacks. Not needed for the first schema read.
    pub fn warn_of_unplanned(&self, file: &Schema) {
        let (warner, found) = (UnplannedWarner::of(&self.planned), places(file));
        unplanned::names(file).filter(|name| self.is_unplanned(name)).for_each(|name| warner.column(name));
        for field in &self.needed {
            if let Some(at) = found.get(field.name().as_str()) {
                convert::unplanned(file.field(*at).data_type(), field.data_type(), field.name(), warner);
            }
        }
    }

    fn is_unplanned(&self, name: &str) -> bool {
        name != ROW && !self.names.contains(name)
    }

    /// Counts the values of these rows that the plan lacks. A column that is not decoded counts once in each row.
    fn unplanned(&self, rows: &RecordBatch) -> Unplanned {
        let mut found = Unplanned::default();
        let mut values = self.undecoded.get().unwrap_or(&0) * rows.num_rows();
        for (field, column) in rows.schema_ref().fields().iter().zip(rows.columns()) {
            if self.is_unplanned(field.name()) {
                values += column.len() - column.logical_null_count();
            } else if field.data_type().is_nested()
                && let Some(planned) = self.needed[..self.projected].iter().find(|f| f.name() == field.name())
            {
                found
                    .add_members(field.name(), convert::unplanned_values(column, planned.data_type()) as u64);
            }
        }
        found.columns = values as u64;
        found
    }

    /// Indices of the file's top-level columns to decode, ascending.
    pub fn indices(&self, file: &Schema) -> Vec<usize> {
        self.compare(file);
        self.undecoded.get_or_init(|| file.fields().iter().filter(|f| self.is_unplanned(f.name())).count());
        let found = places(file);
        let mut all: Vec<usize> =
            self.needed.iter().filter_map(|f| found.get(f.name().as_str()).copied()).collect();
        all.sort_unstable();
        all
    }

    /// An empty batch with the projected schema.
    pub fn empty(&self) -> RecordBatch {
        RecordBatch::new_empty(self.schema.clone())
    }

    /// Converts and filters a decoded batch.
    ///
    /// # Errors
    /// If a column's type cannot be converted to the requested one.
    pub fn piece(&self, decoded: &RecordBatch, ids: &RowIds, bytes: u64) -> Result<Piece> {
        self.compare(decoded.schema_ref());
        let widened = convert::widened(decoded).map_err(|e| {
            Error::bad_input(codes::COLUMN_TYPE, "a decimal has more digits than its type allows").because(e)
        })?;
        let decoded = widened.as_ref().unwrap_or(decoded);
        let rows = decoded.num_rows();
        let mut columns = Vec::with_capacity(self.needed.len());
        let mut bad: Vec<(usize, usize)> = Vec::new();
        let found = decoded.schema_ref().fields();
        let mut next = 0;
        for (index, field) in self.needed.iter().enumerate() {
            // Columns are usually in the same order.
            let mut places = (next..found.len()).chain(0..next);
            let Some(at) = places.find(|at| found[*at].name() == field.name()) else {
                columns.push(new_null_array(field.data_type(), rows));
                continue;
            };
            next = at + 1;
            let (column, lost) = convert_checked_in(self.container, decoded.column(at), &found[at], field)?;
            bad.extend(lost.into_iter().map(|row| (row, index)));
            columns.push(column);
        }
        let schema = Arc::new(Schema::new(self.needed.clone()));
        let unfit = |e| {
            let message = format!("the {}'s columns do not fit the planned schema", self.container);
            Error::bad_input(codes::FILE_SCHEMA, message).because(e)
        };
        let all = record_batch(schema, columns, rows).map_err(unfit)?;
        let wanted = self.select(&all, decoded, ids, bad)?;
        let out = all.columns()[..self.projected].to_vec();
        let out = record_batch(self.schema.clone(), out, rows).map_err(unfit)?;
        let mut unplanned = self.unplanned(decoded);
        let (out, kept) = match &wanted.keep {
            None => (out, ids.clone()),
            Some(keep) => {
                let filtered = |rows: &RecordBatch| {
                    filter_record_batch(rows, &BooleanArray::new(keep.clone(), None)).map_err(|e| {
                        Error::runtime(codes::FILTER_FAILED, "rows could not be filtered").because(e)
                    })
                };
                if !unplanned.is_empty() {
                    unplanned = self.unplanned(&filtered(decoded)?);
                }
                (filtered(&out)?, keep_ids(ids, keep))
            }
        };
        Ok(Piece { rows: out, ids: kept, rejected: wanted.rejected, pruned: wanted.pruned, unplanned, bytes })
    }

    /// Selects the rows to keep. A row whose predicate columns are valid and whose predicate is not true is
    /// pruned, even if its other columns are invalid.
    fn select(
        &self,
        all: &RecordBatch,
        decoded: &RecordBatch,
        ids: &RowIds,
        mut bad: Vec<(usize, usize)>,
    ) -> Result<Selected> {
        if bad.is_empty() && self.predicate.all.is_empty() {
            return Ok(Selected { keep: None, rejected: Vec::new(), pruned: 0 });
        }
        let matches = evaluate(&self.predicate, all)?;
        bad.sort_by_key(|&(row, index)| (row, !self.tested[index], index));
        bad.dedup_by_key(|&mut (row, _)| row);
        let mut keep = BooleanBufferBuilder::new(all.num_rows());
        keep.append_buffer(matches.values());
        let mut rejected = Vec::new();
        let mut matching = matches.true_count();
        for (row, index) in bad {
            let in_test = self.tested[index];
            if !in_test && !matches.value(row) {
                continue;
            }
            matching += usize::from(!matches.value(row));
            keep.set_bit(row, false);
            let field = &self.needed[index];
            let message = format!(
                "the value of column `{}` cannot be converted to {} without loss",
                field.name(),
                type_name(field.data_type())
            );
            rejected.push(RejectedRecord {
                offset: id(ids, row),
                error: RowError::new(codes::CAST_FAILED, message).column(field.name()),
                bytes: as_json(&decoded.slice(row, 1)),
            });
        }
        let pruned = (all.num_rows() - matching) as u64;
        Ok(Selected { keep: Some(keep.finish()), rejected, pruned })
    }
}

struct Selected {
    /// `None` for all.
    keep: Option<BooleanBuffer>,
    rejected: Vec<RejectedRecord>,
    pruned: u64,
}

fn id(ids: &RowIds, row: usize) -> u64 {
    match ids {
        RowIds::Range { start, .. } => start + row as u64,
        RowIds::Listed { at, .. } => at[row],
    }
}

fn keep_ids(ids: &RowIds, keep: &BooleanBuffer) -> RowIds {
    RowIds::Listed { at: keep.set_indices().map(|row| id(ids, row)).collect(), sub: None }
}

/// A row as a JSON object that can be read back.
fn as_json(row: &RecordBatch) -> Vec<u8> {
    let unseen = |e: String| format!("(the row cannot be shown: {e})").into_bytes();
    let mut row = row.clone();
    if let Ok(at) = row.schema_ref().index_of(ROW) {
        row.remove_column(at);
    }
    if let Some(text) = ndjson::record(&row) {
        return text;
    }
    let mut writer = arrow_json::LineDelimitedWriter::new(Vec::new());
    match writer.write(&row).and_then(|()| writer.finish()) {
        Ok(()) => {
            let mut text = writer.into_inner();
            text.truncate(text.trim_ascii_end().len());
            text
        }
        Err(e) => unseen(e.to_string()),
    }
}
