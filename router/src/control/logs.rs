//! The recent log lines of all processes.

use conveyor_model::{Error, PipelineId, Result};

use super::forward::{LeaderClient, Question};
use super::{Backend, Control};
use crate::codes;
use crate::logs::page::{Excerpt, LogLines, LogQuery};
use crate::logs::{LineFilter, LogLine};
use crate::manifests::NAMESPACE;

impl Control {
    /// Recent log lines of routers and sidecars, from all routers that respond.
    ///
    /// # Errors
    /// `unknown-pipeline`, `unknown-node` or `unknown-process` if there are no lines because the filter names
    /// something that does not exist; or if no leader responds to check that.
    pub async fn logs(&self, wanted: LineFilter) -> Result<Vec<LogLine>> {
        Ok(self.log_page(LogQuery { filter: wanted, ..LogQuery::default() }).await?.items)
    }

    /// Like [`Control::logs`], with more filters and a cursor.
    pub(crate) async fn log_page(&self, mut query: LogQuery) -> Result<LogLines> {
        if let Some(name) = query.filter.pipeline.as_mut().filter(|name| !name.contains('/')) {
            *name = format!("{NAMESPACE}/{name}");
        }
        if let Some((namespace, _)) = query.filter.pipeline.as_ref().and_then(|id| id.split_once('/')) {
            self.namespaces().require(namespace)?;
        }
        query.namespaces = self.namespaces().limit().cloned();
        let page = match self.backend() {
            Backend::Cluster(routers) => of_cluster(routers, &query).await,
            Backend::Standalone(own) => query.page(own.logs.excerpts(&query)),
        };
        if page.items.is_empty() && query.cursor.is_none() {
            self.check_log_filter(&query.filter).await?;
        }
        Ok(page)
    }

    /// Checks that everything the filter names exists.
    async fn check_log_filter(&self, wanted: &LineFilter) -> Result<()> {
        if let Some(process) = &wanted.process {
            let router = |id: &str| {
                id.parse::<u64>().is_ok_and(|id| self.own_status().routers.iter().any(|r| r.id == id))
            };
            let known = match process.strip_prefix("router ") {
                Some(id) => router(id),
                None => self.sidecars().await?.iter().any(|s| s.id == *process),
            };
            if !known {
                let why = format!("the cluster has no process `{}`", process.escape_debug());
                return Err(Error::bad_input(codes::UNKNOWN_PROCESS, why)
                    .help("`cluster status` shows them; a router is called `router 1`"));
            }
        }
        let Some(pipeline) = &wanted.pipeline else { return Ok(()) };
        let (namespace, name) = pipeline.split_once('/').unwrap_or((NAMESPACE, pipeline));
        let id = PipelineId::new(namespace, name);
        let plan = self.plan_of(&id, None).await?;
        match &wanted.step {
            Some(step) if plan.nodes.iter().all(|node| node.name != *step) => {
                let names: Vec<&str> = plan.nodes.iter().map(|node| node.name.as_str()).collect();
                let why = format!("the plan has no node `{}`", step.escape_debug());
                let within = plan.nodes.iter().find(|node| node.steps.iter().any(|s| s.name == *step));
                let help = match within {
                    Some(node) => format!("that step runs in the node {}", node.name),
                    None => format!("these are: {}", names.join(", ")),
                };
                Err(Error::bad_input(codes::UNKNOWN_NODE, why).in_pipeline(&id).help(help))
            }
            _ => Ok(()),
        }
    }
}

async fn of_cluster(routers: &LeaderClient, query: &LogQuery) -> LogLines {
    let others: Vec<Vec<Excerpt>> = routers.ask_others(&Question::LogExcerpts(query.clone())).await;
    query.page(others.into_iter().flatten().chain(routers.hub().logs.excerpts(query)).collect())
}
