//! The input of a first step without `from`: all sources, except those that a join or a query combines with its rows.

use std::collections::BTreeSet;

use conveyor_query::Outline;

use super::{From, GraphStep, Input};
use crate::codes;
use crate::diagnostic::Diagnostics;
use crate::steps::Link;

/// Removes those sources from the inputs of the step `first`.
pub(super) fn narrow(steps: &mut [GraphStep], first: usize, diags: &mut Diagnostics) {
    let combined = combined_with(steps, first);
    let step = &mut steps[first];
    let rest = Vec::from_iter(step.inputs.iter().filter(|input| !combined.contains(&input.from)).cloned());
    if matches!(step.body.link(), Link::Right(_)) && rest.len() != 1 {
        let message = "there are several sources, so the join must say which is its left input";
        diags.error_help(codes::MISSING_FROM, &step.at, message, "add `from:` with its name".to_owned());
    } else if rest.is_empty() {
        // This can be intended: the keys of all sources, joined with each of them.
        let message = "this step reads all sources, and each of them is also joined with its rows";
        let help = "add `from:` with the sources that it should read".to_owned();
        diags.warning(codes::MISSING_FROM, &step.at, message, help);
    } else {
        step.inputs = rest;
    }
}

/// All that leads to one side of a step whose other side has the rows of the step `first`.
fn combined_with(steps: &[GraphStep], first: usize) -> BTreeSet<From> {
    let sides = Vec::from_iter(steps.iter().map(sides));
    let mut combined = BTreeSet::new();
    for (at, own) in sides.iter().enumerate() {
        // The first side of the first step is the union itself.
        let named = if at == first { &own[1..] } else { &own[..] };
        let mut others = Vec::from_iter(named.iter().map(|side| upstream(&sides, side)));
        others.retain(|side| !side.contains(&From::Step(first)));
        if others.len() < own.len() {
            combined.extend(others.into_iter().flatten());
        }
    }
    combined
}

/// The inputs that a step keeps apart, beginning with its main input.
fn sides(step: &GraphStep) -> Vec<&[Input]> {
    let mut all = vec![step.inputs.as_slice(), step.right.as_slice()];
    if let Link::Query(query) = step.body.link() {
        // A `WITH` query may have the name of a source. Mistakes in the text are reported when it is typed.
        let read = Outline::outer_tables(&query.sql.value).unwrap_or_default();
        let tables = step.tables.rows.iter().filter(|(name, _)| read.contains(name));
        all.extend(tables.map(|(_, inputs)| inputs.as_slice()));
    }
    all
}

/// The sources and steps whose rows reach these inputs, given the `sides` of each step.
fn upstream(sides: &[Vec<&[Input]>], inputs: &[Input]) -> BTreeSet<From> {
    let mut found = BTreeSet::new();
    let mut open = Vec::from_iter(inputs.iter().map(|input| input.from));
    while let Some(from) = open.pop() {
        if found.insert(from)
            && let From::Step(step) = from
        {
            open.extend(sides[step].iter().copied().flatten().map(|input| input.from));
        }
    }
    found
}
