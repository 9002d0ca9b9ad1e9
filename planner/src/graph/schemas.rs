//! Finds the version that each `schemaRef` of a pipeline names, and checks columns against it.

use std::collections::{BTreeMap, BTreeSet};

use arrow_schema::Schema;
use conveyor_model::connector::Purpose;
use conveyor_model::{Columns, Error, Result};

use crate::codes;
use crate::diagnostic::{Diagnostics, did_you_mean};
use crate::graph::Graph;
use crate::manifest::defs::{Drafts, Reference, Shared};
use crate::schemas::Version;
use crate::types::type_name;

/// What each name and version in a pipeline's references stands for.
#[derive(Debug, Default)]
pub(crate) struct Bound(BTreeMap<(String, u64), Result<Version>>);

/// Resolves a pipeline's references, and declares the columns of its sources and lookups.
pub(crate) fn bind(graph: &mut Graph, shared: &Shared, registered: Option<&[Version]>) {
    let found = references(graph).map(|r| ((r.name.clone(), r.version), find(r, &shared.drafts, registered)));
    let bound = Bound(found.collect());
    let sources = graph.sources.iter_mut().map(|def| (&def.schema_ref, &mut def.declared));
    let lookups = graph.lookups.values_mut().map(|def| (&def.schema_ref, &mut def.declared));
    for (reference, declared) in sources.chain(lookups) {
        if let Some(reference) = reference {
            *declared = bound.get(reference).map(Version::fields).unwrap_or_default();
        }
    }
    for def in &mut graph.sources {
        let version = def.schema_ref.as_ref().and_then(|reference| bound.get(reference));
        let columns = version.into_iter().flat_map(|version| &version.columns);
        let optional: Vec<_> =
            columns.filter(|column| column.optional).map(|column| column.name.as_str()).collect();
        if !optional.is_empty()
            && let Some(connector) = &mut def.connector
            && let Some(source) = shared.registry.sources.get(connector.name.as_str())
            && let Some(setting) = source.descriptor().names_for(Purpose::OptionalColumns).next()
            && (connector.config.is_object() || connector.config.is_null())
        {
            connector.config[setting] = optional.into();
        }
    }
    graph.schemas = bound;
}

pub(crate) fn references(graph: &Graph) -> impl Iterator<Item = &Reference> {
    let sources = graph.sources.iter().map(|def| &def.schema_ref);
    let lookups = graph.lookups.values().map(|def| &def.schema_ref);
    let steps = graph.steps.iter().filter_map(|step| step.body.remote()).map(|def| &def.schema_ref);
    let sinks = graph.sinks.iter().map(|sink| &sink.def.schema_ref);
    sources.chain(lookups).chain(steps).chain(sinks).flatten()
}

/// A document takes precedence over the active version.
fn find(reference: &Reference, drafts: &Drafts, registered: Option<&[Version]>) -> Result<Version> {
    let Reference { name, version, .. } = reference;
    let known: Vec<Version> = registered.into_iter().flatten().filter(|v| v.name == *name).cloned().collect();
    let own = drafts.get(name).map(|draft| match registered {
        Some(_) => draft.value.among(&known),
        None => draft.value.alone(),
    });
    let own = own.transpose()?;
    if let Some(found) = known.iter().chain(&own).rev().find(|v| *version == 0 || v.version == *version) {
        return Ok(found.clone());
    }
    let (why, help) = match (registered, known.iter().chain(&own).map(|v| v.version).max()) {
        (None, Some(own)) => (
            format!("the document of the schema `{name}` is its version {own}, not {version}"),
            format!("if it has the columns of version {version}, add `version: {version}` to its `spec`"),
        ),
        (None, None) => (
            format!("the manifests have no schema `{name}`, and no cluster is asked"),
            did_you_mean(name, drafts.keys().map(String::as_str))
                .unwrap_or_else(|| "add a document of kind Schema with this name".to_owned()),
        ),
        (Some(_), Some(newest)) => (
            format!("the schema `{name}` has no version {version}; its newest is {newest}"),
            format!("`conveyorctl schema ls {name}` lists its versions"),
        ),
        (Some(_), None) => (
            format!("the cluster has no schema `{name}`"),
            "add a document of kind Schema with this name; `conveyorctl schema ls` lists those that are registered"
                .to_owned(),
        ),
    };
    Err(Error::bad_input(codes::UNKNOWN_SCHEMA, why).help(help))
}

impl Bound {
    pub(crate) fn get(&self, reference: &Reference) -> Option<&Version> {
        self.0.get(&(reference.name.clone(), reference.version))?.as_ref().ok()
    }

    /// Whether there is a reference that could not be resolved.
    pub(crate) fn lacks(&self, reference: Option<&Reference>) -> bool {
        reference.is_some_and(|reference| self.get(reference).is_none())
    }

    /// As the plan records them.
    pub(crate) fn numbers(&self) -> BTreeMap<String, BTreeSet<u64>> {
        let mut all: BTreeMap<String, BTreeSet<u64>> = BTreeMap::new();
        for found in self.0.values().flatten() {
            all.entry(found.name.clone()).or_default().insert(found.version);
        }
        all
    }

    /// Reports a reference that could not be resolved.
    pub(crate) fn report(&self, reference: &Reference, diags: &mut Diagnostics) {
        if let Some(Err(error)) = self.0.get(&(reference.name.clone(), reference.version)) {
            let help = error.help_text().map(str::to_owned);
            diags.error_help(error.code(), &reference.at, error.message().to_owned(), help);
        }
    }

    /// Reports each column of a source, step, lookup or sink that differs from its schema. Only a sink may have no further ones.
    pub(crate) fn check(
        &self,
        reference: Option<&Reference>,
        role: &str,
        owner: &str,
        rows: &Schema,
        diags: &mut Diagnostics,
    ) {
        let Some((reference, schema)) = reference.and_then(|r| Some((r, self.get(r)?))) else { return };
        let (is_sink, there) = (role == "sink", Columns::of(rows));
        let mut differs = |what: String, step: &str| {
            let Version { name, version, .. } = schema;
            let message = format!(
                "the {role} `{owner}` does not match version {version} of the schema `{name}`: {what}"
            );
            let fix = if is_sink {
                format!("add a `{step}` step before the sink")
            } else {
                format!("change the {role}")
            };
            let help = format!("{fix}, or name a version that matches");
            diags.error_help(codes::SCHEMA_NOT_MET, &reference.at, message, help);
        };
        for column in &schema.columns {
            match there.get(&column.name).map(|field| type_name(field.data_type())) {
                None if !column.optional => {
                    differs(format!("it lacks the column `{}`", column.name), "compute")
                }
                Some(found) if found != column.type_name => {
                    differs(format!("`{}` is {found}, not {}", column.name, column.type_name), "cast");
                }
                _ => {}
            }
        }
        let listed: BTreeSet<&String> = schema.columns.iter().map(|column| &column.name).collect();
        for field in rows.fields().iter().filter(|field| is_sink && !listed.contains(field.name())) {
            differs(format!("the schema has no column `{}`", field.name()), "drop");
        }
    }
}
