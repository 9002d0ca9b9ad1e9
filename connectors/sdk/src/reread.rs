//! Decodes rejected text records again for a replay.

use bytes::Bytes;
use conveyor_formats::{DecodeOptions, TextDecoder};
use conveyor_model::Result;
use conveyor_model::source::{Reread, Rereader, SourceContext};

/// Maximum size of a replayed record, in bytes.
const MAX_RECORD: usize = 1 << 30;

/// Options for decoding a source's records one at a time.
pub fn options(context: &SourceContext) -> DecodeOptions {
    DecodeOptions {
        full_schema: context.full_schema.clone(),
        projection: context.projection.clone(),
        predicate: context.predicate.clone(),
        batch_rows: context.batch_rows.max(1),
        max_record_bytes: MAX_RECORD,
    }
}

/// Reads single records.
pub struct Records(pub Box<dyn TextDecoder>);

impl Rereader for Records {
    fn reread(&mut self, record: &Bytes) -> Result<Reread> {
        let line = [record, &b"\n"[..]].concat();
        // Not at the start of a file: no header is expected there.
        let decoded = self.0.decode(&Bytes::from(line), 1, true)?;
        let rejected = decoded.rejected.into_iter().map(|one| (one.error, one.bytes.into())).collect();
        Ok(Reread { rows: decoded.rows, rejected })
    }
}
