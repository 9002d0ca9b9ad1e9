//! Options of `test`.

use std::path::PathBuf;

use clap::Args as ClapArgs;

use super::Format;

/// `test`.
#[derive(Debug, ClapArgs)]
pub(crate) struct TestArgs {
    /// Files or folders with the Tests and their pipelines, or `-` for standard input.
    #[arg(value_name = "MANIFEST", required_unless_present = "file")]
    pub named: Vec<PathBuf>,
    /// The same as MANIFEST. May be repeated.
    #[arg(short, long, value_name = "FILE|DIR|-")]
    pub file: Vec<PathBuf>,
    /// Only the Tests of the pipeline with this name.
    #[arg(long, value_name = "NAME")]
    pub pipeline: Option<String>,
    /// Only the Tests in this namespace.
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,
    /// Values of parameters.
    #[command(flatten)]
    pub values: super::Values,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    pub output: Format,
}
