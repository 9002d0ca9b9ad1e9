//! State shared by the text decoders: the needed columns, and one call's rows and rejected records.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::datatypes::{DataType, Schema, SchemaRef};
use bytes::Bytes;
use conveyor_model::batch::record_batch;
use conveyor_model::dead_letter::RowError;
use conveyor_model::dropped::{Required, Unplanned};
use conveyor_model::{Error, Result};

use super::column::{Cell, Column, Kind, Span};
use super::predicate::ColumnFilter;
use crate::ndjson::{MemberIndex, unplanned_members};
use crate::unplanned::UnplannedWarner;
use crate::{DecodeOptions, Decoded, OVERLONG_KEPT, RejectedRecord, codes};

/// A call returns after this many rejected bytes, which bounds memory for a file of only bad records.
const REJECTED_BYTES: usize = 1 << 20;

/// Maximum cells to preallocate: with wide rows, one call's input holds far fewer than a full batch.
const RESERVED_CELLS: usize = 400_000;

/// Maximum cells per batch. Sparse records are short in the input, but their rows are not.
const BATCH_CELLS: usize = 4 << 20;

/// Maximum input per call, so that offsets fit in 31 bits.
const MAX_INPUT: usize = i32::MAX as usize;

/// A needed column: projected, or used in a condition.
#[derive(Debug)]
pub(crate) struct Slot {
    /// Its name.
    pub(crate) name: Arc<str>,
    /// Its index in the full schema.
    pub(crate) index: usize,
    /// Its type.
    pub(crate) data_type: DataType,
    /// How it is read.
    pub(crate) kind: Kind,
    /// The conditions on it.
    pub(crate) tests: ColumnFilter,
    /// Index of its members, if it is nested.
    pub(crate) members: MemberIndex,
    /// Warns about members that its type lacks.
    pub(crate) warner: UnplannedWarner,
    /// A record with such a member is rejected.
    pub(crate) rejects_unplanned: bool,
    /// Whether nested values take the fast path.
    pub(crate) is_direct: bool,
}

/// The needed columns, and the output of one `decode` call.
#[derive(Debug)]
pub(crate) struct Records {
    schema: SchemaRef,
    /// The needed columns, projected ones first and in order.
    pub(crate) slots: Vec<Slot>,
    /// Columns delivered, each with its slot.
    columns: Vec<(usize, Column)>,
    /// Whether any slot has conditions.
    pub(crate) filtered: bool,
    /// Rows per batch.
    batch_rows: usize,
    /// The row count that reaches [`BATCH_CELLS`].
    most_rows: usize,
    /// Maximum record size.
    pub(crate) max_record_bytes: usize,
    at: Vec<u64>,
    rejected: Vec<RejectedRecord>,
    rejected_bytes: usize,
    pruned: u64,
    /// Values of the rows so far that the schema has no place for.
    pub(crate) unplanned: Unplanned,
}

/// Maps a schema's column names to indices.
pub fn places(schema: &Schema) -> HashMap<&str, usize> {
    let fields = schema.fields().iter().enumerate().rev();
    fields.map(|(at, field)| (field.name().as_str(), at)).collect()
}

fn unknown_column(name: &str, schema: &Schema) -> Error {
    let names: Vec<_> = schema.fields().iter().map(|f| f.name().as_str()).collect();
    let message = format!("there is no column `{name}` among {}", names.join(", "));
    Error::bad_input(codes::UNKNOWN_COLUMN, message).help("name an existing column")
}

impl Records {
    /// Finds the wanted columns in the full schema.
    /// Fails with `BadInput` if one is not there, or a condition does not fit its type.
    pub(crate) fn new(options: &DecodeOptions) -> Result<Self> {
        let full = &options.full_schema;
        let (places, warner) = (places(full), UnplannedWarner::of(full));
        let required = Required::attached_to(full).filter(|required| required.rejects);
        let mut slots: Vec<Slot> = Vec::new();
        let mut known: HashMap<usize, usize> = HashMap::new();
        let mut slot = |name: &str| -> Result<usize> {
            let index = *places.get(name).ok_or_else(|| unknown_column(name, full))?;
            if let Some(at) = known.get(&index) {
                return Ok(*at);
            }
            known.insert(index, slots.len());
            let data_type = full.field(index).data_type().clone();
            let (kind, members) = (Kind::of(&data_type), MemberIndex::of(&data_type));
            slots.push(Slot {
                name: name.into(),
                index,
                data_type,
                kind,
                tests: ColumnFilter::default(),
                members,
                warner,
                rejects_unplanned: required.as_ref().is_some_and(|of| !of.except.members_of.contains(name)),
                is_direct: super::simd::level().is_some(),
            });
            Ok(slots.len() - 1)
        };
        let delivered: Vec<usize> = options.projection.iter().map(|p| slot(p)).collect::<Result<_>>()?;
        let tested: Vec<usize> =
            options.predicate.all.iter().map(|c| slot(c.column())).collect::<Result<_>>()?;
        for (condition, at) in options.predicate.all.iter().zip(tested) {
            let slot = &mut slots[at];
            slot.tests.add(condition, slot.kind)?;
        }
        let fields: Vec<_> = delivered.iter().map(|s| full.fields()[slots[*s].index].clone()).collect();
        let columns = delivered.iter().map(|s| (*s, Column::new(&slots[*s].data_type))).collect();
        let cells: usize = delivered.iter().map(|s| slots[*s].members.cells()).sum();
        let most_rows = BATCH_CELLS.div_ceil(cells.max(1));
        Ok(Self {
            schema: Arc::new(Schema::new(fields)),
            filtered: slots.iter().any(|s| !s.tests.is_empty()),
            slots,
            columns,
            batch_rows: options.batch_rows.clamp(1, most_rows),
            most_rows,
            max_record_bytes: options.max_record_bytes.clamp(1, MAX_INPUT / 2),
            at: Vec::new(),
            rejected: Vec::new(),
            rejected_bytes: 0,
            pruned: 0,
            unplanned: Unplanned::default(),
        })
    }

    /// Schema of the rows.
    pub(crate) fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    /// Truncates an input to what one call can address. Also returns `true` if it was not truncated.
    pub(crate) fn cut(input: &Bytes) -> (Bytes, bool) {
        match input.len() > MAX_INPUT {
            true => (input.slice(..MAX_INPUT), false),
            false => (input.clone(), true),
        }
    }

    /// Sets the rows per batch.
    pub(crate) fn set_batch_rows(&mut self, rows: usize) {
        self.batch_rows = rows.clamp(1, self.most_rows);
    }

    /// Prepares for a `decode` call.
    pub(crate) fn begin(&mut self, input: &Bytes) {
        let rows = self.batch_rows.min(RESERVED_CELLS / self.columns.len().max(1));
        for (_, column) in &mut self.columns {
            column.reserve(rows);
            column.share(input);
        }
        self.at.reserve(self.batch_rows);
    }

    /// Whether the call has collected enough to return.
    #[inline(always)]
    pub(crate) fn full(&self) -> bool {
        self.at.len() >= self.batch_rows || self.rejected_bytes >= REJECTED_BYTES
    }

    /// Counts a row that the predicate dropped.
    #[inline(always)]
    pub(crate) fn prune(&mut self) {
        self.pruned += 1;
    }

    /// Appends a row with one cell per slot. `resolve` handles cells that are neither plain nor null.
    ///
    /// # Errors
    /// The error of the first failing column in output order. The row is then not added to any column.
    #[inline(always)]
    pub(crate) fn push(
        &mut self,
        cells: &[Cell],
        input: &[u8],
        at: u64,
        mut resolve: impl FnMut(&Slot, Cell, &mut Column) -> Result<(), RowError>,
    ) -> Result<(), RowError> {
        for done in 0..self.columns.len() {
            let (slot, column) = &mut self.columns[done];
            let cell = &cells[*slot];
            let plain = !matches!(cell, Cell::Text(Span { ascii: false, .. }));
            if plain && column.push(cell, input) {
                continue;
            }
            let failed = resolve(&self.slots[*slot], *cell, column);
            if let Err(error) = failed {
                let rows = self.at.len();
                self.columns.iter_mut().for_each(|(_, c)| c.truncate(rows));
                return Err(error);
            }
        }
        self.at.push(at);
        Ok(())
    }

    /// How many more rows the batch takes.
    pub(crate) fn room(&self) -> usize {
        self.batch_rows.saturating_sub(self.at.len())
    }

    /// The delivered columns with their slots, to append rows column by column.
    pub(crate) fn columns(&mut self) -> impl Iterator<Item = (usize, &Slot, &mut Column)> {
        self.columns.iter_mut().map(|(slot, column)| (*slot, &self.slots[*slot], column))
    }

    /// Keeps one of the rows appended through [`Records::columns`] for each position, and drops the rest.
    pub(crate) fn end_rows(&mut self, positions: impl Iterator<Item = u64>, pruned: usize) {
        self.at.extend(positions);
        self.columns.iter_mut().for_each(|(_, column)| column.truncate(self.at.len()));
        self.pruned += pruned as u64;
    }

    /// Keeps a record that could not become a row.
    pub(crate) fn reject(&mut self, offset: u64, error: RowError, bytes: &[u8]) {
        // An empty record costs something too.
        self.rejected_bytes += bytes.len() + 64;
        self.rejected.push(RejectedRecord { offset, error, bytes: bytes.to_vec() });
    }

    /// Keeps the first bytes of a record that is too long.
    pub(crate) fn reject_overlong(&mut self, offset: u64, bytes: &[u8]) {
        let message = format!("the record is longer than {} bytes (`maxRecordBytes`)", self.max_record_bytes);
        // Keep only what is available however the input is cut.
        let kept = &bytes[..bytes.len().min(OVERLONG_KEPT).min(self.max_record_bytes)];
        self.reject(offset, RowError::new(codes::RECORD_TOO_LONG, message), kept);
    }

    /// Everything gathered since [`Records::begin`].
    pub(crate) fn finish(&mut self, consumed: usize, overlong: bool) -> Result<Decoded> {
        for (slot, column) in &mut self.columns {
            let (slot, values) = (&self.slots[*slot], std::mem::take(&mut column.unplanned));
            if !values.is_empty() {
                self.unplanned.add_members(&slot.name, unplanned_members(slot, &values));
            }
        }
        let columns: Result<Vec<_>> = self.columns.iter_mut().map(|(_, c)| c.finish()).collect();
        let rows = record_batch(self.schema.clone(), columns?, self.at.len()).map_err(|error| {
            Error::runtime(codes::DECODE_BATCH, "the decoded columns do not form a batch").because(error)
        })?;
        self.rejected_bytes = 0;
        Ok(Decoded {
            rows,
            at: std::mem::take(&mut self.at).into(),
            rejected: std::mem::take(&mut self.rejected),
            pruned: std::mem::take(&mut self.pruned),
            unplanned: std::mem::take(&mut self.unplanned),
            consumed,
            overlong,
        })
    }
}

/// Checks that a column's text is UTF-8.
///
/// # Errors
/// `invalid-utf8`, with the byte offset in the value.
pub(crate) fn check_utf8(slot: &Slot, text: &[u8]) -> Result<(), RowError> {
    match simdutf8::compat::from_utf8(text) {
        Ok(_) => Ok(()),
        Err(error) => {
            let at = error.valid_up_to() + 1;
            let message = format!("column `{}` is not UTF-8 at byte {at} of its value", slot.name);
            Err(RowError::new(codes::INVALID_UTF8, message).column(&slot.name))
        }
    }
}
