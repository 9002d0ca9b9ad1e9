//! The rules that the sinks of tables share in a [rebuild](conveyor_model::rebuild): whose rows and whose columns a table has.

use std::fmt::Display;

use conveyor_model::hash::fnv1a;
use conveyor_model::rebuild::Support;
use conveyor_model::settings::Settings;
use conveyor_model::sink::{Holdings, SinkContext};
use conveyor_model::{Error, Result};

use crate::codes;
use crate::staged::Entry;

/// Takes the place of the sink's name in the ledger entry that [`record`] makes.
pub const SINK: &str = "#rebuild";

const MARK: &str = "Created by a Conveyor rebuild (";

/// The setting `existing` of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Settings)]
#[non_exhaustive]
pub enum Existing {
    /// All rows are replaced.
    Replace,
    /// The partitions that get rows are replaced.
    #[setting(name = "replacePartitions")]
    ReplacePartitions,
}

/// The support of a sink that can replace its table, with this setting.
pub fn support(existing: Option<Existing>) -> Support {
    match existing {
        None => Support::OwnOutput,
        Some(Existing::Replace) => Support::TargetInRebuild,
        Some(Existing::ReplacePartitions) => Support::Partitions,
    }
}

/// The ledger entry of a rebuild that has left this many rows. It has no epoch, so incremental jobs ignore it.
pub fn record(rows: u64) -> Entry {
    Entry { start: rows.to_string(), ..Entry::default() }
}

/// The [`record`] after a replay has added rows.
pub fn with_replayed(recorded: &Entry, rows: u64) -> Entry {
    Entry { start: (recorded.start.parse().unwrap_or(0) + rows).to_string(), ..recorded.clone() }
}

/// For a sink without `existing`: refuses a table that has more `rows` than the pipeline's last rebuild has [recorded](record).
///
/// # Errors
/// `target-exists`.
pub fn check_own(table: impl Display, rows: u64, recorded: &Entry) -> Result<()> {
    let own = recorded.start.parse().unwrap_or(0);
    if rows <= own {
        return Ok(());
    }
    Err(Error::bad_input(
        codes::TARGET_EXISTS,
        format!("the table {table} has rows that this rebuild did not write"),
    )
    .because(format!("it has {rows} rows, and the last rebuild has left {own}"))
    .help(
        "set `existing: replace` on the sink to replace them too, which moves them to the trash if the database allows one. \
         To keep them in the table, write to another table, or set `laterRuns: incremental`",
    ))
}

/// The mark of a table whose columns a rebuild has chosen, from the name and the type of each. While the mark matches them, nobody else
/// has altered them, so they follow the rows.
pub fn mark(columns: impl IntoIterator<Item = (impl Display, impl Display)>) -> String {
    let all = String::from_iter(columns.into_iter().map(|(name, kind)| format!("{name} {kind}\n")));
    format!("{MARK}{:016x})", fnv1a(all))
}

/// Whether a comment is the [`mark`] of any columns.
#[doc(hidden)]
pub fn is_mark(comment: &str) -> bool {
    comment.starts_with(MARK)
}

/// What to do after the data directory was lost; see [`Committer::start_over`](conveyor_model::sink::Committer::start_over).
pub fn start_over(table: impl Display) -> String {
    format!(
        "empty the table {table}, and add `--reset`. Rows whose input is gone do not come back, so copy the table first"
    )
}

/// The [holdings](conveyor_model::sink::Countable::holdings) of a table, which are known only if it `is_empty`. That is asked only for a job
/// with `onReset: replace`, because other pipelines may fill a table that its readers empty on purpose.
///
/// # Errors
/// Those of `is_empty`.
pub async fn holdings(
    context: &SinkContext,
    table: impl Display,
    is_empty: impl Future<Output = Result<bool>>,
) -> Result<Option<Holdings>> {
    let place = format!("the table {table}");
    Ok((context.earlier_output.reset_replaces && is_empty.await?)
        .then(|| Holdings { place, ..Holdings::default() }))
}
