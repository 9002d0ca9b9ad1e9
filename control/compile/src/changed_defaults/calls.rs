//! Finds the Python steps whose function would no longer get the column `_row`.

use conveyor_model::functions::{self, INDEXED_BATCH, PER};
use conveyor_model::plan::Plan;
use conveyor_model::transform::RemoteStep;
use conveyor_planner::GivenCall;
use serde_json::Value;

use super::advice::Change;

/// Pairs the stored steps with those of the manifest that call the same function, in their order.
pub(super) fn changes(stored: &Plan, given: &[GivenCall]) -> Vec<Change> {
    let steps = stored.nodes.iter().flat_map(|node| &node.steps);
    let calls = steps.filter_map(|step| Some((step.id.as_str(), RemoteStep::of(&step.op).ok()??.config)));
    decide(calls.collect(), given)
}

/// `stored` has the id and the settings of each step.
fn decide(mut stored: Vec<(&str, Value)>, given: &[GivenCall]) -> Vec<Change> {
    let mut changes = Vec::new();
    for call in given {
        let Some(function) = call.config[functions::FUNCTION].as_str() else { continue };
        let by_name = stored.iter().position(|(id, _)| call.name.as_deref() == Some(id));
        let by_function = || stored.iter().position(|(_, config)| config[functions::FUNCTION] == function);
        let Some(index) = by_name.or_else(by_function) else { continue };
        let (id, config) = stored.remove(index);
        if config[PER] != INDEXED_BATCH || !functions::has_default_call(&call.config) {
            continue;
        }
        let step = call.name.as_deref().unwrap_or(function);
        let per = |value| format!("`{PER}: {value}` to `python` in the step `{step}`");
        let mut keep = vec![per(INDEXED_BATCH)];
        // The state of later steps, and dead letters, refer to the step by its name.
        keep.extend(
            (call.name.is_none() && id != function).then(|| format!("`name: {id}` to the step `{step}`")),
        );
        let effect = format!("the function `{function}` would not get the column `_row`");
        changes.push(Change { effect, keep, adopt: per("auto") });
    }
    changes
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn kept_by(stored_per: &str, name: Option<&str>, config: Value) -> Vec<String> {
        let stored = vec![(name.unwrap_or("python-1460"), json!({"function": "widths", "per": stored_per}))];
        let given = [GivenCall { name: name.map(str::to_owned), config }];
        decide(stored, &given).into_iter().flat_map(|change| change.keep).collect()
    }

    #[test]
    fn only_a_step_that_leaves_its_call_open_is_refused() {
        let open = json!({"function": "widths"});
        assert_eq!(
            kept_by(INDEXED_BATCH, None, open.clone()),
            [
                "`per: indexed-batch` to `python` in the step `widths`",
                "`name: python-1460` to the step `widths`"
            ]
        );
        assert_eq!(
            kept_by(INDEXED_BATCH, Some("own"), open.clone()),
            ["`per: indexed-batch` to `python` in the step `own`"]
        );
        assert!(kept_by("auto", None, open).is_empty());
        for config in [
            json!({"function": "widths", "per": "auto"}),
            json!({"function": "widths", "per": INDEXED_BATCH}),
            json!({"function": "widths", "takes": "pandas"}),
            json!({"function": "other"}),
            json!({"address": "localhost:1"}),
        ] {
            assert!(kept_by(INDEXED_BATCH, None, config.clone()).is_empty(), "{config}");
        }
    }
}
