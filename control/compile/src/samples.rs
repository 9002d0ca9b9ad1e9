//! Gives a transform that is planned the first rows of its input, and the columns that it had before.

use arrow_array::RecordBatch;
use arrow_schema::SchemaRef;
use async_trait::async_trait;
use conveyor_model::PipelineId;
use conveyor_model::connector::Registry;
use conveyor_model::plan::Plan;
use conveyor_model::transform::{InputSample, TransformRequest};
use conveyor_planner::{Answers, Catalog, Objects};
use futures::future::BoxFuture;

/// Runs the start of a [plan of a transform's input](conveyor_planner::input_plan), and returns the rows that reach its sink.
/// `None` if it cannot be run without side effects.
pub type ReadSample = for<'a> fn(Plan, &'a Registry) -> BoxFuture<'a, Option<RecordBatch>>;

pub(crate) struct Sample<'a> {
    pub(crate) read: Option<ReadSample>,
    pub(crate) objects: &'a Objects,
    pub(crate) id: &'a PipelineId,
    pub(crate) catalog: &'a Catalog,
    pub(crate) answers: &'a Answers,
    pub(crate) request: &'a TransformRequest,
    /// The plan whose output this run continues.
    pub(crate) earlier: Option<&'a Plan>,
}

#[async_trait]
impl InputSample for Sample<'_> {
    async fn rows(&self) -> Option<RecordBatch> {
        let Self { read, objects, id, catalog, answers, request, .. } = *self;
        read?(conveyor_planner::input_plan(objects, id, catalog, answers, &request.name)?, &catalog.registry)
            .await
    }

    fn earlier_output(&self) -> Option<SchemaRef> {
        let mut steps = self.earlier?.nodes.iter().flat_map(|node| &node.steps);
        Some(steps.find(|step| *step.id == *self.request.name)?.output.clone())
    }
}
