//! Checks of a change that come before any part of it is made.

use conveyor_model::stored::StoredObjects;
use conveyor_model::{Error, Result};

use super::work::{Role, Target, Work};
use super::{Planned, record};
use crate::codes;
use crate::control::plans::plan_mismatch;
use crate::control::{Apply, Control, unknown};

impl Control {
    /// Checks the caller's conditions on a selected pipeline.
    pub(super) async fn check_request(
        &self,
        stored: &StoredObjects,
        target: &Target,
        planned: &Planned,
        apply: &Apply,
    ) -> Result<()> {
        if target.role != Role::Selected {
            return Ok(());
        }
        let (id, seen) = (&target.id, apply.seen.get(&target.id));
        let has_plan = match planned {
            Planned::Ready(proposal) => proposal.version > 0,
            Planned::Waits(_) => self.plan_version(id).await? > 0,
        };
        if apply.must_exist && !has_plan && stored.newest(&record::key(id)).is_none() {
            return Err(unknown(id));
        }
        let acts_once = apply.accept.reset || !self.requester().once.is_empty();
        match planned {
            Planned::Ready(proposal) if seen.is_some_and(|seen| *seen != proposal.sha256) => {
                Err(plan_mismatch(id))
            }
            Planned::Ready(proposal) if !apply.validate_only => {
                self.check_identity(&target.documents, proposal, apply.accept).await
            }
            // Consent is for the plan at hand, not for one that is made later.
            Planned::Waits(waits) if seen.is_some() || (acts_once && has_plan) => {
                let why = format!(
                    "a request id, a reset or a saved plan cannot be applied later: {}",
                    waits.reason
                );
                Err(Error::bad_input(codes::PIPELINE_WAITS, why)
                    .in_pipeline(id)
                    .help("nothing was changed; repeat it once the pipeline can be planned"))
            }
            _ => Ok(()),
        }
    }

    /// Checks that each pipeline can take its plan.
    pub(super) async fn check_plans(&self, work: &Work, planned: &[Planned], apply: &Apply) -> Result<()> {
        for (target, planned) in work.targets.iter().zip(planned) {
            if let Planned::Ready(proposal) = planned
                && target.role != Role::Waiting
            {
                let expect = apply.expect.get(&target.id).copied().unwrap_or(proposal.version);
                self.prepare(proposal.plan.clone(), expect, target.accept(apply), true).await?;
            }
        }
        Ok(())
    }
}
