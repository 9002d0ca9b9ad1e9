//! Lets a job read a corrected file again although older input is gone: it returns to the end of the run before that file.

use conveyor_api::savepoints::RewindBody;
use conveyor_model::log::{Log, PipelineState};
use conveyor_model::manifest::Manifest;
use conveyor_model::plan::Plan;
use conveyor_model::rebuild::is_rebuild;
use conveyor_model::trash::Retention;
use conveyor_model::{Error, Result};

use crate::migration::Accept;
use crate::start::{Checks, input};

impl Checks<'_> {
    /// Gives the error `file-changed` of a stopped pipeline advice that the checks would accept. Changes nothing.
    pub async fn advise_on_changed_file(&self, log: &dyn Log, plan: &Plan, error: Error) -> Error {
        const OTHER_CHANGES: &str =
            "For a file that grows, set `follow: true`; for a new delivery, `onReplace: read`";
        let Ok(Some(state)) = log.read(&plan.pipeline).await else { return error };
        let reset = Accept { reset: true, state_loss: false };
        if is_rebuild(plan) || self.admit(&state, Some(plan), plan.clone(), reset).await.is_ok() {
            return error;
        }
        let last = self.store.last_restore(&plan.pipeline).await.ok().flatten();
        error.help(match self.savepoint_before_change(log, &state, plan).await {
            // The same `--from-savepoint` would do nothing.
            Ok(Some(name)) if last.is_some_and(|last| last.savepoint == name) => format!(
                "if the file is another correction, run `conveyorctl rollback {} --savepoint {name}`, and then the job. {OTHER_CHANGES}",
                plan.pipeline
            ),
            Ok(Some(name)) => format!(
                "if the file is a correction, run once with `--from-savepoint {name}`. That reads the files since then \
                 again, {} the output files that they gave, and keeps older output. {OTHER_CHANGES}",
                if Retention::of(plan).is_off() { "deletes" } else { "moves to the trash" },
            ),
            _ => format!(
                "to continue, move the file out of `path`; its earlier rows stay. To replace them, also delete them from the \
                 output, and add a copy of the file under a new name. {OTHER_CHANGES}"
            ),
        })
    }

    /// The newest savepoint from before a file that has changed, if the pipeline can return to it without a flag.
    async fn savepoint_before_change(
        &self,
        log: &dyn Log,
        state: &PipelineState,
        plan: &Plan,
    ) -> Result<Option<String>> {
        let Some((last, _)) = self.checkpoint(state, Some(plan)).await? else { return Ok(None) };
        for savepoint in self.store.savepoints(&plan.pipeline).await?.into_iter().rev() {
            if self.has_changed_since(&savepoint.manifest, &last, plan).await? {
                let mut request = RewindBody::default();
                request.savepoint = savepoint.name;
                let restore = self.restore(log, &plan.pipeline, Some(plan.clone()), &request).await;
                return Ok(restore.ok().map(|_| request.savepoint));
            }
        }
        Ok(None)
    }

    /// Whether input that was read between two checkpoints is no longer as it was.
    async fn has_changed_since(&self, saved: &Manifest, last: &Manifest, plan: &Plan) -> Result<bool> {
        for (node, source) in plan.sources() {
            let Some(connector) = self.targets.registry.sources.get(source.connector.as_str()) else {
                continue;
            };
            let then = input::saved(self, saved, plan.mode, node, source).await?;
            let mut now = input::saved(self, last, plan.mode, node, source).await?;
            now.1.must_be_unchanged = true;
            if connector.find_missing_since(&then, &now).await?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
