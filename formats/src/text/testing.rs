//! Drives decoders and encoders as a source and a sink do, for tests.

use std::cell::Cell;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use arrow::datatypes::{Field, Schema, SchemaRef};
use bytes::Bytes;
use conveyor_model::predicate::Predicate;
use fearless_simd::Level;

use crate::{DecodeOptions, RejectedRecord, TextFormat};

thread_local! {
    /// See [`level`](super::simd::level).
    pub(super) static LEVEL: Cell<Option<Level>> = Cell::new(Some(Level::new()));
}

/// Checks that the fast paths give the scalar paths' result, with each instruction set that this processor has.
pub(crate) fn same_on_all_paths<T: PartialEq + std::fmt::Debug>(run: impl Fn() -> T) {
    let levels = [
        Some(Level::baseline()),
        #[cfg(target_arch = "x86_64")]
        Level::new().as_sse4_2().map(Level::Sse4_2),
        #[cfg(target_arch = "x86_64")]
        Level::new().as_avx2().map(Level::Avx2),
        Some(Level::new()),
    ];
    LEVEL.set(None);
    let scalar = run();
    for level in levels.into_iter().flatten() {
        LEVEL.set(Some(level));
        assert_eq!(run(), scalar, "{level:?}");
    }
}

/// A decoder's complete output for an input.
#[derive(Debug, PartialEq)]
pub(crate) struct Everything {
    pub(crate) rows: RecordBatch,
    pub(crate) at: Vec<u64>,
    pub(crate) rejected: Vec<RejectedRecord>,
    pub(crate) pruned: u64,
    pub(crate) unplanned: u64,
}

impl Everything {
    /// Code, column and offset of each rejected record.
    pub(crate) fn codes(&self) -> Vec<(&str, &str, u64)> {
        self.rejected
            .iter()
            .map(|r| (r.error.code.as_ref(), r.error.column.as_deref().unwrap_or(""), r.offset))
            .collect()
    }

    /// The rows as NDJSON.
    pub(crate) fn json(&self) -> String {
        encode(&TextFormat::Ndjson, &self.rows)
    }
}

/// Options that project every column of a schema.
pub(crate) fn all(schema: &SchemaRef) -> DecodeOptions {
    DecodeOptions {
        full_schema: schema.clone(),
        projection: schema.fields().iter().map(|f| f.name().clone()).collect(),
        predicate: Predicate::default(),
        batch_rows: 1000,
        max_record_bytes: 1 << 20,
    }
}

/// A schema of nullable columns.
pub(crate) fn schema(fields: &[(&str, arrow::datatypes::DataType)]) -> SchemaRef {
    let fields: Vec<_> = fields.iter().map(|(name, of)| Field::new(*name, of.clone(), true)).collect();
    std::sync::Arc::new(Schema::new(fields))
}

/// Decodes all of `input`, fed in pieces that cycle through the given sizes.
pub(crate) fn decode(
    format: &TextFormat,
    options: DecodeOptions,
    input: &[u8],
    pieces: &[usize],
) -> Everything {
    let mut decoder = format.decoder(options.clone()).expect("the options are right");
    let mut sizes = pieces.iter().copied().filter(|n| *n > 0).cycle();
    let (mut batches, mut found) = (Vec::new(), (Vec::new(), Vec::new(), 0, 0));
    let (mut start, mut end, mut skipping) = (0, 0, false);
    loop {
        let last = end == input.len();
        if skipping {
            match decoder.skip(&input[start..end]) {
                Some(n) => (start, skipping) = (start + n, false),
                None => start = end,
            }
        }
        if !skipping {
            let piece = Bytes::copy_from_slice(&input[start..end]);
            let step = decoder.decode(&piece, start as u64, last).expect("the file is right");
            assert!(step.consumed <= piece.len());
            assert!(step.consumed > 0 || piece.len() <= options.max_record_bytes || last);
            assert_eq!(step.rows.num_rows(), step.at.len());
            batches.push(step.rows);
            found.0.extend_from_slice(&step.at);
            found.1.extend(step.rejected);
            found.2 += step.pruned;
            found.3 += step.unplanned.columns;
            start += step.consumed;
            skipping = step.overlong;
            if step.consumed > 0 && !skipping {
                continue;
            }
        }
        if last {
            break;
        }
        end = input.len().min(end + sizes.next().unwrap_or(usize::MAX / 2));
    }
    let rows = concat_batches(&decoder.schema(), &batches).expect("batches of one schema");
    Everything { rows, at: found.0, rejected: found.1, pruned: found.2, unplanned: found.3 }
}

/// Encodes rows to a file, expecting none to be rejected.
pub(crate) fn encode(format: &TextFormat, rows: &RecordBatch) -> String {
    let mut encoder = format.encoder(&rows.schema()).expect("the schema is right");
    let mut out = Vec::new();
    assert_eq!(encoder.encode(rows, &mut out).expect("rows"), vec![]);
    encoder.finish(&mut out).expect("the end");
    String::from_utf8(out).expect("UTF-8")
}
