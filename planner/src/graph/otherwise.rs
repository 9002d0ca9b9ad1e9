//! `otherwise` sinks: their conditions derive from the other sinks', so plans need no new concept.

use super::{From, GraphSink, GraphStep, Input};
use crate::codes;
use crate::diagnostic::{At, Diagnostics, Located};
use crate::steps::Link;

/// Which rows of one input the other sinks take.
enum Coverage<'a> {
    /// Those for which one of these conditions is true.
    Some(Vec<&'a str>),
    /// All rows, with the name of their consumer.
    All(&'a str),
}

/// Generates the conditions of each `otherwise` sink, one per input.
pub(super) fn expand(sinks: &mut [GraphSink], steps: &[GraphStep], diags: &mut Diagnostics) {
    let mut written = Vec::new();
    for (i, sink) in sinks.iter().enumerate() {
        let Some(at) = &sink.def.otherwise else { continue };
        if let Some(when) = &sink.def.when {
            let message =
                "a sink with `otherwise` cannot have a `when`: it takes all remaining rows".to_owned();
            let help =
                "leave out one of them; a `filter` step before the sinks drops rows for all".to_owned();
            diags.error_help(codes::CONFLICTING_KEYS, &when.at, message, help);
            continue;
        }
        for (n, input) in sink.inputs.iter().enumerate() {
            match taken(input, sinks, steps) {
                Coverage::Some(conditions) => {
                    written.push((i, n, rest(input.when.as_ref(), &conditions, at)));
                }
                Coverage::All(other) => {
                    let message =
                        format!("nothing is left for `{}`: `{other}` takes all rows", sink.def.name.value);
                    let help = format!("give `{other}` a `when`, or leave out `otherwise`");
                    diags.error_help(codes::NOTHING_LEFT, at, message, help);
                }
            }
        }
    }
    for (sink, input, when) in written {
        sinks[sink].inputs[input].when = when;
    }
}

/// Whether two inputs are the same rows.
fn same(a: &Input, b: &Input) -> bool {
    let text = |input: &Input| input.when.as_ref().map(|when| when.value.clone());
    a.from == b.from && text(a) == text(b)
}

fn taken<'a>(place: &Input, sinks: &'a [GraphSink], steps: &'a [GraphStep]) -> Coverage<'a> {
    let mut conditions = Vec::new();
    if let (From::Step(step), None) = (place.from, &place.when)
        && let Link::Branches(branches) = steps[step].body.link()
    {
        conditions.extend(branches.iter().map(|(_, when)| when.value.as_str()));
    }
    for sink in sinks.iter().filter(|s| s.def.otherwise.is_none() && s.inputs.iter().any(|i| same(i, place)))
    {
        match &sink.def.when {
            Some(when) => conditions.push(&when.value),
            None => return Coverage::All(&sink.def.name.value),
        }
    }
    Coverage::Some(conditions)
}

/// The rows of `place` for which no condition is true, whether it is false or null.
fn rest(place: Option<&Located<String>>, conditions: &[&str], at: &At) -> Option<Located<String>> {
    let place = place.map(|when| format!("({})", when.value));
    let others = conditions.iter().map(|condition| format!("({condition}) IS NOT TRUE"));
    let all: Vec<String> = place.into_iter().chain(others).collect();
    (!all.is_empty()).then(|| Located { value: all.join(" AND "), at: at.clone() })
}
