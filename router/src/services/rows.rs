//! The leader's side of a request for rows: chooses sidecars, and returns an answer's bytes unread.

use std::collections::{BTreeMap, BTreeSet};

use conveyor_api::row_request::{RowOperation, RowRequest};
use conveyor_api::rows::Rows;
use conveyor_model::connector::Registry;
use conveyor_model::plan::{Node, NodeInput, NodeOutput, Plan};
use conveyor_model::{Error, NodeId, Result};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::inquiry::{INQUIRY_WITHIN, inquire, wait_for_hosts};
use super::{Need, allowed, needs};
use crate::codes;
use crate::controller::view;
use crate::hub::Leading;
use crate::sidecars::Sidecar;

/// Sidecars that a tap asks at once.
const MAX_TAPPED: usize = 8;

/// A request, and which sidecars may answer it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct RowInquiry {
    pub(crate) hosts: RowHosts,
    pub(crate) request: RowRequest,
}

/// The sidecars that may answer a request.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum RowHosts {
    /// Those that send on this link.
    Senders(String),
    /// Those that are not limited to their own services, and have all of this.
    Able(Requirements),
}

/// What a sidecar must have.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Requirements {
    labels: BTreeMap<String, String>,
    connectors: BTreeSet<String>,
    services: Vec<Need>,
}

impl RowHosts {
    pub(crate) fn of(plan: &Plan, operation: &RowOperation, registry: &Registry) -> Self {
        let mut required = Requirements { labels: plan.placement.labels.clone(), ..Requirements::default() };
        match operation {
            RowOperation::Tap { link, .. } => return Self::Senders(link.clone()),
            RowOperation::Replay { body, .. } | RowOperation::Correct { body, .. } => {
                for node in nodes_from(plan, body.filter.step_id.as_deref()) {
                    required.add(plan, node, registry);
                }
            }
            _ => {}
        }
        Self::Able(required)
    }
}

/// The node that sends on a link of the plan's graph.
pub(crate) fn sender(plan: &Plan, link: &str) -> Option<NodeId> {
    let is_fused = |node: &&Node| node.stage_ids().iter().rev().skip(1).any(|stage| stage == link);
    let edge = plan.edges.iter().find(|edge| edge.name == link);
    edge.map(|edge| edge.from).or_else(|| plan.nodes.iter().find(is_fused).map(|node| node.id))
}

/// The node of a step and those after it; all nodes if there is no such step.
fn nodes_from<'a>(plan: &'a Plan, step: Option<&str>) -> Vec<&'a Node> {
    let has =
        |node: &Node| step.is_some_and(|id| node.name == id || node.steps.iter().any(|step| step.id == id));
    let mut found: Vec<&Node> = Vec::new();
    for node in &plan.nodes {
        if has(node) || plan.edges.iter().any(|e| e.to == node.id && found.iter().any(|n| n.id == e.from)) {
            found.push(node);
        }
    }
    if found.is_empty() { plan.nodes.iter().collect() } else { found }
}

impl Requirements {
    /// Adds what a replay through this node needs.
    fn add(&mut self, plan: &Plan, node: &Node, registry: &Registry) {
        if let NodeInput::Source(source) = &node.input {
            self.connectors.insert(source.connector.clone());
        }
        if let NodeOutput::Sink(sink) = &node.output {
            self.connectors.insert(sink.connector.clone());
        }
        for step in &node.steps {
            if let Some(name) = step.op.lookup_table() {
                self.connectors.extend(plan.lookups.get(name).map(|table| table.connector.clone()));
            }
        }
        // A replay does not contact the source's service.
        self.services.extend(needs(plan, &Node { input: NodeInput::Edges, ..node.clone() }, registry));
    }

    /// The ids of the sidecars that meet the requirements, at least one.
    ///
    /// # Errors
    /// What is missing, as a continuation of "it needs ".
    pub(crate) fn hosts(&self, mut sidecars: Vec<&Sidecar>) -> Result<BTreeSet<String>, String> {
        let mut keep = |what: &str, has: &dyn Fn(&Sidecar) -> bool| {
            sidecars.retain(|sidecar| has(sidecar));
            if sidecars.is_empty() { Err(format!("an attached sidecar {what}")) } else { Ok(()) }
        };
        keep("without --only-services", &|s| !s.hello.only_services)?;
        for (key, value) in &self.labels {
            keep(&format!("with the label {key}={value}"), &|s| s.hello.labels.get(key) == Some(value))?;
        }
        keep("of the routers' release", &|s| s.hello.serves_rows)?;
        for name in &self.connectors {
            keep(&format!("with the connector {name}"), &|s| super::has_connector(s, name))?;
        }
        allowed(&self.services, &sidecars).map_err(|missing| {
            format!("one sidecar without --only-services for all its steps, and so {missing}")
        })
    }
}

impl RowInquiry {
    /// The JSON of the REST response.
    ///
    /// # Errors
    /// `no-sidecar-for-rows`, `not-running` for a tap, `sidecar-unanswered`, or the sidecar's error.
    pub(crate) async fn answer(&self, leading: &Leading) -> Result<Vec<u8>> {
        let id = &self.request.pipeline;
        let hosts =
            wait_for_hosts(leading, || view::Question::RowHosts(id.clone(), self.hosts.clone())).await?;
        let hosts = hosts.map_err(|missing| {
            Error::unavailable(codes::NO_SIDECAR_FOR_ROWS, format!("the request needs {missing}"))
                .in_pipeline(id)
                .help("start or upgrade such a sidecar, or use `conveyorctl dlq` or `conveyorctl tap`")
        })?;
        let RowHosts::Senders(link) = &self.hosts else { return self.ask(leading, &hosts[0]).await };
        // Rows may pass on only one of the senders.
        let no_rows = serde_json::to_vec(&Rows::default()).expect("rows are JSON with text keys");
        let mut answers: FuturesUnordered<_> =
            hosts.iter().take(MAX_TAPPED).map(|host| self.ask(leading, host)).collect();
        let mut result =
            Err(Error::unavailable(codes::NOT_RUNNING, format!("the link `{link}` is not running"))
                .in_pipeline(id)
                .help("try again once the pipeline runs its current plan"));
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(rows) if rows != no_rows => return Ok(rows),
                answer => result = result.or(answer),
            }
        }
        result
    }

    async fn ask(&self, leading: &Leading, sidecar: &str) -> Result<Vec<u8>> {
        let answer = timeout(INQUIRY_WITHIN, inquire(leading, sidecar, "", &self.request)).await;
        answer.ok().flatten().unwrap_or_else(|| {
            let why = format!("sidecar {sidecar} gave no answer");
            Err(Error::unavailable(codes::SIDECAR_UNANSWERED, why).help("try again"))
        })
    }
}
