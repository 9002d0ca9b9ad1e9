//! Who manages a pipeline or a stored object, and which of its requests are done. Both change in the same log entry as what they
//! describe, so a manager needs no state of its own.

use std::collections::BTreeMap;

use conveyor_api::managed::{KUBERNETES, MAX_IDS};
use conveyor_model::facts::stop::StopCause;
use conveyor_model::log::{Outcome, Phase, PipelineState, Refusal};
use conveyor_model::stored::{ObjectKey, ObjectWrite, StoredObjects};
use conveyor_model::{Error, PipelineId, Result};
use serde::{Deserialize, Serialize};

use super::objects::record;
use super::stored::{CONFLICT_TRIES, busy};
use super::types::PipelineSummary;
use super::{Control, refused, stale};
use crate::codes;

/// The kind of the stored object that holds a pipeline's [`Owner`].
pub(super) const OF_PIPELINE: &str = "PipelineOwner";

/// Stored as JSON, unless it is empty.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Owner {
    pub(crate) manager: Option<String>,
    /// The newest request id of each name.
    done: BTreeMap<String, String>,
}

/// Where the owner of `owned` is stored.
pub(super) fn key(owned: &ObjectKey) -> ObjectKey {
    ObjectKey::new(format!("{}Owner", owned.kind), &owned.namespace, &owned.name)
}

/// The writes that delete an object and its owner, as far as they exist.
pub(super) fn delete_with_owner(stored: &StoredObjects, owned: &ObjectKey) -> Vec<ObjectWrite> {
    [owned.clone(), key(owned)].into_iter().filter_map(|key| delete(stored, key)).collect()
}

/// The write that deletes an object, if it exists.
pub(super) fn delete(stored: &StoredObjects, key: ObjectKey) -> Option<ObjectWrite> {
    stored.newest(&key).map(|_| ObjectWrite::Delete(key))
}

/// Adds a pipeline's owner to its summary.
pub(super) fn show(stored: &StoredObjects, summary: &mut PipelineSummary) {
    match Owner::of(stored, &record::key(&summary.id())) {
        Ok(Owner { manager, done }) => (summary.managed_by, summary.done) = (manager, done),
        Err(error) => summary.reason = Some(error.to_string()),
    }
}

impl Owner {
    pub(crate) fn of(stored: &StoredObjects, owned: &ObjectKey) -> Result<Self> {
        let Some(newest) = stored.newest(&key(owned)) else { return Ok(Self::default()) };
        serde_json::from_str(&newest.text).map_err(|cause| {
            Error::corrupt(codes::RECORD_UNREADABLE, format!("the owner of {owned} cannot be read"))
                .because(cause)
                .help("use routers of the version that stored it, or a later one")
        })
    }

    /// Adds request ids, none of which may be done.
    fn record(&mut self, owned: &ObjectKey, ids: &BTreeMap<String, String>) -> Result<()> {
        for (name, id) in ids {
            if self.done.insert(name.clone(), id.clone()).as_ref() == Some(id) {
                let why = format!("the request `{name}={id}` on {owned} is already done");
                return Err(Error::fenced(codes::ALREADY_DONE, why)
                    .help("nothing was changed; to do it again, send another id"));
            }
        }
        if self.done.len() > MAX_IDS {
            let why = format!("{owned} would have request ids under more than {MAX_IDS} names");
            return Err(
                Error::bad_input(codes::TOO_MANY_REQUEST_IDS, why).help("reuse a name from its `done`")
            );
        }
        Ok(())
    }

    /// The write that stores it, unless it is stored already.
    fn write(&self, stored: &StoredObjects, owned: &ObjectKey, at_us: i64) -> Option<ObjectWrite> {
        if *self == Self::default() {
            return delete(stored, key(owned));
        }
        let text = serde_json::to_string(self).expect("it consists of text");
        let is_new = stored.newest(&key(owned)).is_none_or(|before| before.text != text);
        is_new.then(|| stored.next(key(owned), text, 1, at_us))
    }
}

impl Control {
    /// Starts to drain a pipeline, and detaches it from its manager and from stored objects. It keeps its plan, state and request ids.
    /// One that never had a plan is deleted.
    ///
    /// # Errors
    /// `unknown-pipeline`, `managed-elsewhere`, `stale-plan` if its version is not `expect`, or the log's error.
    pub(crate) async fn release(&self, id: &PipelineId, expect: Option<u64>) -> Result<()> {
        self.check_manager(id).await?;
        if expect.is_none_or(|version| version == 0) && self.delete_unplanned(id).await? {
            return Ok(());
        }
        let owned = record::key(id);
        let writes = |stored: &StoredObjects| {
            let owner = Owner { manager: None, ..self.own(stored, &owned)? };
            let owner = owner.write(stored, &owned, self.0.clock.wall_us());
            Ok(owner.into_iter().chain(delete(stored, owned.clone())).collect())
        };
        self.change_phase_with(id, expect, writes, |state| {
            let runs = matches!(state.phase, Phase::Pending | Phase::Running | Phase::Degraded);
            Ok(runs.then_some((Phase::Draining, StopCause::Released)))
        })
        .await
    }

    /// Fails with `managed-elsewhere` if a pipeline has a manager other than the caller.
    pub(crate) async fn check_manager(&self, id: &PipelineId) -> Result<()> {
        self.own(&*self.stored().await?, &record::key(id)).map(drop)
    }

    /// The owner of something that the caller may change.
    pub(super) fn own(&self, stored: &StoredObjects, owned: &ObjectKey) -> Result<Owner> {
        let owner = Owner::of(stored, owned)?;
        let Some(manager) = owner.manager.as_ref().filter(|_| owner.manager != self.requester().manager)
        else {
            return Ok(owner);
        };
        let ObjectKey { kind, namespace, name } = owned;
        let help = match manager.as_str() {
            KUBERNETES => format!(
                "use kubectl: `kubectl --namespace {namespace} edit etl{} {name}`",
                kind.to_lowercase()
            ),
            other => format!("make the change through {other}"),
        };
        let why =
            format!("the {kind} {namespace}/{name} is managed by {manager}, so it cannot be changed here");
        Err(Error::fenced(codes::MANAGED_ELSEWHERE, why).help(help))
    }

    /// The write that records the caller as the manager, if it is one, and its request ids.
    pub(super) fn claim(&self, stored: &StoredObjects, owned: &ObjectKey) -> Result<Option<ObjectWrite>> {
        let mut owner = Owner { manager: self.requester().manager.clone(), ..self.own(stored, owned)? };
        owner.record(owned, &self.requester().once)?;
        Ok(owner.write(stored, owned, self.0.clock.wall_us()))
    }

    /// Like [`Control::change_phase`], with `writes` in the same entry.
    pub(super) async fn change_phase_with(
        &self,
        id: &PipelineId,
        expect: Option<u64>,
        writes: impl Fn(&StoredObjects) -> Result<Vec<ObjectWrite>> + Send,
        decide: impl Fn(&PipelineState) -> Result<Option<(Phase, StopCause)>> + Send,
    ) -> Result<()> {
        for _ in 0..CONFLICT_TRIES {
            let (stored, state) = (self.stored().await?, self.state(id).await?);
            if let Some(expect) = expect.filter(|expect| *expect != state.version) {
                return Err(stale(expect, state.version).in_pipeline(id));
            }
            let writes = writes(&stored)?;
            let command = decide(&state)?.map(|next| self.phase_command(id, &state, expect, next));
            match self.write_stored(&stored, writes, command.into_iter().collect()).await? {
                Some(Outcome::Done) => return Ok(()),
                None | Some(Outcome::Refused(Refusal::Fenced { .. } | Refusal::OtherPhase { .. })) => {}
                Some(other) => return Err(refused(id, "the phase", &other)),
            }
        }
        Err(busy())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_is_fixed() {
        let text = r#"{"manager":"kubernetes","done":{"reset":"1"}}"#;
        assert_eq!(serde_json::to_string(&serde_json::from_str::<Owner>(text).unwrap()).unwrap(), text);
        assert_eq!(key(&record::key(&PipelineId::new("n", "p"))), ObjectKey::new(OF_PIPELINE, "n", "p"));
    }
}
