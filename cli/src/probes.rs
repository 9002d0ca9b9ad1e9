//! Tests the connections of pipelines from this machine: every source, lookup and sink, concurrently.

use std::time::Duration;

use conveyor_model::connector::{Probe, Registry};
use conveyor_model::plan::{NodeOutput, Plan};
use conveyor_model::sink::SinkRequest;
use conveyor_model::source::{DiscoverRequest, SourceConnector};
use conveyor_model::{Error, PipelineId, Result};
use futures::future::{BoxFuture, join_all};
use serde_json::{Value, json};

use crate::codes;
use crate::manifests::{Failure, Loaded};
use crate::output::{self, talk};

/// Timeout for one system.
const WITHIN: Duration = Duration::from_secs(30);

/// The result of one connection test.
pub(crate) struct Tried {
    /// The pipeline that it belongs to.
    pub pipeline: PipelineId,
    /// `source`, `lookup` or `sink`.
    pub role: &'static str,
    /// Its name in the manifest.
    pub name: String,
    /// Its connector.
    pub connector: String,
    /// What was seen, or what is missing.
    pub result: Result<Probe>,
}

/// Tries all connections of compiled pipelines.
pub(crate) async fn try_all(loaded: &Loaded, registry: &Registry) -> Vec<Tried> {
    let tries = loaded.compiled.iter().flat_map(|compiled| {
        let plan = &compiled.plan;
        let found = loaded.objects.discoveries(&plan.pipeline);
        let sources = found.sources.iter().cloned().map(|(connector, request)| {
            let name = request.name.to_string();
            let there = registry.sources.get(connector.as_str()).cloned();
            let all = Vec::from_iter(
                found.sources.iter().filter(|(of, _)| *of == connector).map(|(_, other)| other.clone()),
            );
            let work = async move { Some(probe_source(&*there?, &request, &all).await) };
            one(plan, "source", name, connector, Box::pin(work))
        });
        let lookups = found.lookups.into_iter().map(move |(connector, request)| {
            let name = request.name.to_string();
            let there = registry.lookups.get(connector.as_str()).cloned();
            let work = async move { Some(there?.test_connection(&request).await) };
            one(plan, "lookup", name, connector, Box::pin(work))
        });
        sources.chain(lookups).chain(sinks(plan, registry)).collect::<Vec<_>>()
    });
    join_all(tries.collect::<Vec<_>>()).await
}

/// `all` are the pipeline's sources with this connector.
async fn probe_source(
    connector: &dyn SourceConnector,
    request: &DiscoverRequest,
    all: &[DiscoverRequest],
) -> Result<Probe> {
    let probe = connector.test_connection(request).await?;
    if let Some(replica) = connector.replica_support().filter(|_| all.len() > 1) {
        replica
            .check_capacity(&request.config, &Vec::from_iter(all.iter().map(|of| (&*of.name, &of.config))))
            .await?;
    }
    Ok(probe)
}

/// Warns of the sinks whose existing targets cannot give their guarantee. A plan needs no target, so errors are left to the connection test.
pub(crate) async fn warn_of_guarantees(plan: &Plan, registry: &Registry) {
    for (connector, request) in sink_requests(plan) {
        let Some(sink) = registry.sinks.get(connector).and_then(|sink| sink.replica_support()) else {
            continue;
        };
        if let Ok(Ok(Some(guarantee))) =
            tokio::time::timeout(WITHIN / 3, sink.weaker_guarantee(&request)).await
        {
            talk(format_args!("warning: sink {}: {guarantee}", request.name));
        }
        if let Ok(Ok(warnings)) = tokio::time::timeout(WITHIN / 3, sink.narrower_columns(&request)).await {
            for warning in warnings {
                talk(format_args!("warning: sink {}: {warning}", request.name));
            }
        }
    }
}

/// Each sink of a plan, with the name of its connector.
pub(crate) fn sink_requests(plan: &Plan) -> impl Iterator<Item = (&str, SinkRequest)> {
    plan.nodes.iter().filter_map(move |node| {
        let NodeOutput::Sink(sink) = &node.output else { return None };
        let request = SinkRequest::of(plan, node, sink);
        Some((sink.connector.as_str(), request))
    })
}

fn sinks<'a>(plan: &'a Plan, registry: &'a Registry) -> impl Iterator<Item = BoxFuture<'a, Tried>> {
    sink_requests(plan).map(move |(connector, request)| {
        let (name, there) = (request.name.to_string(), registry.sinks.get(connector).cloned());
        let work = async move { Some(there?.test_connection(&request).await) };
        one(plan, "sink", name, connector.to_owned(), Box::pin(work))
    })
}

/// `work` returns `None` if the process has no such connector.
fn one<'a>(
    plan: &'a Plan,
    role: &'static str,
    name: String,
    connector: String,
    work: BoxFuture<'a, Option<Result<Probe>>>,
) -> BoxFuture<'a, Tried> {
    Box::pin(async move {
        let result = match tokio::time::timeout(WITHIN, work).await {
            Ok(Some(result)) => result,
            Ok(None) => Err(Error::bad_input(
                codes::CONNECTOR_MISSING,
                format!("this process has no {role} connector {connector}"),
            )),
            Err(_) => {
                let why = format!("there was no answer within {} seconds", WITHIN.as_secs());
                Err(Error::unavailable(codes::NO_ANSWER, why)
                    .help("check the address, and whether this machine may reach it"))
            }
        };
        let result = result.map_err(|e| e.at(&name).in_pipeline(&plan.pipeline));
        Tried { pipeline: plan.pipeline.clone(), role, name, connector, result }
    })
}

/// One line of text output: `ok    sink out (file): out may be listed and written`.
pub(crate) fn line(tried: &Tried) -> String {
    let Tried { role, name, connector, result, .. } = tried;
    match result {
        Ok(probe) if probe.seen.is_empty() => {
            format!("-     {role} {name} ({connector}): cannot be tried before it runs")
        }
        Ok(probe) => format!("ok    {role} {name} ({connector}): {}", probe.seen.join("; ")),
        Err(error) => format!("fails {role} {name} ({connector}): {}", error.message()),
    }
}

/// The result as a JSON document.
pub(crate) fn document(tried: &Tried) -> Value {
    let mut document = json!({
        "namespace": tried.pipeline.namespace,
        "pipeline": tried.pipeline.name,
        "role": tried.role,
        "name": tried.name,
        "connector": tried.connector,
        "ok": tried.result.is_ok(),
    });
    match &tried.result {
        Ok(probe) => document["seen"] = json!(probe.seen),
        Err(error) => {
            document["code"] = error.code().into();
            document["message"] = error.to_string().into();
        }
    }
    document
}

/// Prints one line per result.
///
/// # Errors
/// When standard output cannot be written.
pub(crate) fn show(all: &[Tried]) -> Result<()> {
    let mut of = None;
    for tried in all {
        if of != Some(&tried.pipeline) {
            output::line(&tried.pipeline.to_string())?;
            of = Some(&tried.pipeline);
        }
        output::line(&format!("  {}", line(tried)))?;
    }
    Ok(())
}

/// Reports each failure with its cause and suggested fix, and returns the first.
///
/// # Errors
/// The first connection that fails.
pub(crate) fn conclude(all: Vec<Tried>) -> Result<(), Failure> {
    let mut failed = all.into_iter().filter_map(|tried| tried.result.err());
    let Some(first) = failed.next() else { return Ok(()) };
    failed.for_each(|error| talk(format_args!("error: {error}")));
    Err(first.into())
}
