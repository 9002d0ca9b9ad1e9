//! How the objects of a step's state are named in an ack.

use std::collections::BTreeMap;

use conveyor_model::facts::StateKey;
use conveyor_model::state::StateRef;

/// The key of the kind and version, such as `dedupe/1`, in the metadata of an object.
pub const FORM_KEY: &str = "conveyor.state";

/// The ack key of a state object, from its run (counted from the newest) and its index in the run. The last
/// object of the newest run uses the plain step id, as a full snapshot does.
pub fn part_key(step: &str, age: usize, number: usize) -> String {
    StateKey::Part { head: step, age, number }.to_string()
}

/// The inverse of [`part_key`].
pub fn parse_part(key: &str) -> Option<(&str, usize)> {
    match StateKey::parse(key) {
        StateKey::Part { head, age, .. } => Some((head, age)),
        _ => None,
    }
}

/// The objects of each run of a step, the oldest run first.
pub fn runs(states: &BTreeMap<String, StateRef>, step: &str) -> Vec<Vec<StateRef>> {
    let Some(head) = states.get(step) else { return Vec::new() };
    let mut by_age = BTreeMap::<usize, Vec<StateRef>>::new();
    for (key, object) in states {
        if let Some((_, age)) = parse_part(key).filter(|(of, _)| *of == step) {
            by_age.entry(age).or_default().push(object.clone());
        }
    }
    by_age.entry(0).or_default().push(head.clone());
    by_age.into_values().rev().collect()
}
