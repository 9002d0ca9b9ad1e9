//! Arguments of `verify` and `cutover`.

use clap::Args as ClapArgs;

use super::{Files, Format};

#[derive(Debug, ClapArgs)]
pub(crate) struct VerifyArgs {
    #[command(flatten)]
    pub(crate) files: Files,
    /// Only this table of the source, as `schema.table` or `table`. May be repeated.
    #[arg(long, value_name = "NAME")]
    pub(crate) table: Vec<String>,
    /// Makes the pipeline copy this table again, instead of comparing. May be repeated.
    #[arg(long, value_name = "TABLE", conflicts_with = "table")]
    pub(crate) recopy: Vec<String>,
    /// Maximum number of differing keys to print for each table.
    #[arg(long, value_name = "N", default_value_t = 20)]
    pub(crate) max_keys: usize,
    /// Accepts a copy whose types and keys differ from the source's.
    #[arg(long)]
    pub(crate) ignore_definitions: bool,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    pub(crate) output: Format,
}

#[derive(Debug, ClapArgs)]
pub(crate) struct CutoverArgs {
    #[command(flatten)]
    pub(crate) files: Files,
    /// Accepts a copy whose types, defaults, constraints or large objects differ from the source's. The rows must still be equal.
    #[arg(long)]
    pub(crate) ignore_definitions: bool,
    /// Does not compare the copy with its source.
    #[arg(long)]
    pub(crate) no_verify: bool,
}
