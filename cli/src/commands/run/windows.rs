//! What the summary of a run says about `aggregate`, `top` and `join`.

use conveyor_api::windows::StepWindows;
use conveyor_engine::{Summary, completes_windows};
use conveyor_model::Result;
use conveyor_model::connector::Registry;
use conveyor_model::manifest::{Manifest, Manifests as _};
use conveyor_model::plan::Plan;
use conveyor_model::runs::{Output, Roles};
use conveyor_model::windows::Emit;
use serde_json::{Value, json};

use crate::node::Node;
use crate::summary;

/// Those steps at the end of a run.
#[derive(Clone, Default)]
pub(super) struct Windows {
    steps: Vec<StepWindows>,
    /// The steps whose results leave out the rows of earlier runs.
    own_rows_only: Vec<String>,
    /// The line about a result that lacks failed rows.
    incomplete: Option<String>,
}

/// The last committed epoch, if the plan has such steps.
pub(super) async fn last_epoch(node: &Node, plan: &Plan) -> Result<Option<Manifest>> {
    if !StepWindows::are_possible(plan) {
        return Ok(None);
    }
    match node.log.read(&plan.pipeline).await?.and_then(|state| state.committed) {
        Some(committed) => node.store.read(&plan.pipeline, &committed.manifest).await.map(Some),
        None => Ok(None),
    }
}

impl Windows {
    /// For a run that has committed `epoch`. `earlier` is the last epoch before it, if that had read its input to the end.
    pub(super) fn new(
        plan: &Plan,
        registry: &Registry,
        run: &Summary,
        epoch: &Manifest,
        earlier: Option<&Manifest>,
    ) -> Self {
        let roles = Roles::of(plan, registry);
        let nodes = plan.nodes.iter().zip(&run.nodes).filter(|(node, ran)| {
            ran.counters.folded > 0
                && earlier.is_some_and(|earlier| !completes_windows(earlier, plan, node, registry))
        });
        let own_rows_only = nodes
            .filter(|(node, _)| {
                roles.get(node.id).output() == Output::NewRows && !roles.get(node.id).keeps_input()
            })
            .filter_map(|(node, _)| node.steps.first())
            .filter(|step| step.op.incremental().is_none())
            .filter(|step| step.grouping().is_none_or(|grouping| grouping.emit == Emit::Final))
            .map(|step| step.name.clone());
        let steps = StepWindows::all(plan, epoch);
        let incomplete = summary::incomplete_result(&plan.pipeline, &steps);
        Self { steps, own_rows_only: own_rows_only.collect(), incomplete }
    }

    /// Further lines of [`summary::text`].
    pub(super) fn text(&self) -> String {
        let kept =
            "open windows are kept for the next run; a run with --final closes them when it is drained";
        self.partial_results()
            .chain(summary::open_windows(&self.steps, kept))
            .fold(String::new(), |text, line| text + "\n  " + &line)
    }

    /// A line for each step whose results leave out the rows of earlier runs, and one if a result lacks failed rows.
    pub(super) fn partial_results(&self) -> impl Iterator<Item = String> {
        let partial = self.own_rows_only.iter().map(|step| {
            format!(
                "{step}: its results cover only the rows of this run, not those of earlier runs; \
                 --reset reads all rows again"
            )
        });
        partial.chain(self.incomplete.clone())
    }

    /// Adds its keys to a [`summary::json`].
    pub(super) fn add_to(&self, mut summary: Value) -> Value {
        if !self.steps.is_empty() || !self.own_rows_only.is_empty() {
            summary["windows"] = json!(self.steps);
            summary["ownRowsOnly"] = json!(self.own_rows_only);
        }
        summary
    }
}
