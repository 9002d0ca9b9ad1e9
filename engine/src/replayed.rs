//! Gives `dedupe` the keys that replays of dead letters have let through.

use conveyor_model::facts::StateKey;
use conveyor_model::state::StateStore;
use conveyor_model::{PipelineId, Result};

use crate::chain::Chain;

/// Merges the state of the replays that have finished since the last call. A step that `starts_empty` skips them: their
/// keys belong to the state that was discarded.
/// Fails if the store is unavailable, or an object is damaged. The next call continues.
pub(crate) async fn merge(
    chain: &mut Chain,
    store: &dyn StateStore,
    pipeline: &PipelineId,
    starts_empty: impl Fn(&str) -> bool,
) -> Result<()> {
    for (step, operator) in chain.operators() {
        let Some(mut next) = operator.merged_replays().copied() else { continue };
        let id: &str = step.id.as_ref();
        while let Some(mut state) = store.replay_state(pipeline, next).await? {
            for object in state.remove(&StateKey::step(id)).filter(|_| !starts_empty(id)).unwrap_or_default()
            {
                let part = store.get(&object).await.map_err(|e| e.at(&step.name))?;
                operator.merge_replay(&part)?;
            }
            next += 1;
        }
        if let Some(merged) = operator.merged_replays() {
            *merged = next;
        }
    }
    Ok(())
}
