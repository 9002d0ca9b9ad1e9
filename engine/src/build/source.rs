//! Opens the source of a task.

use std::sync::Arc;

use conveyor_epoch::Backoff;
use conveyor_model::facts::{ConfigFact, Upserts};
use conveyor_model::plan::{Late, Node, SourcePlan};
use conveyor_model::rebuild::is_rebuild;
use conveyor_model::runs::Queries;
use conveyor_model::source::{Source, SourceContext};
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
        let reads_files = connector.descriptor().abilities.files.is_some();
        let upserts = Upserts::of(self.plan(), &self.components.registry).filter(|_| reads_files);
        loop {
            let (mut context, _) = self.source_context(node, source, id);
            if let Some(upserts) = &upserts {
                ConfigFact::UPSERTS.set(&mut context.config, upserts);
            }
            match connector.open_with_records(context, self.restored.records(&node.name)).await {
                Ok(mut opened) => {
                    if let Some(keys) = topology::applied_by(self.plan(), node.id, &self.components.registry)
                    {
                        opened.set_applied(keys);
                    }

                    opened.set_migration(topology::migration(
                        self.plan(),
                        node.id,
                        &self.components.registry,
                    ));
                    if let Some(names) = self.restored.empty.missing_tables(source) {
                        opened.set_missing_tables(&names);
                    }
                    opened.set_waiting(waits.place());
                    if is_rebuild(self.plan()) {
                        opened.set_rebuild();
                    }
                    if Queries::of(self.plan(), &self.components.registry) == Some(Queries::AskedAgain) {
                        opened.allow_repeats();
                    }
                    if let Some(event_time) = &source.event_time {
                        if event_time.late == Late::Keep
                            && self.restored.marks.task(id) == Watermark::MIN
                            && topology::feeds_only_versions(self.plan(), node.id)
                        {
                            opened.set_versions();
                        }
                        let reader =
                            Arc::new(TimeReader::with_clock(self.plan(), node, Some(&self.shared.clock))?);
                        opened.set_first_event_time(first_time(
                            event_time,
                            reader,
                            self.shared.clock.clone(),
                        ));
                    }
                    return Ok(opened);
                }
                Err(error) => tokio::time::sleep(backoff.after(error.at(&source.name))?).await,
            }
        }
    }
}
