//! The text of a [`StateKey`], in checkpoints and in the records of replays.

use conveyor_model::Epoch;
use conveyor_model::facts::{NodeFact, StateKey};

const SOURCE_RECORDS: &str = "source-records:";
const STAGED_ROWS: &str = "staged-rows:";
const HELD_ROWS: &str = "#held-rows:";
const WRITTEN: &str = "#written-";
const INBOX: &str = "#inbox:";
const KEPT_LEFT: &str = "#kept-left";
const KEPT_RIGHT: &str = "#kept-right";
const LATER_RUN: &str = "#later-run";
const FULL_RESULT: &str = "#full-result";
const WHOLE_AFTER: &str = "#whole-after-";
/// A placeholder in the record of a replay. In a checkpoint it stands for `Manifest::restored`.
pub(crate) const RESTORED: &str = "#restored:";

/// Reads a key. One without a known marker is the id of a step.
pub fn parse(text: &str) -> StateKey {
    match text {
        SOURCE_RECORDS => StateKey::SourceRecords,
        KEPT_LEFT => StateKey::Fact(NodeFact::KeptLeft),
        KEPT_RIGHT => StateKey::Fact(NodeFact::KeptRight),
        LATER_RUN => StateKey::Fact(NodeFact::LaterRun),
        FULL_RESULT => StateKey::Fact(NodeFact::FullResult),
        _ => parse_part(text)
            .or_else(|| parse_prefixed(text))
            .unwrap_or_else(|| StateKey::Step(text.to_owned())),
    }
}

fn parse_part(text: &str) -> Option<StateKey> {
    let (head, place) = text.rsplit_once('#')?;
    let (age, number) = place.split_once('.')?;
    let padded = |digits: &str| {
        let is_padded = digits.len() >= 6 && digits.bytes().all(|byte| byte.is_ascii_digit());
        digits.parse::<usize>().ok().filter(|_| is_padded)
    };
    Some(StateKey::Part { age: padded(age)?, number: padded(number)?, head: Box::new(parse(head)) })
}

fn parse_prefixed(text: &str) -> Option<StateKey> {
    let epoch = |digits: &str| digits.parse().ok().map(Epoch);
    if let Some(object) = text.strip_prefix(STAGED_ROWS) {
        Some(StateKey::StagedRows(object.to_owned()))
    } else if let Some(number) = text.strip_prefix(HELD_ROWS) {
        number.parse().ok().map(StateKey::HeldRows)
    } else if let Some(hash) = text.strip_prefix(WRITTEN) {
        u64::from_str_radix(hash, 16).ok().map(StateKey::Written)
    } else if let Some(number) = text.strip_prefix(RESTORED) {
        number.parse().ok().map(StateKey::Placeholder)
    } else if let Some(after) = text.strip_prefix(WHOLE_AFTER) {
        Some(StateKey::Fact(NodeFact::WholeAfter(epoch(after)?)))
    } else {
        let (reset, input) = text.strip_prefix(INBOX)?.split_once(':')?;
        Some(StateKey::Inbox { reset: epoch(reset)?, input: input.to_owned() })
    }
}

/// Writes a key.
pub fn text(key: &StateKey) -> String {
    match key {
        StateKey::Step(id) => id.clone(),
        StateKey::SourceRecords => SOURCE_RECORDS.to_owned(),
        StateKey::Written(hash) => format!("{WRITTEN}{hash:016x}"),
        StateKey::Part { head, age, number } => format!("{}#{age:06}.{number:06}", text(head)),
        StateKey::StagedRows(object) => format!("{STAGED_ROWS}{object}"),
        StateKey::HeldRows(number) => format!("{HELD_ROWS}{number:06}"),
        StateKey::Inbox { reset, input } => format!("{INBOX}{reset}:{input}"),
        StateKey::Placeholder(number) => format!("{RESTORED}{number}"),
        StateKey::Fact(NodeFact::KeptLeft) => KEPT_LEFT.to_owned(),
        StateKey::Fact(NodeFact::KeptRight) => KEPT_RIGHT.to_owned(),
        StateKey::Fact(NodeFact::LaterRun) => LATER_RUN.to_owned(),
        StateKey::Fact(NodeFact::FullResult) => FULL_RESULT.to_owned(),
        StateKey::Fact(NodeFact::WholeAfter(epoch)) => format!("{WHOLE_AFTER}{epoch}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_have_their_released_forms() {
        for (stored, key) in [
            ("totals", StateKey::step("totals")),
            ("totals#000001.000002", StateKey::step("totals").part(1, 2)),
            ("source-records:", StateKey::SourceRecords),
            ("source-records:#000002.000000", StateKey::SourceRecords.part(2, 0)),
            ("#written-00000000000000ff", StateKey::Written(255)),
            ("#written-00000000000000ff#000001.000000", StateKey::Written(255).part(1, 0)),
            ("staged-rows:state/1.arrow", StateKey::StagedRows("state/1.arrow".to_owned())),
            ("#held-rows:000003", StateKey::HeldRows(3)),
            ("#inbox:4:pairs#right", StateKey::Inbox { reset: Epoch(4), input: "pairs#right".to_owned() }),
            ("#restored:3", StateKey::Placeholder(3)),
            ("#kept-left", StateKey::Fact(NodeFact::KeptLeft)),
            ("#kept-right", StateKey::Fact(NodeFact::KeptRight)),
            ("#later-run", StateKey::Fact(NodeFact::LaterRun)),
            ("#full-result", StateKey::Fact(NodeFact::FullResult)),
            ("#whole-after-8", StateKey::Fact(NodeFact::WholeAfter(Epoch(8)))),
        ] {
            assert_eq!(text(&key), stored);
            assert_eq!(parse(stored), key);
            assert_eq!(key.step_id(), stored.starts_with("totals").then_some("totals"));
        }
    }
}
