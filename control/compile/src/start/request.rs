//! What every check knows about a start without asking a target, a source or the store.

use conveyor_model::connector::Registry;
use conveyor_model::log::PipelineState;
use conveyor_model::plan::{Plan, SinkPlan};
use conveyor_model::rebuild::{Support, is_rebuild};
use conveyor_model::runs::WriteMode;
use conveyor_model::sink::SinkConnector;
use conveyor_model::trash::Retention;

use super::Caller;
use crate::migration::{Accept, can_commit};

/// A request to start `plan`.
#[derive(Clone, Copy)]
pub(super) struct Request<'a> {
    pub(super) registry: &'a Registry,
    pub(super) caller: Caller,
    pub(super) state: &'a PipelineState,
    /// The stored plan.
    pub(super) old: Option<&'a Plan>,
    pub(super) plan: &'a Plan,
    pub(super) accept: Accept,
}

impl Request<'_> {
    /// Whether the pipeline may commit more rows while it is checked.
    pub(super) fn is_running(&self) -> bool {
        self.caller == Caller::Server && can_commit(self.state)
    }

    pub(super) fn was_rebuild(&self) -> bool {
        self.old.is_some_and(is_rebuild)
    }

    /// Whether the job has `onReset: replace`.
    pub(super) fn reset_replaces(&self) -> bool {
        self.plan.facts.reset_replaces
    }

    pub(super) fn can_replace(&self, sink: &SinkPlan) -> bool {
        Support::of(sink, self.registry).can_replace()
    }

    /// Whether the sink's own settings order it to replace its earlier rows.
    pub(super) fn is_set_to_replace(&self, sink: &SinkPlan) -> bool {
        self.connector(sink)
            .is_some_and(|connector| connector.write_mode(&sink.config, sink.delivery) == WriteMode::Replace)
    }

    /// Whether the sink's task would notice neither an older copy of its target nor the rows of another job.
    pub(super) fn needs_check_before_start(&self, sink: &SinkPlan) -> bool {
        self.connector(sink)
            .is_some_and(|connector| connector.descriptor().abilities.needs_check_before_start)
    }

    /// Whether the sink moves output that is not superseded to a trash.
    pub(super) fn has_trash(&self, sink: &SinkPlan) -> bool {
        self.connector(sink).is_some_and(|connector| connector.descriptor().abilities.trash.is_some())
    }

    /// What becomes of rows that the sink removes although they are not superseded. It continues "--accept-state-loss ".
    pub(super) fn disposal(&self, sink: &SinkPlan) -> &'static str {
        if self.has_trash(sink) && !Retention::of(self.plan).is_off() {
            "moves them to the trash"
        } else {
            "deletes them permanently"
        }
    }

    /// The sink's target, for messages.
    pub(super) fn place(&self, sink: &SinkPlan) -> String {
        let destination =
            self.connector(sink).and_then(|connector| connector.target_info(&sink.config).description);
        destination.unwrap_or_else(|| sink.name.clone())
    }

    fn connector(&self, sink: &SinkPlan) -> Option<&dyn SinkConnector> {
        Some(self.registry.sinks.get(sink.connector.as_str())?.as_ref())
    }
}
