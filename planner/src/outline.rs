//! What a plan reads and computes, without names and tuning, for comparing the plans of different pipelines.

use std::collections::BTreeSet;

use conveyor_model::connector::Registry;
use conveyor_model::plan::{NodeInput, Plan};
use conveyor_model::step::Op;

use crate::edits::written;
use crate::explain::describe;

/// Plans with equal outlines make the same rows.
#[derive(Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Outline {
    /// The connector and the location of each source, except standard input.
    pub inputs: BTreeSet<String>,
    /// All that selects rows.
    pub conditions: BTreeSet<String>,
    /// All steps and lookups.
    pub steps: Vec<String>,
}

impl Outline {
    /// The outline of a plan.
    pub fn of(plan: &Plan, registry: &Registry) -> Self {
        let mut all = Self::default();
        all.conditions.extend(plan.edges.iter().filter_map(|edge| edge.when.clone()));
        for node in &plan.nodes {
            if let NodeInput::Source(source) = &node.input {
                let connector =
                    registry.sources.get(source.connector.as_str()).filter(|c| !c.capabilities().reads_stdin);
                let place =
                    connector.map(|connector| normalized(&connector.place(&source.config).to_string()));
                all.inputs.extend(place.map(|place| format!("{} {place}", source.connector)));
                all.conditions.insert(source.predicate.to_string());
            }
            for step in node.steps.iter().filter(|step| written(step)) {
                let keeps_all = matches!(step.op, Op::Compute { .. } | Op::Project { .. } | Op::Cast { .. });
                all.conditions.extend((!keeps_all).then(|| describe(&step.op)));
                all.steps.push(describe(&step.op));
            }
        }
        all.steps.extend(plan.lookups.values().map(|lookup| lookup.config.to_string()));
        all
    }

    /// Whether `other` differs, but only where this one has one of these values.
    pub fn differs_only_in<'v>(&self, other: &Self, values: impl Iterator<Item = &'v str>) -> bool {
        let (ours, theirs) = (self.lines(), other.lines());
        let values: Vec<_> = values.filter(|value| !value.is_empty()).collect();
        let fits = |(ours, theirs): (&&str, &&str)| {
            let pattern = values.iter().fold((*ours).to_owned(), |text, value| text.replace(value, "\0"));
            let mut pieces = pattern.split('\0');
            let rest = pieces.next().and_then(|first| theirs.strip_prefix(first));
            let rest = rest.and_then(|rest| rest.strip_suffix(pieces.next_back()?));
            ours == theirs
                || rest
                    .and_then(|rest| pieces.try_fold(rest, |rest, piece| Some(rest.split_once(piece)?.1)))
                    .is_some()
        };
        ours != theirs && ours.len() == theirs.len() && ours.iter().zip(&theirs).all(fits)
    }

    fn lines(&self) -> Vec<&str> {
        self.inputs.iter().chain(&self.conditions).chain(&self.steps).map(String::as_str).collect()
    }
}

/// JSON without the empty and `.` segments of the paths in it.
fn normalized(json: &str) -> String {
    let segments: Vec<_> = json.split('/').filter(|segment| !["", "."].contains(segment)).collect();
    segments.join("/").replace("\"./", "\"").replace("/\"", "\"")
}
