//! The stored form of the rows in an inbox: an Arrow stream whose last four columns are their identities.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, RecordBatch, StringDictionaryBuilder, UInt32Array, UInt64Array};
use arrow::datatypes::{Field, Int32Type, Schema, UInt32Type, UInt64Type};
use arrow::error::ArrowError;
use bytes::Bytes;
use conveyor_model::origin::RowIds;
use conveyor_model::{Batch, Epoch, Error, Origin, Result};

use crate::compact::compact;
use crate::operators::labels::replayed;
use crate::{codes, staging};

/// The metadata key of [`InboxRows::open_at`].
const OPEN_AT: &str = "conveyor.open-at";
const IDENTITY: [&str; 4] = ["#source", "#split", "#position", "#row"];

/// Replayed rows on their way into a step's state.
pub struct InboxRows {
    /// The rows, with the columns of the step's input.
    pub batch: Batch,
    /// If the end of a job closes the state: an epoch at which it had not. A run that starts from a later one cannot tell, and rejects the rows.
    pub open_at: Option<Epoch>,
}

impl InboxRows {
    /// Their stored form.
    pub fn encode(&self) -> Result<Bytes> {
        let (rows, origin) = (compact(self.batch.rows().clone()), self.batch.origin());
        let [mut sources, mut splits] = [(); 2].map(|()| StringDictionaryBuilder::<Int32Type>::new());
        let (mut positions, mut numbers) = (Vec::new(), Vec::new());
        for segment in origin.segments() {
            let part = Origin::new(segment.source.clone(), segment.split.clone(), segment.rows.clone());
            for row in (0..part.len()).map(|row| part.get(row)) {
                sources.append_value(&row.source);
                splits.append_value(&row.split);
                positions.push(row.position);
                numbers.push(row.sub);
            }
        }
        let identity: [ArrayRef; 4] = [
            Arc::new(sources.finish()),
            Arc::new(splits.finish()),
            Arc::new(UInt64Array::from(positions)),
            Arc::new(UInt32Array::from(numbers)),
        ];
        let mut fields = rows.schema().fields().to_vec();
        fields.extend(
            IDENTITY
                .iter()
                .zip(&identity)
                .map(|(name, column)| Arc::new(Field::new(*name, column.data_type().clone(), false))),
        );
        let metadata = self.open_at.iter().map(|epoch| (OPEN_AT.to_owned(), epoch.0.to_string())).collect();
        let all = RecordBatch::try_new(
            Arc::new(Schema::new_with_metadata(fields, metadata)),
            [rows.columns(), &identity].concat(),
        );
        all.and_then(|all| staging::written(&[all]))
            .map(Bytes::from)
            .map_err(|e| Error::runtime(codes::STAGED_ROWS, "replayed rows cannot be stored").because(e))
    }

    /// Reads an object whose checksum was verified. Its rows are labelled with the number of their record.
    pub(crate) fn decode(bytes: Bytes, record: u64) -> Result<Self> {
        let damaged = |e| Error::corrupt(codes::STAGED_ROWS, "replayed rows cannot be read").because(e);
        let all = staging::read(bytes.into())
            .and_then(|mut all| all.pop().ok_or_else(|| ArrowError::IpcError("no rows".to_owned())))
            .map_err(damaged)?;
        let own = all.num_columns() - IDENTITY.len();
        let texts = [0, 1].map(|at| all.column(own + at).as_dictionary::<Int32Type>());
        let (positions, numbers) = (
            all.column(own + 2).as_primitive::<UInt64Type>(),
            all.column(own + 3).as_primitive::<UInt32Type>(),
        );
        let names = |row: &usize| {
            texts.map(|text| text.values().as_string::<i32>().value(text.keys().value(*row) as usize))
        };
        let segment = |rows: &[usize]| {
            let ([source, split], first, count) = (names(&rows[0]), rows[0], rows.len());
            let ids = RowIds::Listed {
                at: positions.values().slice(first, count),
                sub: Some(numbers.values().slice(first, count)),
            };
            Origin::new(source.into(), replayed(split, record).into(), ids)
        };
        let segments: Vec<Origin> =
            Vec::from_iter(0..all.num_rows()).chunk_by(|a, b| names(a) == names(b)).map(segment).collect();
        let open_at = all.schema().metadata().get(OPEN_AT).and_then(|epoch| epoch.parse().ok()).map(Epoch);
        let rows = all.project(&Vec::from_iter(0..own)).map_err(damaged)?;
        Ok(Self { batch: Batch::new(rows, Origin::concat(&segments)), open_at })
    }
}
