//! Distinguishes pipelines with the same name in different logs, since names and numbers restart in each log.

use serde::{Deserialize, Serialize};

use crate::Incarnation;
use crate::log::PipelineState;

/// A pipeline's identity within one log. It survives resets, deletions and backups.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Life {
    /// A random id. Empty if the log predates life ids or has readers that do not support them.
    pub id: String,
    /// The first incarnation with this id. Data written by earlier ones carries no life id.
    pub began: Incarnation,
}

impl Life {
    /// Whether data written by `incarnation` of a pipeline with this name belongs to this life. `named` is
    /// the life id recorded in the data, or empty.
    pub fn has_written(&self, named: &str, incarnation: Incarnation) -> bool {
        named == self.id || (named.is_empty() && incarnation < self.began)
    }
}

impl From<&PipelineState> for Life {
    fn from(state: &PipelineState) -> Self {
        Self { id: state.life.clone(), began: state.life_began }
    }
}

/// One start of a pipeline, as recorded in its store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Holder {
    /// Id of the pipeline's life.
    pub life: String,
    /// The incarnation.
    pub incarnation: Incarnation,
    /// Random id of this start. Copies of a log share a life id, but their later starts differ.
    pub start: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_names_no_life_is_of_before_it_began() {
        let life = Life { id: "a".into(), began: Incarnation(3) };
        assert!(life.has_written("a", Incarnation(3)) && life.has_written("", Incarnation(2)));
        assert!(!life.has_written("b", Incarnation(2)) && !life.has_written("", Incarnation(3)));
        let none = Life::default();
        assert!(none.has_written("", Incarnation(9)) && !none.has_written("a", Incarnation(9)));
    }
}
