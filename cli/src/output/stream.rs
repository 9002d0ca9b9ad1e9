//! Streams rows to standard output, so that a result of any size needs memory for only a few batches.

use std::io::Write;

use arrow::array::RecordBatch;
use conveyor_model::credit::cost;
use conveyor_model::{Error, Result};

use super::readable::readable;
use super::{line, raw, rows};
use crate::args::Format;
use crate::codes;

/// Rows that are turned into text at a time.
const AT_ONCE: usize = 1024;
/// Bytes of rows per text table.
const TABLE: u64 = 8 << 20;
/// Overhead per row of a text table.
const ROW: u64 = 400;

/// A writer for rows in one of the output formats.
pub(crate) struct Rows {
    format: Format,
    /// Whether anything has been written.
    begun: bool,
    /// Rows of the next table.
    held: Vec<RecordBatch>,
    bytes: u64,
}

impl Rows {
    /// Creates it without writing anything.
    pub(crate) fn new(format: Format) -> Self {
        Self { format, begun: false, held: Vec::new(), bytes: 0 }
    }

    /// Writes rows. Text output is buffered until it fills a table.
    ///
    /// # Errors
    /// If a column cannot be shown or standard output cannot be written.
    pub(crate) fn write(&mut self, batch: &RecordBatch) -> Result<()> {
        for from in (0..batch.num_rows()).step_by(AT_ONCE) {
            let part = batch.slice(from, AT_ONCE.min(batch.num_rows() - from));
            match self.format {
                Format::Text => {
                    self.bytes += cost(&part) + ROW * part.num_rows() as u64;
                    self.held.push(part);
                    if self.bytes >= TABLE {
                        self.table()?;
                    }
                }
                format => self.documents(&part, format)?,
            }
        }
        Ok(())
    }

    /// Writes what is left; `empty` supplies the columns for a result without rows.
    pub(crate) fn finish(mut self, empty: RecordBatch) -> Result<()> {
        match (self.format, self.begun) {
            (Format::Text, begun) => {
                if !begun && self.held.is_empty() {
                    self.held.push(empty);
                }
                if self.held.is_empty() { Ok(()) } else { self.table() }
            }
            (Format::Json, true) => line("]"),
            (Format::Json, false) => line("[]"),
            _ => Ok(()),
        }
    }

    fn table(&mut self) -> Result<()> {
        self.begun = true;
        self.bytes = 0;
        rows(&std::mem::take(&mut self.held), Format::Text)
    }

    fn documents(&mut self, part: &RecordBatch, format: Format) -> Result<()> {
        let mut lines = Vec::new();
        let mut writer = arrow::json::LineDelimitedWriter::new(&mut lines);
        writer
            .write(&readable(part))
            .and_then(|()| writer.finish())
            .map_err(|e| Error::runtime(codes::SHOW_ROWS, "the rows cannot be shown").because(e))?;
        if format == Format::Json {
            // Line breaks within an object are escaped.
            let between = if self.begun { b',' } else { b'[' };
            let lines = lines.strip_suffix(b"\n").unwrap_or(&lines);
            let list: Vec<u8> = lines.iter().map(|b| if *b == b'\n' { b',' } else { *b }).collect();
            self.begun = true;
            return raw(|out| out.write_all(&[between]).and_then(|()| out.write_all(&list)));
        }
        self.begun = true;
        raw(|out| out.write_all(&lines))
    }
}
