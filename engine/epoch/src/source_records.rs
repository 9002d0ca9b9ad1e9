//! Reads the saved records of a source, for a start and for the checks before a reset.

use std::collections::{BTreeMap, HashSet};
use std::fmt::Display;
use std::sync::Arc;

use arrow::array::AsArray as _;
use arrow::ipc::reader::StreamReader;
use conveyor_model::facts::StateKey;
use conveyor_model::state::{StateRef, StateStore};
use conveyor_model::{Error, Result};

use crate::{codes, state_parts};

/// Kind and version of the stored parts.
pub const FORM: &str = "source-records/1";

/// The keys and values in the state of one subtask's ack.
///
/// # Errors
/// `Corrupt` if an object is damaged.
pub async fn read(
    store: &dyn StateStore,
    states: &BTreeMap<StateKey, StateRef>,
) -> Result<Vec<(Arc<str>, Vec<u8>)>> {
    let (mut seen, mut entries) = (HashSet::<Arc<str>>::new(), Vec::new());
    let newest_first: Vec<_> =
        state_parts::runs(states, &StateKey::SourceRecords).into_iter().rev().flatten().collect();
    for object in newest_first {
        let bytes = store.get(&object).await?;
        let batches = StreamReader::try_new(&bytes[..], None).map_err(damaged)?;
        if batches.schema().metadata().get(state_parts::FORM_KEY).is_none_or(|form| form != FORM) {
            return Err(damaged("it is of another kind or version"));
        }
        for rows in batches {
            let rows = rows.map_err(damaged)?;
            let columns = match rows.columns() {
                [keys, values] => keys.as_string_opt::<i32>().zip(values.as_binary_opt::<i32>()),
                _ => None,
            };
            let (keys, values) = columns.ok_or_else(|| damaged("it has other columns"))?;
            for (key, value) in keys.iter().zip(values) {
                let key: Arc<str> = key.unwrap_or_default().into();
                let is_newest = seen.insert(key.clone());
                entries.extend(value.filter(|_| is_newest).map(|value| (key, value.to_vec())));
            }
        }
    }
    Ok(entries)
}

fn damaged(cause: impl Display) -> Error {
    Error::corrupt(codes::STATE_DAMAGED, format!("the state {FORM} cannot be read"))
        .because(cause.to_string())
}
