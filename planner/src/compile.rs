//! Compiles parsed objects and discovery results into a plan.

mod capacity;
pub(crate) mod changes;
mod data_warnings;
mod dialect;
pub(crate) mod dlq_sink;
pub(crate) mod emit;
pub(crate) mod flow;
pub(crate) mod incremental;
mod lateness;
pub(crate) mod needs;
mod omitted;
pub(crate) mod optimize;
pub(crate) mod order;
mod read_time;
mod results;
pub(crate) mod services;
mod shared_scans;
mod small_steps;
mod source_tables;
mod table_keys;
mod text_columns;
pub(crate) mod tombstones;
pub(crate) mod typing;
pub(crate) mod union;
mod unique_key;

use std::collections::BTreeMap;

use arrow_schema::SchemaRef;
use conveyor_model::connector::Registry;
use conveyor_model::plan::Plan;
use conveyor_model::rebuild::is_rebuild;
use conveyor_model::source::Discovered;
use conveyor_model::{Error, PipelineId};

use crate::codes;
use crate::compile::services::Answers;
use crate::diagnostic::{At, Diagnostic, Diagnostics};
use crate::manifest::defs::ConnectorDef;
use crate::objects::Objects;

/// The results of [`Objects::discoveries`]: what is known about external systems.
#[derive(Default)]
pub struct Catalog {
    /// Connectors.
    pub registry: Registry,
    /// By name of the source.
    pub sources: BTreeMap<String, Discovered>,
    /// Source settings including sniffed ones, by source name. Without an entry, the manifest's are used.
    pub settings: BTreeMap<String, serde_json::Value>,
    /// Warnings of connectors, by name of the source or by [`Catalog::lookup_key`].
    pub warnings: BTreeMap<String, Vec<String>>,
    /// Schemas of lookup tables, by name.
    pub lookups: BTreeMap<String, SchemaRef>,
    /// Failed discoveries, by source or lookup name. They become diagnostics at its location.
    pub failures: BTreeMap<String, Error>,
}

impl Catalog {
    /// The key of a lookup's warnings. A source may have the same name as a lookup.
    pub fn lookup_key(name: &str) -> String {
        format!("lookup {name}")
    }

    /// Whether a sink's settings name a user's service.
    pub(crate) fn is_service_sink(&self, connector: &ConnectorDef) -> bool {
        let sink = self.registry.sinks.get(connector.name.as_str());
        sink.is_some_and(|sink| sink.service(&connector.config).is_some())
    }
}

/// Planner settings that are not part of a manifest.
#[derive(Debug, Clone)]
pub struct Options {
    /// Subtasks per node if neither the pipeline nor the source specifies it.
    pub default_parallelism: u32,
    /// Maximum bytes in flight on one channel; the engine adapts below it.
    pub window_bytes: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self { default_parallelism: 1, window_bytes: 8 << 20 }
    }
}

/// A plan with its warnings and notes.
#[derive(Debug)]
pub struct Compiled {
    /// The plan.
    pub plan: Plan,
    /// Warnings, which do not prevent running.
    pub warnings: Vec<Diagnostic>,
    /// Notes on how schemas were inferred and on what the plan does implicitly.
    pub notes: Vec<String>,
}

/// Compiles a pipeline: types propagate from sources to sinks, columns and predicates are pushed back to the
/// sources, and adjacent steps are fused into nodes. The same inputs give the same plan, byte for byte.
///
/// # Errors
/// All diagnostics found. The list has no error only if [`crate::parse`] already reported this pipeline's
/// errors, or if the catalog has neither a result nor a failure for one of its sources or lookups. In that
/// case the manifest is checked as far as is possible offline.
pub fn compile(
    objects: &Objects,
    pipeline: &PipelineId,
    catalog: &Catalog,
    options: &Options,
) -> Result<Compiled, Vec<Diagnostic>> {
    compile_with(objects, pipeline, catalog, &Answers::default(), options)
}

/// Like [`compile`], with the answers of the pipeline's services.
///
/// # Errors
/// As [`compile`]. The list also has no error if one of the [`questions`](crate::questions) has no answer.
pub fn compile_with(
    objects: &Objects,
    pipeline: &PipelineId,
    catalog: &Catalog,
    answers: &Answers,
    options: &Options,
) -> Result<Compiled, Vec<Diagnostic>> {
    conveyor_query::on_planning_thread(|| passes(objects, pipeline, catalog, answers, options))
}

fn passes(
    objects: &Objects,
    pipeline: &PipelineId,
    catalog: &Catalog,
    answers: &Answers,
    options: &Options,
) -> Result<Compiled, Vec<Diagnostic>> {
    let mut diags = Diagnostics::new(objects.files.clone());
    let Some(graph) = objects.graphs.get(pipeline) else {
        let known: Vec<_> = objects.graphs.keys().map(|p| p.to_string()).collect();
        let help = crate::diagnostic::did_you_mean(&pipeline.to_string(), known.iter().map(String::as_str));
        diags.error_help(
            codes::UNKNOWN_PIPELINE,
            &At::default(),
            format!("there is no pipeline `{pipeline}`"),
            help,
        );
        return Err(diags.finish());
    };
    let mut notes = Vec::new();
    let known = typing::Known { pipeline, graph, catalog, answers };
    let (mut flow, open) = typing::build(known, options, &mut diags, &mut notes);
    let found = open.is_empty()
        && graph.sources.iter().all(|s| catalog.sources.contains_key(&s.name.value))
        && graph.lookups.keys().all(|l| catalog.lookups.contains_key(l));
    if graph.broken || !found || diags.errors() > 0 {
        return Err(diags.finish());
    }
    order::read_folders_in_order(&mut flow, graph, catalog, &mut diags);
    order::preserve(&mut flow, graph, catalog);
    order::warn_of_overruled(&flow, &mut diags);
    let omitted = omitted::omitted(&flow, graph, catalog);
    changes::guard(&mut flow, graph, catalog);
    let flow = tombstones::pass_on(flow, graph, catalog, &mut diags);
    let flow = optimize::optimize(flow, graph, catalog);
    match emit::emit(flow, omitted, known, options, &mut notes) {
        Ok(mut plan) => {
            if is_rebuild(&plan) {
                plan.facts.parameters = objects.hash_of_values(pipeline);
            }
            let mut warnings = diags.finish();
            warnings.extend(crate::later_runs::explain(&plan, objects, &catalog.registry, &mut notes));
            notes.extend(crate::rebuild::next_run(&plan, &catalog.registry));
            Ok(Compiled { plan, warnings, notes })
        }
        Err(error) => {
            // The pruned steps have already been type-checked, so this is a planner bug. Report it rather
            // than panic.
            diags.error_help(
                codes::UNSOUND_PLAN,
                &At::default(),
                format!(
                    "the plan is inconsistent after unused columns were removed: {} [{}]",
                    error.message, error.code
                ),
                "this is a bug in the planner: please report it with the manifest".to_owned(),
            );
            Err(diags.finish())
        }
    }
}
