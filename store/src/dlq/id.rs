//! The identity of a dead letter.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, Int64Array, RecordBatch, StringViewArray};
use arrow::datatypes::Int64Type;
use arrow_schema::{DataType, Field, Schema, SchemaRef};
use conveyor_model::{Error, Result};
use sha2::{Digest as _, Sha256};

use super::schema::{OPERATOR_ID, POSITION, ROW_INDEX, SOURCE, SPLIT};
use crate::codes;

/// Identity of a dead letter: the step that failed and the row's own identity.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LetterId {
    /// Stable id of the step.
    pub operator_id: String,
    /// Source.
    pub source: String,
    /// Split.
    pub split: String,
    /// Position of the record.
    pub position: i64,
    /// Number of the row within its record.
    pub row_index: i64,
}

/// A 16-byte hash of a dead letter's identity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct LetterKey(pub(super) u128);

/// The identity columns of a batch of dead letters.
struct Columns<'a> {
    texts: [&'a StringViewArray; 3],
    numbers: [&'a Int64Array; 2],
}

impl<'a> Columns<'a> {
    fn of(letters: &'a RecordBatch) -> Result<Self> {
        let missing = |name: &str| {
            Error::bad_input(
                codes::DEAD_LETTER_COLUMN,
                format!("dead letters need the column `{name}` to be identified"),
            )
            .help("select it, or all columns")
        };
        let text = |name: &'static str| {
            letters.column_by_name(name).and_then(|c| c.as_string_view_opt()).ok_or_else(|| missing(name))
        };
        let number = |name: &'static str| {
            letters
                .column_by_name(name)
                .and_then(|c| c.as_primitive_opt::<Int64Type>())
                .ok_or_else(|| missing(name))
        };
        Ok(Self {
            texts: [text(OPERATOR_ID)?, text(SOURCE)?, text(SPLIT)?],
            numbers: [number(POSITION)?, number(ROW_INDEX)?],
        })
    }
}

impl LetterId {
    /// The identities of the rows of a batch with the columns `operator_id`, `source`, `split`, `position`, `row_index`.
    ///
    /// # Errors
    /// `BadInput` if one is missing or of another type.
    pub fn of(letters: &RecordBatch) -> Result<Vec<Self>> {
        let Columns { texts, numbers } = Columns::of(letters)?;
        let id = |row| Self {
            operator_id: texts[0].value(row).to_owned(),
            source: texts[1].value(row).to_owned(),
            split: texts[2].value(row).to_owned(),
            position: numbers[0].value(row),
            row_index: numbers[1].value(row),
        };
        Ok((0..letters.num_rows()).map(id).collect())
    }

    /// The 16-byte key.
    pub fn key(&self) -> LetterKey {
        let texts = [self.operator_id.as_str(), self.source.as_str(), self.split.as_str()];
        LetterKey::new(texts, [self.position, self.row_index])
    }

    /// Encodes identities as the rows of a replay record.
    ///
    /// # Errors
    /// Never for identities that were read from a file.
    pub fn rows(letters: &[Self]) -> Result<RecordBatch> {
        let text = |of: fn(&Self) -> &str| -> ArrayRef {
            Arc::new(StringViewArray::from_iter_values(letters.iter().map(of)))
        };
        let number = |of: fn(&Self) -> i64| -> ArrayRef {
            Arc::new(Int64Array::from_iter_values(letters.iter().map(of)))
        };
        let columns = vec![
            text(|l| &l.operator_id),
            text(|l| &l.source),
            text(|l| &l.split),
            number(|l| l.position),
            number(|l| l.row_index),
        ];
        RecordBatch::try_new(schema(), columns).map_err(unfit)
    }
}

impl LetterKey {
    /// The keys of a batch's rows; see [`LetterId::of`].
    ///
    /// # Errors
    /// `BadInput` if a column is missing or of another type.
    pub fn of(letters: &RecordBatch) -> Result<Vec<Self>> {
        let Columns { texts, numbers } = Columns::of(letters)?;
        let key = |row| Self::new(texts.map(|t| t.value(row)), numbers.map(|n| n.value(row)));
        Ok((0..letters.num_rows()).map(key).collect())
    }

    /// The keys of the records that the rows were read from, which stay the same in all steps.
    pub(super) fn of_records(letters: &RecordBatch) -> Result<Vec<Self>> {
        let Columns { texts: [_, source, split], numbers: [position, _] } = Columns::of(letters)?;
        let key = |row| Self::new(["", source.value(row), split.value(row)], [position.value(row), 0]);
        Ok((0..letters.num_rows()).map(key).collect())
    }

    fn new(texts: [&str; 3], numbers: [i64; 2]) -> Self {
        let mut hash = Sha256::new();
        for text in texts {
            hash.update((text.len() as u64).to_le_bytes());
            hash.update(text);
        }
        numbers.iter().for_each(|n| hash.update(n.to_le_bytes()));
        let hash = hash.finalize();
        Self(hash.iter().take(16).fold(0, |key, byte| key << 8 | u128::from(*byte)))
    }
}

/// The schema of a replay record.
pub(super) fn schema() -> SchemaRef {
    let text = |name| Field::new(name, DataType::Utf8View, false);
    let int = |name| Field::new(name, DataType::Int64, false);
    Arc::new(Schema::new(vec![text(OPERATOR_ID), text(SOURCE), text(SPLIT), int(POSITION), int(ROW_INDEX)]))
}

/// Projects dead letters to the columns of a replay record.
pub(super) fn identity_columns(letters: &RecordBatch) -> Result<RecordBatch> {
    Columns::of(letters)?;
    let schema = schema();
    let columns = schema.fields().iter().map(|field| letters[field.name().as_str()].clone()).collect();
    RecordBatch::try_new(schema, columns).map_err(unfit)
}

fn unfit(error: arrow_schema::ArrowError) -> Error {
    Error::runtime(codes::DEAD_LETTER_TYPE, "a record of a replay does not fit its schema").because(error)
}
