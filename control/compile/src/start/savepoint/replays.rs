//! Decides whether a rollback undoes the replays of dead letters that have followed its savepoint.

use conveyor_model::PipelineId;
use conveyor_store::EndedReplay;

/// What becomes of those replays.
#[derive(Debug, PartialEq)]
pub(super) enum Replays {
    /// Their rows are removed, and their dead letters are open again.
    Undone(Vec<PipelineId>),
    /// This many stay, for this reason.
    Stay(usize, &'static str),
}

impl Replays {
    /// A replay may have taken the dead letters that another has left, so all of them are undone or none.
    /// `can_copy` says that the savepoint can be committed as a new checkpoint, which carries the order.
    pub(super) fn decide(ended: Vec<EndedReplay>, can_copy: bool) -> Self {
        if ended.iter().any(|one| !one.can_be_undone) {
            Self::Stay(ended.len(), "their rows are in the state of a step, or in a target that only appends")
        } else if !ended.is_empty() && !can_copy {
            Self::Stay(
                ended.len(),
                "the savepoint may not be published yet; pause the pipeline first to undo them",
            )
        } else {
            Self::Undone(ended.into_iter().map(|one| one.replay).collect())
        }
    }

    pub(super) fn undone(&self) -> &[PipelineId] {
        if let Self::Undone(all) = self { all } else { &[] }
    }

    /// The line for the report.
    pub(super) fn effect(&self) -> Option<String> {
        match self {
            Self::Undone(all) if all.is_empty() => None,
            Self::Undone(all) => Some(format!(
                "replays: the {} since the savepoint are undone, and their dead letters are open again",
                all.len()
            )),
            Self::Stay(count, why) => {
                Some(format!("replays: the {count} since the savepoint stay, because {why}"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn replays_are_undone_together_or_not_at_all() {
        let replay = PipelineId::new("default", "r");
        let ended = |can_be_undone: bool| {
            let record =
                json!({"format": 1, "replay": replay, "canBeUndone": can_be_undone, "savepoints": []});
            serde_json::from_value::<EndedReplay>(record).unwrap()
        };
        assert_eq!(Replays::decide(vec![ended(true)], true).undone(), std::slice::from_ref(&replay));
        for kept in [
            Replays::decide(vec![ended(true), ended(false)], true),
            Replays::decide(vec![ended(true)], false),
        ] {
            assert!(kept.undone().is_empty() && kept.effect().unwrap().contains("stay"));
        }
        assert_eq!(Replays::decide(Vec::new(), false).effect(), None);
    }
}
