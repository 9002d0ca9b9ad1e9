//! How the objects of a state are listed in an ack.

use std::collections::BTreeMap;

use conveyor_model::facts::StateKey;
use conveyor_model::state::StateRef;

/// The key of the kind and version, such as `dedupe/1`, in the metadata of an object.
pub const FORM_KEY: &str = "conveyor.state";

/// The objects of each run of a state, the oldest run first. The last object of the newest run has the state's own key, as a full snapshot does.
pub fn runs(states: &BTreeMap<StateKey, StateRef>, state: &StateKey) -> Vec<Vec<StateRef>> {
    let Some(newest) = states.get(state) else { return Vec::new() };
    let mut by_age = BTreeMap::<usize, Vec<StateRef>>::new();
    for (key, object) in states {
        if let StateKey::Part { head, age, .. } = key
            && **head == *state
        {
            by_age.entry(*age).or_default().push(object.clone());
        }
    }
    by_age.entry(0).or_default().push(newest.clone());
    by_age.into_values().rev().collect()
}
