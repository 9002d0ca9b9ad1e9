//! Options of `new`.

use clap::ValueEnum;

use super::Format;

/// Options of `new`.
#[derive(Debug, clap::Args)]
pub(crate) struct NewArgs {
    /// Name of the folder and of the pipeline, or `service` for a pipeline with a function of your own.
    pub name: String,
    /// After `service`: name of the folder and of the pipeline; `service` by default.
    #[arg(value_name = "PROJECT")]
    pub project: Option<String>,
    /// After `service`: the function's language; Python by default.
    #[arg(long, value_enum)]
    pub language: Option<Language>,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    pub output: Format,
}

/// A language that has an SDK for services.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Language {
    /// Needs Python 3.14 with pyarrow.
    Python,
    /// Needs Go 1.27.
    Go,
}
