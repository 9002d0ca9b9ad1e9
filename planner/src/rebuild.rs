//! Decides whether a job is a rebuild, refuses one that cannot be, and says what its next run does (ADR 46).

use conveyor_model::connector::{Purpose, Registry};
use conveyor_model::facts::PlanKind;
use conveyor_model::plan::{Delivery, Mode, NodeOutput, Plan};
use conveyor_model::rebuild::{Support, depends_on_reset_setting, is_rebuild};
use conveyor_model::runs::{Output, Roles, WriteMode};

use crate::codes;
use crate::diagnostic::{At, Diagnostics};
use crate::graph::Graph;
use crate::manifest::defs::{ConnectorDef, SinkDef};

/// The value of `laterRuns` for a job that reads what is new.
pub(crate) const INCREMENTAL: &str = "incremental";
/// The value of `laterRuns` for a rebuild.
pub(crate) const REBUILD: &str = "rebuild";

/// Whether a pipeline is meant to be a rebuild.
pub(crate) fn is_wanted(graph: &Graph, registry: &Registry) -> bool {
    if graph.mode != Mode::Job || !graph.later_runs.is_empty() {
        return graph.mode == Mode::Job && graph.later_runs == REBUILD;
    }
    let mut stored = Vec::from_iter(sinks(graph, registry).map(|(.., support)| support));
    stored.retain(|support| *support != Support::KeepsNothing);
    let reads_all =
        |source: &ConnectorDef| !reads_increments(source, registry) && can_read_again(source, registry);
    let replaces = !stored.is_empty() && stored.iter().all(|support| *support == Support::Target);
    is_required(graph, registry) || replaces && sources(graph).all(reads_all)
}

/// Whether a sink has settings that work only in a rebuild.
pub(crate) fn is_required(graph: &Graph, registry: &Registry) -> bool {
    sinks(graph, registry).any(|(.., support)| requires_rebuild(support))
}

fn requires_rebuild(support: Support) -> bool {
    matches!(support, Support::TargetInRebuild | Support::Partitions)
}

fn sources(graph: &Graph) -> impl Iterator<Item = &ConnectorDef> {
    graph.sources.iter().filter_map(|source| source.connector.as_ref())
}

fn sinks<'g>(
    graph: &'g Graph,
    registry: &Registry,
) -> impl Iterator<Item = (&'g SinkDef, &'g ConnectorDef, Support)> {
    let own = graph.sinks.iter().filter(|sink| !graph.frame_sinks.contains(&sink.def.name.value));
    own.filter_map(|sink| {
        let connector = sink.def.connector.as_ref()?;
        Some((&sink.def, connector, registry.sinks.get(connector.name.as_str())?.rebuilds(&connector.config)))
    })
}

/// Whether a setting of the source asks only for new input.
fn reads_increments(source: &ConnectorDef, registry: &Registry) -> bool {
    let Some(connector) = registry.sources.get(source.name.as_str()) else { return false };
    let is_on = |setting: &str| !source.config[setting].is_null() && source.config[setting] != false;
    connector.descriptor().names_for(Purpose::Incremental).any(is_on)
}

fn can_read_again(source: &ConnectorDef, registry: &Registry) -> bool {
    registry.sources.get(source.name.as_str()).is_some_and(|connector| {
        connector.is_rereadable(&source.config)
            && !connector.replica_support().is_some_and(|of| of.reads_changes(&source.config))
    })
}

/// Reports the settings that contradict the kind of a pipeline. `at` is the place of its name.
pub(crate) fn check(graph: &Graph, at: &At, registry: &Registry, diags: &mut Diagnostics) {
    let rebuilds = is_wanted(graph, registry);
    let mut refuse =
        |at: &At, why: &str, help: &str| diags.error_help(codes::CANNOT_REBUILD, at, why, help.to_owned());
    let make_one = "set `mode: job` and `laterRuns: rebuild`, or remove this setting";
    if !rebuilds && graph.later_runs == REBUILD {
        refuse(at, "a stream cannot be a rebuild, because it never ends", "set `mode: job`");
    }
    for source in sources(graph).filter(|source| rebuilds && !can_read_again(source, registry)) {
        let why = "a rebuild reads all input in each run, but this source delivers each row once";
        refuse(&source.at, why, "set `laterRuns: incremental`, with sinks that add or upsert rows");
    }
    let mut tables = Vec::new();
    for (sink, connector, support) in sinks(graph, registry) {
        let name = &sink.name.value;
        let registered = &registry.sinks[connector.name.as_str()];
        let target = (&connector.name, registered.target(&connector.config));
        if rebuilds && support == Support::Never {
            let why = format!(
                "a rebuild replaces its output, but the sink `{name}` cannot do that with these settings"
            );
            refuse(
                &connector.at,
                &why,
                "move this sink to an incremental job, or set `laterRuns: incremental`",
            );
        } else if rebuilds && support == Support::OwnOutput && graph.later_runs.is_empty() {
            let why = format!(
                "another sink makes this job a rebuild, but `{name}` is not told to replace its output"
            );
            refuse(
                &connector.at,
                &why,
                "set `laterRuns: rebuild`, with which it replaces what this pipeline wrote",
            );
        } else if rebuilds && tables.contains(&target) {
            let why = format!(
                "the sink `{name}` would replace the rows that another sink writes to the same table"
            );
            refuse(&connector.at, &why, "let one sink take the rows of both with `from`");
        } else if !rebuilds && requires_rebuild(support) {
            refuse(&connector.at, "this value of `existing` works only in a rebuild", make_one);
        }
        // The files of a folder name their sink, so several sinks can share it.
        if support.can_replace() && registered.descriptor().abilities.files.is_none() {
            tables.push(target);
        }
    }
    for name in &graph.strict_sources {
        if !rebuilds {
            refuse(&name.at, "`strictSources` works only in a rebuild", make_one);
        } else if graph.sources.iter().all(|source| source.name.value != name.value) {
            refuse(
                &name.at,
                &format!("there is no source `{}`", name.value),
                "name a source of this pipeline",
            );
        }
    }
}

/// Stores the facts that say how a job runs again. Returns the value of `laterRuns` for its steps, if they need one.
pub(crate) fn store<'g>(plan: &mut Plan, graph: &'g Graph, registry: &Registry) -> Option<&'g str> {
    if graph.settings.ratio_of_step && plan.mode == Mode::Job && plan.dlq.max_ratio < 1.0 {
        plan.facts.ratio_of_step = true;
    }
    if !is_wanted(graph, registry) {
        let options = incremental_options(plan, graph, registry);
        plan.facts.reset_replaces = options.reset_replaces;
        plan.facts.refuses_redelivery = options.refuses_redelivery;
        return Some(graph.later_runs.as_str()).filter(|word| !["", INCREMENTAL].contains(word));
    }
    let strict_sources = plan
        .sources()
        .filter(|(_, source)| graph.strict_sources.iter().any(|name| name.value == source.name))
        .map(|(node, _)| node.id)
        .collect();
    plan.facts.kind = PlanKind::Rebuild;
    plan.facts.strict_sources = strict_sources;
    plan.facts.reads_frames = graph.reads_frames;
    for node in &mut plan.nodes {
        if let NodeOutput::Sink(sink) = &mut node.output
            && Support::of(sink, registry).can_replace()
        {
            sink.delivery = Delivery::ExactlyOnce;
        }
    }
    Some("separate")
}

#[derive(Default)]
struct IncrementalOptions {
    reset_replaces: bool,
    refuses_redelivery: bool,
}

/// The options that have an effect on an incremental job.
fn incremental_options(plan: &Plan, graph: &Graph, registry: &Registry) -> IncrementalOptions {
    if plan.mode != Mode::Job || !sources(graph).all(|source| can_read_again(source, registry)) {
        return IncrementalOptions::default();
    }
    let replaces = plan.sinks().any(|(_, sink)| Support::of(sink, registry) == Support::Target);
    let may_repeat =
        sources(graph).any(|source| registry.sources[source.name.as_str()].may_repeat_rows(&source.config));
    IncrementalOptions {
        reset_replaces: graph.settings.reset_replaces.unwrap_or(true)
            && depends_on_reset_setting(plan, registry),
        refuses_redelivery: graph.settings.refuses_redelivery && may_repeat && replaces,
    }
}

/// One sentence on what the next run of a job reads, and what it does to each output.
pub(crate) fn next_run(plan: &Plan, registry: &Registry) -> Option<String> {
    let roles = Roles::of(plan, registry);
    let outputs = plan.sinks().filter_map(|(node, sink)| {
        let connector = registry.sinks.get(sink.connector.as_str())?;
        let verb = match (Support::of(sink, registry), connector.write_mode(&sink.config, sink.delivery)) {
            (Support::KeepsNothing, _) => "sends the rows to",
            (Support::OwnOutput, _) if is_rebuild(plan) => "replaces its own rows in",
            (Support::Partitions, _) => "replaces the partitions that get rows in",
            _ if is_rebuild(plan) => "replaces",
            (_, WriteMode::Upsert) => "upserts into",
            _ if roles.get(node.id).output() == Output::FullResult => "replaces its report in",
            _ => "adds to",
        };
        Some(format!(
            "{verb} {}",
            connector.target_info(&sink.config).description.unwrap_or_else(|| format!("`{}`", sink.name))
        ))
    });
    let reads =
        if is_rebuild(plan) { "a rebuild: it reads all input" } else { "incremental: it reads what is new" };
    (plan.mode == Mode::Job)
        .then(|| format!("the next run is {reads}, and {}", Vec::from_iter(outputs).join(", ")))
}
