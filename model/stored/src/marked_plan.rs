//! Plans up to format 6, which have their facts as markers: reserved strings in other fields.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use conveyor_model::facts::{EdgeName, EdgeRole, PlanFacts, PlanKind, SqlDialect};
use conveyor_model::plan::{Forget, NodeInput, Plan, Refill};
use conveyor_model::step::Op;
use conveyor_model::transform::RemoteStep;
use conveyor_model::units::{duration_ms, show_duration};
use conveyor_model::{Epoch, NodeId, functions};

use crate::edge_name::MarkedName;

// Keys of `Plan::schemas`. No schema's name begins with `OPTION`.
const OPTION: char = '#';
const REBUILD: &str = "#laterRuns: rebuild";
const STRICT_SOURCES: &str = "#dlq.strictSources";
const DUCKDB: &str = "#dialect: duckdb";
const POSTGRES: &str = "#dialect: postgres";
const ZONE: &str = "#timeZone: ";
const TRASH_KEEP: &str = "#trash.keep: ";
const PARAMETERS: &str = "#params: ";

// Entries of `Forget::steps`.
const REFILL: &str = "#refill ";
const ABANDONED: &str = "#abandoned:";

// An entry of `Omitted::members_of`.
const COMPLETE: &str = "#complete";

type Options = BTreeMap<String, BTreeSet<u64>>;
type Flag = fn(&mut PlanFacts) -> &mut bool;

/// The facts that are true if `Plan::schemas` has their marker.
const FLAGS: &[(&str, Flag)] = &[
    ("#now()", |facts| &mut facts.uses_run_start),
    ("#onReset: replace", |facts| &mut facts.reset_replaces),
    ("#onRedelivery: error", |facts| &mut facts.refuses_redelivery),
    ("#dlq.ratioOf: step", |facts| &mut facts.ratio_of_step),
    ("#frames", |facts| &mut facts.reads_frames),
];

/// Moves the markers of a plan into its fields.
pub(crate) fn decode(plan: &mut Plan) {
    let options: Options = plan.schemas.extract_if(.., |key, _| key.starts_with(OPTION)).collect();
    decode_options(&options, &mut plan.facts);
    decode_forget(&mut plan.forget);
    for edge in &mut plan.edges {
        let marked = MarkedName::parse(&edge.name);
        plan.facts.is_script |= marked.is_script_output;
        edge.role = EdgeName::parse(&marked.name).role;
        edge.capacity = marked.capacity;
        edge.name = marked.name;
    }
    for node in &mut plan.nodes {
        if let NodeInput::Source(source) = &mut node.input {
            source.omitted.is_complete = source.omitted.members_of.remove(COMPLETE);
        }
    }
    for step in plan.nodes.iter_mut().flat_map(|node| &mut node.steps) {
        add_implied_call(&mut step.op);
    }
    // The plan of a replay has all the markers of its pipeline.
    if plan.pipeline.is_replay() {
        plan.facts = plan.facts.of_replay();
    }
}

/// Moves the fields of a plan into markers, for the processes of the previous release. A fact without a marker stays a field.
pub(crate) fn encode(plan: &mut Plan) {
    plan.schemas.extend(encode_options(&mut plan.facts));
    encode_forget(&mut plan.forget);
    let is_script = take(&mut plan.facts.is_script);
    let sinks: BTreeSet<NodeId> = plan.sinks().map(|(node, _)| node.id).collect();
    for edge in &mut plan.edges {
        let role = take(&mut edge.role);
        let marked = MarkedName {
            name: EdgeName::parse(&edge.name).with_role(role).to_string(),
            capacity: edge.capacity.take(),
            is_script_output: is_script && role == EdgeRole::Main && sinks.contains(&edge.to),
        };
        edge.name = marked.text();
    }
    for node in &mut plan.nodes {
        if let NodeInput::Source(source) = &mut node.input
            && take(&mut source.omitted.is_complete)
        {
            source.omitted.members_of.insert(COMPLETE.to_owned());
        }
    }
}

/// A Python step that does not say what it is called on gets batches with `_row`. A manifest has to say that, so the plan does too.
fn add_implied_call(op: &mut Op) {
    if let Ok(Some(mut call)) = RemoteStep::of(op)
        && functions::has_default_call(&call.config)
    {
        call.config[functions::PER] = functions::INDEXED_BATCH.into();
        *op = call.into();
    }
}

fn decode_options(options: &Options, facts: &mut PlanFacts) {
    for (marker, flag) in FLAGS {
        *flag(facts) = options.contains_key(*marker);
    }
    if options.contains_key(REBUILD) {
        facts.kind = PlanKind::Rebuild;
    }
    if options.contains_key(POSTGRES) {
        facts.dialect = SqlDialect::Postgres;
    } else if options.contains_key(DUCKDB) {
        facts.dialect = SqlDialect::DuckDb;
    }
    let value = |marker: &str| options.keys().find_map(|key| key.strip_prefix(marker));
    facts.zone = value(ZONE).map(str::to_owned);
    facts.trash_keep_ms = value(TRASH_KEEP).and_then(duration_ms);
    facts.parameters = value(PARAMETERS).and_then(|hash| u64::from_str_radix(hash, 16).ok());
    let strict_nodes = options.get(STRICT_SOURCES).into_iter().flatten();
    facts.strict_sources = strict_nodes.filter_map(|node| u32::try_from(*node).ok()).map(NodeId).collect();
}

fn encode_options(facts: &mut PlanFacts) -> Options {
    let mut keys = Vec::new();
    for (marker, flag) in FLAGS {
        if take(flag(facts)) {
            keys.push((*marker).to_owned());
        }
    }
    if take(&mut facts.kind) == PlanKind::Rebuild {
        keys.push(REBUILD.to_owned());
    }
    match take(&mut facts.dialect) {
        SqlDialect::DataFusion => {}
        SqlDialect::DuckDb => keys.push(DUCKDB.to_owned()),
        SqlDialect::Postgres => keys.extend([DUCKDB, POSTGRES].map(str::to_owned)),
    }
    keys.extend(facts.zone.take().map(|zone| format!("{ZONE}{zone}")));
    keys.extend(facts.trash_keep_ms.take().map(|keep_ms| format!("{TRASH_KEEP}{}", show_duration(keep_ms))));
    keys.extend(facts.parameters.take().map(|hash| format!("{PARAMETERS}{hash:016x}")));
    let mut options: Options = keys.into_iter().map(|key| (key, BTreeSet::new())).collect();
    let strict_sources = take(&mut facts.strict_sources);
    if !strict_sources.is_empty() {
        let nodes = strict_sources.iter().map(|node| u64::from(node.0));
        options.insert(STRICT_SOURCES.to_owned(), nodes.collect());
    }
    options
}

fn decode_forget(forget: &mut Forget) {
    for entry in take(&mut forget.steps) {
        if let Some(refill) = parse_refill(&entry) {
            forget.refills.insert(refill);
        } else if let Some(sink) = entry.strip_prefix(ABANDONED) {
            forget.abandoned_sinks.insert(sink.to_owned());
        } else {
            forget.steps.insert(entry);
        }
    }
}

fn parse_refill(entry: &str) -> Option<Refill> {
    let (after, sink) = entry.strip_prefix(REFILL)?.split_once(' ')?;
    Some(Refill { sink: sink.to_owned(), after: Epoch(after.parse().ok()?) })
}

fn encode_forget(forget: &mut Forget) {
    for Refill { sink, after } in take(&mut forget.refills) {
        forget.steps.insert(format!("{REFILL}{after} {sink}"));
    }
    for sink in take(&mut forget.abandoned_sinks) {
        forget.steps.insert(format!("{ABANDONED}{sink}"));
    }
}
