//! Saves the records of sources, as incremental keyed state with one text key.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::{ArrayRef, StringArray};
use arrow::datatypes::{DataType, Field, Schema};
use conveyor_epoch::source_records::FORM;
use conveyor_model::Result;
use conveyor_model::source::RecordChange;

use crate::partition::KeyEncoder;
use crate::state::{KeyedState, Layout, MemoryBudget};
use crate::task::uploader::State;

const KEY: &str = "key";
/// Keys that are encoded at once.
const BATCH: usize = 8192;

/// Turns a subtask's changes into a run for the uploader. A later change of a key wins.
/// Fails if the changes exceed the budget and cannot be spilled.
pub(crate) fn state(changes: &[RecordChange], budget: &MemoryBudget) -> Result<State> {
    if changes.is_empty() {
        return Ok(State::Unchanged);
    }
    let key = Field::new(KEY, DataType::Utf8, true);
    let encoder = Arc::new(KeyEncoder::new(&Schema::new(vec![key.clone()]), &[KEY.to_owned()])?);
    let mut state = KeyedState::new(budget.clone());
    for batch in changes.chunks(BATCH) {
        let keys: ArrayRef = Arc::new(StringArray::from_iter_values(batch.iter().map(|(key, _)| &**key)));
        for (key, (_, value)) in encoder.encode_columns(&[keys])?.iter().zip(batch) {
            match value {
                Some(value) => state.put(key.data(), value)?,
                None => state.remove(key.data())?,
            }
        }
    }
    let layout = Arc::new(Layout::new(FORM, encoder, vec![key]));
    Ok(State::Changes(Box::new(state.changes(&layout, HashMap::new(), Arc::new(|_: &[u8]| true)))))
}

#[cfg(test)]
mod tests {
    use conveyor_epoch::source_records::read;
    use conveyor_epoch::testing::MemoryStore;
    use conveyor_model::facts::StateKey;
    use conveyor_model::state::StateStore as _;
    use conveyor_model::{Incarnation, NodeId, PipelineId, TaskId};

    use super::*;

    #[tokio::test]
    async fn the_newest_change_of_a_key_wins_within_and_across_runs() {
        let (store, budget) = (MemoryStore::default(), MemoryBudget::default());
        let (pipeline, task) = (PipelineId::new("default", "p"), TaskId { node: NodeId(0), subtask: 0 });
        let change = |key: &str, value: Option<u8>| -> RecordChange { (key.into(), value.map(|v| vec![v])) };
        let mut runs = Vec::new();
        for changes in [
            vec![change("a", Some(1)), change("b", Some(1)), change("c", Some(1)), change("a", Some(2))],
            vec![change("b", None), change("c", Some(3)), change("d", Some(3)), change("d", None)],
        ] {
            let State::Changes(mut changes) = state(&changes, &budget).unwrap() else { panic!("no changes") };
            let (bytes, last) = changes.next_object().unwrap();
            assert!(last);
            let object = store.put(&pipeline, Incarnation(1), task, "records", bytes).await.unwrap();
            runs.push(object);
        }
        let saved =
            [StateKey::SourceRecords.part(1, 0), StateKey::SourceRecords].into_iter().zip(runs).collect();
        let mut entries = read(&store, &saved).await.unwrap();
        entries.sort();
        assert_eq!(entries, [(Arc::from("a"), vec![2]), (Arc::from("c"), vec![3])]);
        assert!(matches!(state(&[], &budget).unwrap(), State::Unchanged));
    }
}
