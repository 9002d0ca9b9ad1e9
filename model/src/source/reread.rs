//! Parses rejected records again, for dead-letter replay.

use arrow_array::RecordBatch;
use bytes::Bytes;

use super::SourceContext;
use crate::dead_letter::RowError;
use crate::{Error, Result, codes};

/// The result of re-parsing a rejected record.
#[derive(Debug)]
pub struct Reread {
    /// Its rows, with the projected columns.
    pub rows: RecordBatch,
    /// Records that are still rejected, each with its bytes.
    pub rejected: Vec<(RowError, Bytes)>,
}

/// Re-parses records that a source rejected, for dead-letter replay.
pub trait Rereader: Send {
    /// Parses one record, given as in [`crate::dead_letter::Rejected::bytes`].
    ///
    /// # Errors
    /// Only failures unrelated to the record. A record that still does not parse goes into
    /// [`Reread::rejected`].
    fn reread(&mut self, record: &Bytes) -> Result<Reread>;
}

pub(crate) fn no_rereader(name: &str, context: &SourceContext) -> Error {
    let why = format!("the connector `{name}` cannot replay rejected records");
    Error::bad_input(codes::NO_REREADER, why)
        .at(&context.name)
        .help("correct them at their origin, so that they are read again")
}
