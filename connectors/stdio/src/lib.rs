//! Standard input as a source and standard output as a sink.

mod codes;
mod input;
mod output;

use conveyor_connector_sdk::settings::Settings;
use conveyor_formats::{CsvOptions, TextFormat};
use conveyor_model::connector::Registry;
use conveyor_model::{Error, Result};

pub use input::Stdin;
pub use output::Stdout;

/// Adds this connector to a registry.
pub fn register(registry: &mut Registry) {
    registry.add_source(Stdin::default());
    registry.add_sink(Stdout::default());
}

#[derive(Clone, Copy, Settings)]
enum Format {
    Ndjson,
    Csv,
    Lines,
}

/// Settings of both connectors.
#[derive(Settings)]
struct Text {
    /// Format of the text.
    #[setting(default = "ndjson")]
    format: Format,
    /// CSV: whether the first line has the column names.
    #[setting(default = true)]
    header: bool,
    /// CSV: the character between fields.
    #[setting(default = ",")]
    delimiter: String,
}

impl Text {
    /// The format. For CSV, `csv` has the options that are not set here.
    fn format(&self, csv: CsvOptions) -> Result<TextFormat> {
        let delimiter = match (self.format, self.delimiter.as_bytes()) {
            (Format::Ndjson, _) => return Ok(TextFormat::Ndjson),
            (Format::Lines, _) => return Ok(TextFormat::Lines),
            (Format::Csv, b"\\t") => b'\t',
            (Format::Csv, [byte]) if byte.is_ascii() => *byte,
            _ => {
                return Err(Error::bad_input(
                    codes::SETTINGS_INVALID,
                    "`delimiter` must be one ASCII character",
                ));
            }
        };
        Ok(TextFormat::Csv(CsvOptions { header: self.header, delimiter, ..csv }))
    }
}

#[cfg(test)]
mod tests;
