//! Arguments of `dlq`.

use std::path::PathBuf;

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser as _};
use clap::{Arg, ArgMatches, Args as ClapArgs, Command, FromArgMatches, Subcommand, ValueEnum as _};
pub(crate) use conveyor_control::letters::Lives;

use super::{ClusterArgs, DataDir, Files, Format};

/// `dlq …`.
#[derive(Debug, Subcommand)]
pub(crate) enum DlqCommand {
    /// Counts dead letters by pipeline, step and code.
    Ls(DlqArgs),
    /// Shows the dead letters that have not been replayed, newest first.
    Show {
        /// Which.
        #[command(flatten)]
        dlq: DlqArgs,
        /// Only dead letters that match this SQL condition.
        #[arg(long = "where", value_name = "SQL")]
        filter: Option<String>,
        /// Includes dead letters that were replayed, and those from before the last reset.
        #[arg(long)]
        all: bool,
        /// Shows at most this many. Defaults to 20 as text, otherwise all.
        #[arg(long)]
        limit: Option<usize>,
    },
    /// Runs a SQL query over the table `dead_letters`.
    #[command(mut_arg("output", CsvOutput::add_to))]
    Query {
        /// The query.
        sql: String,
        #[command(flatten)]
        csv: CsvOutput,
        /// Which.
        #[command(flatten)]
        dlq: DlqArgs,
    },
    /// Sends dead letters through the steps of the current manifest, into the sinks that lack them.
    #[command(override_usage = "conveyorctl dlq replay <MANIFEST>... [OPTIONS]")]
    Replay {
        /// Manifests: the plan that the rows re-enter.
        #[command(flatten)]
        files: Files,
        /// Data directory. With a cluster, it holds the replay's own log.
        #[command(flatten)]
        data: DataDir,
        /// Which cluster, instead of a data directory.
        #[command(flatten)]
        cluster: ClusterArgs,
        /// Replays dead letters that another data directory or cluster wrote. Give the id of that life from `dlq ls` or a prefix
        /// of it, `none` for those without a life, or `all` for every life including the current one.
        #[arg(long, value_name = "ID")]
        life: Option<Lives>,
        /// Only dead letters that match this SQL condition.
        #[arg(long = "where", value_name = "SQL")]
        filter: Option<String>,
        /// Replays only the dead letters in this file, with your edits. Give a file from `dlq export`, or lines of `dlq show -o ndjson` in which `raw`
        /// or `row_json` was corrected.
        #[arg(long, value_name = "FILE")]
        from: Option<PathBuf>,
        /// Computes `aggregate` and `top` from the replayed rows alone. The output gets additional rows for
        /// the same keys and windows.
        #[arg(long)]
        apart: bool,
        /// Runs the steps and shows what would pass or fail, without writing anything.
        #[arg(long)]
        dry_run: bool,
    },
    /// Deletes dead letters permanently.
    Purge {
        /// Which.
        #[command(flatten)]
        dlq: DlqArgs,
        /// Deletes only dead letters that match this SQL condition. By default, all of the pipeline's are deleted.
        #[arg(long = "where", value_name = "SQL")]
        filter: Option<String>,
        /// Does not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Writes dead letters with the fields of their rows as CSV, NDJSON or Parquet.
    Export(ExportArgs),
    /// Lists the corrections of dead letters, and undoes those that a rebuild applies in each run.
    Corrections(CorrectionsArgs),
}

/// Which dead letters.
#[derive(Debug, Clone, ClapArgs)]
pub(crate) struct DlqArgs {
    /// The pipeline. Defaults to all in the data directory.
    #[arg(long, value_name = "NAME")]
    pub pipeline: Option<String>,
    /// Only pipelines in this namespace. With `--pipeline` it defaults to `default`.
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,
    /// Folder or object-store URL of the dead letters, instead of the one in the data directory's plan.
    #[arg(long, value_name = "URL")]
    pub path: Option<String>,
    /// Only dead letters of this life, which identifies a pipeline in one data directory or cluster. Give an id from `dlq ls` or a prefix of it, or `none` for those
    /// without a life.
    #[arg(long, value_name = "ID")]
    pub life: Option<Lives>,
    /// Data directory.
    #[command(flatten)]
    pub data: DataDir,
    /// Which cluster, instead of a data directory.
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    pub output: Format,
}

/// `-o csv`, which no other command has. It must be declared before [`DlqArgs`], because parsing those consumes the option.
#[derive(Debug)]
pub(crate) struct CsvOutput {
    pub(crate) is_chosen: bool,
}

impl CsvOutput {
    const FORMAT: &str = "csv";

    /// Lets `--output` accept `csv`. [`DlqArgs::output`] then has its default.
    fn add_to(output: Arg) -> Arg {
        let csv = PossibleValue::new(Self::FORMAT).help("CSV with a header");
        let formats = Format::value_variants().iter().filter_map(Format::to_possible_value).chain([csv]);
        let parser = PossibleValuesParser::new(formats)
            .map(|name| Format::from_str(&name, false).unwrap_or(Format::Text));
        output.value_parser(parser)
    }
}

impl FromArgMatches for CsvOutput {
    fn from_arg_matches(query: &ArgMatches) -> Result<Self, clap::Error> {
        let is_chosen =
            query.get_raw("output").is_some_and(|mut given| given.any(|name| name == Self::FORMAT));
        Ok(Self { is_chosen })
    }

    fn update_from_arg_matches(&mut self, query: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(query)?;
        Ok(())
    }
}

impl ClapArgs for CsvOutput {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}

#[derive(Default, ClapArgs)]
pub(crate) struct CorrectArgs {
    /// Corrects each row with SQL, as in "amount = replace(amount, ',', '.')". `raw` is the text of a record that did not parse. May be repeated.
    #[arg(long, value_name = "FIELD = SQL")]
    pub(crate) correct: Vec<String>,
}

#[derive(Debug, ClapArgs)]
pub(crate) struct CorrectionsArgs {
    /// Discards this correction or purge of a rebuild, so that later runs no longer apply it. Give an id from the list.
    #[arg(long, value_name = "ID")]
    pub(crate) undo: Option<String>,
    #[command(flatten)]
    pub(crate) dlq: DlqArgs,
}

#[derive(Debug, ClapArgs)]
#[command(mut_arg("output", |arg| arg.hide(true)))]
pub(crate) struct ExportArgs {
    /// The file to write. Defaults to standard output.
    pub(crate) file: Option<PathBuf>,
    /// File format. Defaults to the file's extension, or else to `csv`.
    #[arg(long, value_parser = ["csv", "ndjson", "parquet", "arrow"])]
    pub(crate) format: Option<String>,
    /// Only dead letters that match this SQL condition.
    #[arg(long = "where", value_name = "SQL")]
    pub(crate) filter: Option<String>,
    /// Includes dead letters that were replayed, and those from before the last reset.
    #[arg(long)]
    pub(crate) all: bool,
    /// In CSV, puts an apostrophe before text that a spreadsheet would take for a formula.
    #[arg(long)]
    pub(crate) spreadsheet: bool,
    #[command(flatten)]
    pub(crate) dlq: DlqArgs,
}
