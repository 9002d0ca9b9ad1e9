//! Warns that a reset reads rows again without the corrections with which they were replayed.

use std::collections::BTreeSet;

use conveyor_model::log::PipelineState;
use conveyor_model::plan::Plan;
use conveyor_model::{Life, Result};
use conveyor_store::dlq::{self, Era};
use conveyor_store::{DeadLetterReader, StoreLocation};

use super::Warning;
use crate::codes;

/// The warning for a reset of the stored plan, whose store is at `store`.
pub(super) async fn lost_by_reset(
    store: &StoreLocation,
    stored: &Plan,
    state: &PipelineState,
) -> Result<Option<Warning>> {
    let reader = DeadLetterReader::open_existing(dlq::place(store, stored)?)?;
    let era = Era::new(&Life::from(state).id, state.forgotten.unwrap_or_default());
    let replayed = reader.replayed_corrections(&stored.pipeline, Some(&era)).await?;
    let rows: u64 = replayed.iter().map(|(_, rows)| rows).sum();
    let name =
        |sql: &Option<String>| sql.as_ref().map_or("edits by hand".to_owned(), |sql| format!("`{sql}`"));
    let names: BTreeSet<String> = replayed.iter().map(|(note, _)| name(&note.sql)).collect();
    let names = names.into_iter().collect::<Vec<_>>().join(", ");
    Ok((rows > 0).then(|| Warning {
        code: codes::CORRECTIONS_LOST,
        message: format!("{}: the reset reads {rows} corrected rows again without their corrections: {names}", stored.pipeline),
        help: "if the input still has the wrong values, those rows fail again; then repeat `dlq replay --correct`".to_owned(),
    }))
}
