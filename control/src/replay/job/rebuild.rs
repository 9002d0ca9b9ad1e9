//! The dead letters of a rebuild. Its runs apply their corrections again, so a replay records them.

use std::sync::Arc;

use conveyor_engine::{Summary, SystemClock};
use conveyor_model::life::Holder;
use conveyor_model::plan::{Node, Plan, SinkPlan};
use conveyor_model::rebuild::{Support, earlier_output, for_sink, is_rebuild};
use conveyor_model::relational::is_script;
use conveyor_model::sink::{NoStaging, SinkContext};
use conveyor_model::transform::RemoteStep;
use conveyor_model::{Error, Incarnation, Result};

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
    pub(super) fn report_recorded(&self, rows: usize, dry_run: bool) {
        let (verb, what) =
            (if dry_run { "would be" } else { "are" }, if is_script(self.plan) { "script" } else { "job" });
        self.observer.pipeline_notice(
            &self.plan.pipeline,
            format_args!(
                "the corrections of {rows} dead letters {verb} recorded, and the next run of \
                 the {what} includes these rows"
            ),
        );
    }

    /// Tells the sinks of a rebuild how many rows a replay has added. The next run would take them for those of another writer.
    pub(super) async fn hand_over_to_rebuild(&self, replay: &Plan, end: &Summary) {
        for (node, sink) in self.plan.sinks().filter(|_| is_rebuild(self.plan)) {
            let mut done = replay.nodes.iter().zip(&end.nodes);
            let rows =
                done.find(|(own, _)| own.name == node.name).map_or(0, |(_, done)| done.totals.rows_out);
            if rows > 0
                && let Err(error) = self.adopt(node, sink, rows).await
            {
                tracing::warn!(
                    "the next run may need `existing: replace` on the sink `{}`: {error}",
                    sink.name
                );
            }
        }
    }

    async fn adopt(&self, node: &Node, sink: &SinkPlan, rows: u64) -> Result<()> {
        let Some(connector) = self.registry.sinks.get(sink.connector.as_str()) else { return Ok(()) };
        // The committer only changes a count, which does not record who has written it.
        let by = Holder { life: String::new(), incarnation: Incarnation(0), start: String::new() };
        if !Support::of(sink, self.registry).can_replace() {
            return Ok(());
        }
        let context = SinkContext {
            pipeline: self.plan.pipeline.clone(),
            name: sink.name.as_str().into(),
            config: sink.config.clone(),
            schema: node.schema.clone(),
            incarnation: Incarnation(0),
            mode: self.plan.mode,
            delivery: sink.delivery,
            subtask: 0,
            parallelism: node.parallelism,
            forgotten: None,
            rebuild: for_sink(self.plan, sink, self.registry, by),
            earlier_output: earlier_output(self.plan, sink, self.registry),
            clock: Arc::new(SystemClock::new()),
        };
        let mut committer = connector.committer(context, Arc::new(NoStaging)).await?;
        match committer.as_rebuildable() {
            Some(target) => target.adopt_replayed(rows).await,
            None => Ok(()),
        }
    }
}
