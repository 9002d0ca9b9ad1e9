//! Saves and restores the records of sources, as incremental keyed state with one text key.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, StringArray};
use arrow::datatypes::{DataType, Field, Schema};
use conveyor_model::Result;
use conveyor_model::source::RecordChange;
use conveyor_model::state::StateStore;

use crate::operators::snapshot::Snapshot;
use crate::partition::KeyEncoder;
use crate::restore::Run;
use crate::state::{KeyedState, Layout, MemoryBudget};
use crate::task::uploader::State;

/// What stands for the step's id among a source task's states.
pub(crate) const STEP: &str = "source-records:";
/// Kind and version of the stored parts.
const FORM: &str = "source-records/1";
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

/// Appends the records in one subtask's runs, which are given oldest first.
/// Fails with `Corrupt` if an object is damaged.
pub(crate) async fn read(
    store: &dyn StateStore,
    runs: &[Run],
    entries: &mut Vec<(Arc<str>, Vec<u8>)>,
) -> Result<()> {
    let fields = vec![Field::new(KEY, DataType::Utf8, true), Field::new("value", DataType::Binary, true)];
    let schema = Arc::new(Schema::new(fields));
    let objects: Vec<_> = runs.iter().rev().flat_map(|run| run.objects.clone()).collect();
    let mut seen = HashSet::<Arc<str>>::new();
    for object in objects {
        let bytes = store.get(&object).await?;
        for rows in Snapshot::read(&bytes, FORM, &schema)?.rows {
            let (keys, values) = (rows.column(0).as_string::<i32>(), rows.column(1).as_binary::<i32>());
            for (key, value) in keys.iter().zip(values) {
                let key: Arc<str> = key.unwrap_or_default().into();
                let is_newest = seen.insert(key.clone());
                entries.extend(value.filter(|_| is_newest).map(|value| (key, value.to_vec())));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use conveyor_epoch::testing::MemoryStore;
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
            let object = store.put(&pipeline, Incarnation(1), task, STEP, bytes).await.unwrap();
            runs.push(Run { size: 1, objects: vec![object] });
        }
        let mut entries = Vec::new();
        read(&store, &runs, &mut entries).await.unwrap();
        entries.sort();
        assert_eq!(entries, [(Arc::from("a"), vec![2]), (Arc::from("c"), vec![3])]);
        assert!(matches!(state(&[], &budget).unwrap(), State::Unchanged));
    }
}
