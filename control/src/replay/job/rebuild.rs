//! The dead letters of a rebuild. Its runs apply their corrections again, so a replay records them.

use conveyor_api::repair::Preview;
use conveyor_model::rebuild::is_rebuild;
use conveyor_model::relational::is_script;
use conveyor_model::transform::RemoteStep;
use conveyor_model::{Error, Result};

use super::Replay;
use crate::codes;

impl Replay<'_> {
    /// Whether the engine applies recorded corrections where these dead letters have failed.
    pub(super) fn can_reapply(&self, operator: &str, raw: bool) -> bool {
        let mut steps = self.plan.nodes.iter().flat_map(|node| &node.steps);
        is_rebuild(self.plan)
            && (raw
                || steps.any(|step| {
                    step.id == operator
                        && !step.folds_rows()
                        && !step.op.properties().holds_rows
                        && step.op.keyword() != RemoteStep::KEYWORD
                }))
    }

    /// The end of a run would replace the replayed rows.
    pub(super) async fn check_rebuild_ended(&self) -> Result<()> {
        if is_rebuild(self.plan) && self.newest_manifest().await?.is_some_and(|last| !last.finished) {
            return Err(Error::bad_input(codes::REPLAY_TOO_EARLY, "the rebuild has not reached its end")
                .help("replay when it has finished"));
        }
        Ok(())
    }

    /// The error of the last run, if that was a rebuild that failed. The output is then that of an earlier run, to which these rows do not belong.
    pub(super) async fn unpublished_rebuild(&self) -> Result<Option<Error>> {
        if !is_rebuild(self.plan) {
            return Ok(None);
        }
        let Some(last) = self.newest_manifest().await? else { return Ok(None) };
        let Some(plan) = &last.plan else { return Ok(None) };
        Ok(conveyor_epoch::rebuild::failure_at(&self.node.store.get_plan(plan).await?, &last))
    }

    /// Tells the user that the corrected rows reach the output with the next run.
    pub(super) fn report_recorded(&self, preview: Preview, rows: usize, dry_run: bool) {
        let (verb, what) =
            (if dry_run { "would be" } else { "are" }, if is_script(self.plan) { "script" } else { "job" });
        self.observer.pipeline_notice(
            &self.plan.pipeline,
            format_args!(
                "the corrections of {rows} dead letters {verb} recorded, and the next run of \
                 the {what} includes these rows"
            ),
        );
        if dry_run {
            self.observer.previewed(preview);
        }
    }
}
