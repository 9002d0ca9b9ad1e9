//! Rows and documents on standard output.

mod stream;

use std::io::{IsTerminal, Write};

use arrow::array::RecordBatch;
use conveyor_model::{Error, Result};

pub(crate) use conveyor_control::letters::readable;

pub(crate) use self::stream::Rows;
use crate::args::Format;
use crate::{codes, events};

/// Writes a message line to standard error, ignoring a closed pipe.
pub(crate) fn talk(text: impl std::fmt::Display) {
    if events::is_on() {
        return events::emit("message", serde_json::json!({"text": text.to_string().trim_end()}));
    }
    // One write, so that the lines of several threads stay whole.
    drop(std::io::stderr().write_all(format!("{text}\n").as_bytes()));
}

/// Writes help or a usage error, in colour if supported and enabled. A closed pipe is not an error.
pub(crate) fn help(text: &clap::builder::StyledStr, is_error: bool, line: &[std::ffi::OsString]) {
    let terminal = if is_error { std::io::stderr().is_terminal() } else { std::io::stdout().is_terminal() };
    let unwanted = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty())
        || line.iter().any(|word| word == "--no-color");
    let text = if terminal && !unwanted { text.ansi().to_string() } else { text.to_string() };
    let text = crate::args::help::fitted(&text);
    let written = if is_error {
        std::io::stderr().write_all(text.as_bytes())
    } else {
        std::io::stdout().write_all(text.as_bytes())
    };
    drop(written);
}

/// Writes a line to standard output. A closed pipe (`| head`) ends the program quietly.
///
/// # Errors
/// For any other failure to write.
pub(crate) fn line(text: &str) -> Result<()> {
    raw(|out| writeln!(out, "{text}"))
}

pub(crate) fn raw(write: impl FnOnce(&mut std::io::StdoutLock<'_>) -> std::io::Result<()>) -> Result<()> {
    let mut out = std::io::stdout().lock();
    match write(&mut out).and_then(|()| out.flush()) {
        Err(e) if e.kind() == std::io::ErrorKind::BrokenPipe => std::process::exit(0),
        Err(e) => Err(Error::runtime(codes::STDOUT, "standard output cannot be written").because(e)),
        Ok(()) => Ok(()),
    }
}

/// Writes a JSON document, indented.
///
/// # Errors
/// If standard output cannot be written.
pub(crate) fn json(value: &serde_json::Value) -> Result<()> {
    line(&format!("{value:#}"))
}

/// Writes documents as one JSON array, or as one object per line.
///
/// # Errors
/// If standard output cannot be written.
pub(crate) fn documents(all: Vec<serde_json::Value>, format: Format) -> Result<()> {
    if format == Format::Ndjson {
        return all.iter().try_for_each(|one| line(&one.to_string()));
    }
    json(&serde_json::Value::Array(all))
}

/// Writes a borderless, human-readable table.
///
/// # Errors
/// If standard output cannot be written.
pub(crate) fn table<const N: usize>(
    header: &[&'static str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> Result<()> {
    Listing::new(*header).show(rows)
}

/// A table printed incrementally: the header once, and later rows aligned with the first ones.
#[derive(Debug)]
pub(crate) struct Listing<const N: usize> {
    header: [&'static str; N],
    /// Column widths so far; empty before the first rows.
    widths: Vec<u16>,
}

impl<const N: usize> Listing<N> {
    /// Creates it without writing anything.
    pub(crate) fn new(header: [&'static str; N]) -> Self {
        Self { header, widths: Vec::new() }
    }

    /// Writes more rows.
    ///
    /// # Errors
    /// If standard output cannot be written.
    pub(crate) fn show(&mut self, rows: impl IntoIterator<Item = [String; N]>) -> Result<()> {
        use comfy_table::{ColumnConstraint, ContentArrangement, Table, Width, presets};
        let mut table = Table::new();
        // In a terminal the longest column is wrapped; in a pipe each row stays one line.
        table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Dynamic);
        if self.widths.is_empty() {
            table.set_header(self.header);
        }
        for row in rows {
            table.add_row(row);
        }
        for (column, width) in table.column_iter_mut().take(N - 1).zip(&self.widths) {
            column.set_constraint(ColumnConstraint::LowerBoundary(Width::Fixed(*width)));
        }
        let shown = table.trim_fmt();
        // Including the padding on both sides of a cell.
        let widths = table.column_max_content_widths().into_iter().map(|width| width.saturating_add(2));
        let before = self.widths.iter().copied().chain(std::iter::repeat(0));
        self.widths = widths.zip(before).map(|(now, before)| now.max(before)).collect();
        line(&shown)
    }
}

/// A table cell: the value, or `-` if there is none.
pub(crate) fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// A span of time in its largest unit that fits: `0.4 s`, `12 s`, `3 min`, `5 h`, `2 d`.
pub(crate) fn span(seconds: f64) -> String {
    match seconds {
        s if s < 9.95 => format!("{s:.1} s"),
        s if s < 120.0 => format!("{s:.0} s"),
        s if s < 7200.0 => format!("{:.0} min", s / 60.0),
        s if s < 172_800.0 => format!("{:.0} h", s / 3600.0),
        s => format!("{:.0} d", s / 86_400.0),
    }
}

/// Writes rows as a table, as one JSON array, or as one object per line.
///
/// # Errors
/// If a column cannot be shown or standard output cannot be written.
pub(crate) fn rows(batches: &[RecordBatch], format: Format) -> Result<()> {
    let failed =
        |e: arrow::error::ArrowError| Error::runtime(codes::SHOW_ROWS, "the rows cannot be shown").because(e);
    let batches: &[RecordBatch] = &batches.iter().map(readable::readable).collect::<Vec<_>>();
    if format == Format::Text {
        let options = arrow::util::display::FormatOptions::new().with_null("").with_display_error(true);
        let table =
            arrow::util::pretty::pretty_format_batches_with_options(batches, &options).map_err(failed)?;
        return line(&table.to_string());
    }
    let all: Vec<&RecordBatch> = batches.iter().collect();
    let mut bytes = Vec::new();
    if format == Format::Json {
        let mut writer = arrow::json::ArrayWriter::new(&mut bytes);
        writer.write_batches(&all).and_then(|()| writer.finish()).map_err(failed)?;
    } else {
        let mut writer = arrow::json::LineDelimitedWriter::new(&mut bytes);
        writer.write_batches(&all).and_then(|()| writer.finish()).map_err(failed)?;
    }
    if bytes.is_empty() { Ok(()) } else { line(String::from_utf8_lossy(&bytes).trim_end()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_have_a_unit_that_fits() {
        let shown = [0.04, 9.94, 9.96, 119.4, 121.0, 7200.0, 400_000.0].map(span);
        assert_eq!(shown, ["0.0 s", "9.9 s", "10 s", "119 s", "2 min", "2 h", "5 d"]);
    }
}
