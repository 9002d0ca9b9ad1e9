//! Opens the source of a task.

use std::sync::Arc;

use conveyor_epoch::Backoff;
use conveyor_model::facts::Upserts;
use conveyor_model::plan::{Late, Node, SourcePlan};
use conveyor_model::rebuild::is_rebuild;
use conveyor_model::runs::Queries;
use conveyor_model::source::{Source, SourceContext, Usage};
use conveyor_model::{Error, Result, TaskId, Watermark};

use super::Builder;
use crate::corrections::{InputCorrector, RecordCorrector};
use crate::event_time::first_time;
use crate::operators::time_reader::TimeReader;
use crate::task::source::dropped::DroppedValues;
use crate::{codes, topology};

impl Builder<'_> {
    /// What the source is opened with, and what corrects its rows.
    pub(super) fn source_context(
        &self,
        node: &Node,
        source: &SourcePlan,
        id: TaskId,
    ) -> (SourceContext, Option<InputCorrector>) {
        let mut context = SourceContext {
            pipeline: self.plan().pipeline.clone(),
            name: source.name.as_str().into(),
            config: source.config.clone(),
            full_schema: DroppedValues::new(self.plan(), source, &self.components.registry).schema,
            projection: source.projection.clone(),
            predicate: source.predicate.clone(),
            mode: self.plan().mode,
            ordered: source.event_time.is_some(),
            subtask: id.subtask,
            parallelism: node.parallelism,
            batch_rows: self.shared.config.batch_rows,
            restore: self.restored.positions(&node.name),
            clock: self.shared.clock.clone(),
            usage: Usage::default(),
        };
        let corrector = self.corrections.as_ref().and_then(|all| InputCorrector::new(all, &mut context));
        (context, corrector)
    }

    pub(super) fn record_corrector(
        &self,
        node: &Node,
        source: &SourcePlan,
        id: TaskId,
    ) -> Option<RecordCorrector> {
        let connector = self.components.registry.sources.get(source.connector.as_str())?;
        Some(RecordCorrector::new(
            self.corrections.clone()?,
            connector.clone(),
            self.source_context(node, source, id).0,
        ))
    }

    pub(super) async fn source(
        &self,
        node: &Node,
        source: &SourcePlan,
        id: TaskId,
    ) -> Result<Box<dyn Source>> {
        let connector = self.components.registry.sources.get(source.connector.as_str()).ok_or_else(|| {
            Error::bad_input(
                codes::CONNECTOR_MISSING,
                format!("there is no source connector {}", source.connector),
            )
            .at(&source.name)
        })?;
        let waits = self.metrics.node(node.id).waits().clone();
        let mut backoff = Backoff::new(source.retry).told(waits.place());
        let usage = self.usage(node, source, id, connector.descriptor().abilities.files.is_some())?;
        loop {
            let context = SourceContext { usage: usage.clone(), ..self.source_context(node, source, id).0 };
            match connector.open(context, Some(self.restored.records(&node.name))).await {
                Ok(mut opened) => {
                    opened.set_waiting(waits.place());
                    return Ok(opened);
                }
                Err(error) => tokio::time::sleep(backoff.after(error.at(&source.name))?).await,
            }
        }
    }

    fn usage(&self, node: &Node, source: &SourcePlan, id: TaskId, reads_files: bool) -> Result<Usage> {
        let plan = self.plan();
        let registry = &self.components.registry;
        let mut usage = Usage {
            applied_by: topology::applied_by(plan, node.id, registry),
            migration: topology::migration(plan, node.id, registry),
            missing_tables: self.restored.empty.missing_tables(source),
            allows_repeats: Queries::of(plan, registry) == Some(Queries::AskedAgain),
            upserts: Upserts::of(plan, registry).filter(|_| reads_files),
            is_rebuild: is_rebuild(plan),
            ..Usage::default()
        };
        if let Some(event_time) = &source.event_time {
            usage.feeds_versions = event_time.late == Late::Keep
                && self.restored.marks.task(id) == Watermark::MIN
                && topology::feeds_only_versions(plan, node.id);
            let reader = Arc::new(TimeReader::with_clock(plan, node, Some(&self.shared.clock))?);
            usage.first_event_time = Some(first_time(event_time, reader, self.shared.clock.clone()));
        }
        Ok(usage)
    }
}
