//! Plans a running pipeline again when a table's types have changed, or the target of a result was emptied.

use std::sync::Arc;

use conveyor_compile::migration::Accept;
use conveyor_engine::{Shutdown, Summary};
use conveyor_model::{Error, Result};
use conveyor_planner::{Objects, Severity};

use super::accept::Accepted;
use super::pipeline::{PipelineRun, Resources};
use crate::args::RunArgs;
use crate::node::Node;
use crate::{codes, manifests};

/// Plans in a row that may turn out to be the current one. A migration can be undone before it is planned for.
const UNCHANGED: usize = 3;

/// The manifests as they were when the run started.
pub(super) struct Replanner<'a> {
    pub(super) args: &'a RunArgs,
    pub(super) objects: &'a Objects,
}

impl Replanner<'_> {
    /// Runs a pipeline, and again with a new plan whenever its plan is outdated.
    pub(super) async fn run(
        &self,
        one: &PipelineRun,
        resources: &Resources<'_>,
        shutdown: &Shutdown,
    ) -> Result<Summary> {
        let mut unchanged = 0;
        loop {
            let version = one.current().version;
            match one.run(resources, shutdown.clone()).await {
                Err(error) if error.code() == codes::PLAN_OUTDATED && unchanged < UNCHANGED => {
                    tracing::warn!(pipeline = %one.id, "{}, so the pipeline is planned again", error.message());
                    self.replan(one, resources, &error).await?;
                    unchanged = if one.current().version == version { unchanged + 1 } else { 0 };
                }
                ended => return ended,
            }
        }
    }

    async fn replan(&self, one: &PipelineRun, resources: &Resources<'_>, why: &Error) -> Result<()> {
        let (node, registry) = (resources.node, resources.registry);
        let known =
            manifests::selection(&self.args.files, true, Node::continued(&self.args.data, registry).await)?;
        let plan = conveyor_compile::manifests::recompile(self.objects, &one.id, &known, registry)
            .await
            .map_err(|all| {
                let Some(first) = all.into_iter().find(|one| one.severity == Severity::Error) else {
                    return why.duplicate();
                };
                let advice = first.help.map_or(String::new(), |help| format!(" ({help})"));
                Error::bad_input(
                    first.code,
                    format!("the manifest no longer fits the database: {}{advice}", first.message),
                )
                .in_split(format!("{}:{}:{}", first.file, first.line, first.column))
                .because(why.message().to_owned())
                .help("edit the manifest and run it again; the target keeps the last result until then")
            })?;
        let (plan, version, _) =
            Accepted::check(node, registry, plan, Accept::default()).await?.register(node, registry).await?;
        one.prepare(Arc::new(plan), version);
        Ok(())
    }
}
