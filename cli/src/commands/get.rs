//! `get`: lists the pipelines of a data directory or cluster, with their status.

use std::collections::BTreeMap;
use std::time::Duration;

use conveyor_api::activity::NodeWait;
use conveyor_api::client::Typed;
use conveyor_api::open::PipelineSummary;
use conveyor_api::status::ServiceInstance;
use conveyor_api::views::{ObjectKind, PlanObject};
use conveyor_model::facts::message::ErrorText;
use conveyor_model::log::PipelineState;
use conveyor_model::{Epoch, Error, PipelineId, Result, Watermark};
use conveyor_router::rest::objects;
use serde_json::{Value, json};

use crate::args::{Format, GetArgs, Listed};
use crate::cluster::{Client, context};
use crate::codes;
use crate::manifests::Failure;
use crate::node::Node;
use crate::output::{self, Listing, or_dash, talk};

const HEADER: [&str; 6] = ["PIPELINE", "PHASE", "PLAN", "EPOCH", "WATERMARK", "REASON"];

/// Polling interval for `--watch`.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// One pipeline, as it is shown.
#[derive(Debug, Clone)]
struct Row {
    id: PipelineId,
    cells: [String; 6],
    document: Value,
}

/// Lists pipelines; with `--watch`, continues until interrupted.
pub(super) async fn run(args: &GetArgs) -> Result<(), Failure> {
    if args.kind() == Some(Listed::Services) {
        return services(args).await;
    }
    if args.kind() == Some(Listed::Objects) {
        return super::objects::list(args).await;
    }
    let target =
        context::target_unless(&args.data, &args.cluster)?.or_else(|| context::local_unless(&args.data));
    let client = target.map(|target| Client::new(&target)).transpose()?;
    if let Some(Listed::Parts(kind)) = args.kind() {
        return parts(args, kind, client.as_ref()).await;
    }
    let mut all =
        select(args, fetch(args, client.as_ref()).await?).map_err(|e| suggest_schemas(args.name(), e))?;
    let mut listing = Listing::new(HEADER);
    if !args.watch {
        if let Some(client) = client.as_ref().filter(|_| args.output == Format::Text) {
            show_waits(client, &mut all).await;
        }
        return show(&mut listing, &all, args.output);
    }
    // A stream of documents cannot be one array.
    let format = if args.output == Format::Text { Format::Text } else { Format::Ndjson };
    show(&mut listing, &all, format)?;
    let mut before: BTreeMap<PipelineId, Row> = all.into_iter().map(|one| (one.id.clone(), one)).collect();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let now = fetch(args, client.as_ref()).await?.into_iter().filter(|one| args.means(&one.id));
        let now: BTreeMap<PipelineId, Row> = now.map(|one| (one.id.clone(), one)).collect();
        let changes = changes(&before, &now);
        if !changes.is_empty() {
            show(&mut listing, &changes, format)?;
        }
        before = now;
    }
}

/// Shows the longest wait of each running pipeline that has no other reason.
async fn show_waits(client: &Client, all: &mut [Row]) {
    // The list is still right without waits.
    let Ok(overview) = client.overview().await else { return };
    let waits: BTreeMap<_, _> = overview
        .items
        .iter()
        .filter_map(|item| Some((item.summary.id(), item.figures.waits.first()?)))
        .collect();
    for Row { id, cells: [.., reason], .. } in all {
        if let Some(wait) = waits.get(id).filter(|_| reason.is_empty()) {
            *reason = describe_wait(wait);
        }
    }
}

fn describe_wait(NodeWait { node, wait }: &NodeWait) -> String {
    format!("{node} has waited {:.0} s: {}", wait.seconds, advice_first(&wait.reason))
}

/// Lists what the sidecars of a cluster have found.
async fn services(args: &GetArgs) -> Result<(), Failure> {
    let mut all = super::client(&args.cluster)?.services().await?;
    all.retain(|one| args.name().is_none_or(|name| one.value.service.name.as_deref() == Some(name)));
    if args.output != Format::Text {
        return Ok(output::documents(all.into_iter().map(|one| one.json).collect(), args.output)?);
    }
    let rows = all.into_iter().map(|one| {
        let ServiceInstance { sidecar, service: s } = one.value;
        [or_dash(s.name), or_dash(s.kind), or_dash(s.version), s.protocol, s.address, sidecar]
    });
    Ok(Listing::new(["SERVICE", "KIND", "VERSION", "PROTOCOL", "ADDRESS", "SIDECAR"]).show(rows)?)
}

/// Lists the components of pipelines.
async fn parts(args: &GetArgs, kind: ObjectKind, client: Option<&Client>) -> Result<(), Failure> {
    let all: Vec<PlanObject> = match client {
        Some(client) => client.objects(kind).await?.into_iter().map(|object| object.value).collect(),
        None => {
            let plans = Node::plans(&args.data).await?.unwrap_or_default();
            let readable = plans.iter().filter_map(|(_, _, plan)| {
                plan.as_ref().inspect_err(|e| talk(format_args!("warning: skipped: {e}"))).ok()
            });
            objects::of_plans(readable, kind)
        }
    };
    let wanted = all.into_iter().filter(|part| {
        let named = args.name().is_none_or(|name| name == part.name);
        named && args.namespace.as_ref().is_none_or(|namespace| *namespace == part.namespace)
    });
    let wanted: Vec<PlanObject> = wanted.collect();
    if args.output != Format::Text {
        return Ok(output::documents(wanted.iter().map(|part| json!(part)).collect(), args.output)?);
    }
    let rows = wanted
        .into_iter()
        .map(|part| [format!("{}/{}", part.namespace, part.name), part.type_name, part.used_by.join(", ")]);
    Ok(Listing::new(["NAME", "TYPE", "USED BY"]).show(rows)?)
}

/// Pipelines that were added, changed or removed. Advancing epochs and watermarks are not changes.
fn changes(before: &BTreeMap<PipelineId, Row>, now: &BTreeMap<PipelineId, Row>) -> Vec<Row> {
    let stands =
        |[_, phase, version, _, _, reason]: &[String; 6]| [phase, version, reason].map(String::clone);
    let same = |one: &&Row| before.get(&one.id).is_some_and(|b| stands(&b.cells) == stands(&one.cells));
    let changed = now.values().filter(|one| !same(one)).cloned();
    let gone = before.keys().filter(|id| !now.contains_key(id)).map(Row::deleted);
    changed.chain(gone).collect()
}

fn show(listing: &mut Listing<6>, all: &[Row], format: Format) -> Result<(), Failure> {
    if format == Format::Text {
        listing.show(all.iter().map(|one| one.cells.clone()))?;
    } else {
        output::documents(all.iter().map(|one| one.document.clone()).collect(), format)?;
    }
    Ok(())
}

async fn fetch(args: &GetArgs, client: Option<&Client>) -> Result<Vec<Row>> {
    if let Some(client) = client {
        return Ok(client.pipelines().await?.into_iter().map(Row::of_cluster).collect());
    }
    let Some(node) = Node::view(&args.data).await? else {
        talk(format_args!("nothing has run on the data directory {}", args.data.data_dir.display()));
        return Ok(Vec::new());
    };
    // A deleted pipeline keeps its counters in the log, but is not listed.
    let all = node.log.list().await?.into_iter().filter(|(_, state)| state.plan.is_some());
    Ok(all.map(|(id, state)| Row::of_folder(id, &state)).collect())
}

impl Row {
    fn of_folder(id: PipelineId, state: &PipelineState) -> Self {
        let committed = state.committed.as_ref().map(|c| c.epoch);
        let phase = format!("{:?}", state.visible_phase()).to_lowercase();
        let document = json!({
            "namespace": id.namespace,
            "name": id.name,
            "phase": state.visible_phase(),
            "reason": state.reason,
            "planVersion": state.version,
            "incarnation": state.incarnation,
            "committedEpoch": committed,
            "watermarkUs": state.watermark,
        });
        let cells = cells(&id, phase, state.version.to_string(), committed, state.watermark, &state.reason);
        Self { id, cells, document }
    }

    fn of_cluster(Typed { value: p, json }: Typed<PipelineSummary>) -> Self {
        let (id, epoch, watermark) = (p.id(), p.epoch.map(Epoch), p.watermark_us.map(Watermark));
        let reason = p.reason.unwrap_or_default();
        let cells = cells(&id, p.phase.to_string(), p.version.to_string(), epoch, watermark, &reason);
        Self { id, cells, document: json }
    }

    fn deleted(id: &PipelineId) -> Self {
        let phase = "deleted";
        Self {
            id: id.clone(),
            cells: cells(id, phase.to_owned(), "-".to_owned(), None, None, ""),
            document: json!({"namespace": id.namespace, "name": id.name, "phase": phase}),
        }
    }
}

fn cells(
    id: &PipelineId,
    phase: String,
    version: String,
    epoch: Option<Epoch>,
    watermark: Option<Watermark>,
    reason: &str,
) -> [String; 6] {
    [id.to_string(), phase, version, or_dash(epoch), or_dash(watermark), advice_first(reason)]
}

/// The pipelines that the arguments select. Reports a namespace that has none.
fn select(args: &GetArgs, all: Vec<Row>) -> Result<Vec<Row>> {
    let (meant, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|one| args.means(&one.id));
    if !meant.is_empty() {
        return Ok(meant);
    }
    let others: Vec<String> = others.iter().map(|other| other.id.to_string()).collect();
    let others = if others.is_empty() { "none at all".to_owned() } else { others.join(", ") };
    if let Some(one) = args.one() {
        return Err(Error::bad_input(codes::UNKNOWN_PIPELINE, format!("there is no pipeline {one}"))
            .help(format!("there are: {others}")));
    }
    if let Some(namespace) = &args.namespace {
        talk(format_args!("there is no pipeline in the namespace {namespace}; there are: {others}"));
    }
    Ok(meant)
}

/// `get schemas` is read as the name of a pipeline.
fn suggest_schemas(name: Option<&str>, error: Error) -> Error {
    match name {
        Some("schemas" | "schema") => error.help("`conveyorctl schema ls` lists the named schemas"),
        _ => error,
    }
}

/// Formats a reason on one line, with the suggested fix first.
fn advice_first(reason: &str) -> String {
    let line = reason.split_whitespace().collect::<Vec<_>>().join(" ");
    match ErrorText::new(&line).split_help() {
        Some((why, advice)) => format!("{advice} | {why}"),
        None => line,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schemas_are_pointed_to_their_own_command() {
        let shown =
            |name| suggest_schemas(Some(name), Error::bad_input(codes::UNKNOWN_PIPELINE, "none")).to_string();
        assert!(shown("schemas").contains("schema ls") && !shown("orders").contains("schema ls"));
    }

    #[test]
    fn a_reason_is_whole_and_begins_with_what_to_do() {
        assert_eq!(advice_first("drained"), "drained");
        let long = "the log\nis damaged ".repeat(20);
        let error = Error::runtime("log-corrupt", long.trim()).help("restore it");
        let shown = advice_first(&error.to_string());
        assert!(
            shown.starts_with("restore it | the log is damaged") && shown.ends_with("[log-corrupt]"),
            "{shown}"
        );
        assert!(shown.len() > 300, "{shown}");
    }

    #[test]
    fn a_wait_is_one_line() {
        let wait = conveyor_api::status::WaitStatus { reason: "no\nanswer".to_owned(), seconds: 16.2 };
        assert_eq!(
            describe_wait(&NodeWait { node: "geo".to_owned(), wait }),
            "geo has waited 16 s: no answer"
        );
    }

    #[test]
    fn watching_shows_what_is_new_changed_or_gone() {
        let one = |name: &str, phase: &str| {
            let one = Row::of_cluster(crate::commands::testing::typed(
                json!({"namespace": "default", "name": name, "phase": phase, "version": 1, "incarnation": 1, "sidecars": []}),
            ));
            (one.id.clone(), one)
        };
        let before =
            BTreeMap::from([one("gone", "running"), one("same", "running"), one("stops", "running")]);
        let now = BTreeMap::from([one("new", "pending"), one("same", "running"), one("stops", "paused")]);
        let shown: Vec<_> = changes(&before, &now).iter().map(|c| c.cells[..2].join(" ")).collect();
        assert_eq!(shown, ["default/new pending", "default/stops paused", "default/gone deleted"]);
        assert!(changes(&now, &now).is_empty());
    }
}
