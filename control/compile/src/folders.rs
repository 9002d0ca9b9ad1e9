//! Warns about relative paths in a cluster, where each process uses its own working directory.

use std::path::Path;

use conveyor_model::connector::{FieldKind, FieldSpec, Registry, STORE_FIELDS};
use conveyor_model::facts::message::StartFolder;
use conveyor_model::plan::{NodeInput, NodeOutput, Plan};
use conveyor_model::transform::RemoteStep;
use conveyor_planner::{Diagnostic, Objects};
use serde_json::Value;

use crate::codes;

/// A warning that names relative paths, and the folder of this process.
pub fn warning(objects: &Objects, plan: &Plan, registry: &Registry) -> Option<Diagnostic> {
    let paths = relative(paths(plan, registry));
    let first = paths.first()?;
    let here = std::env::current_dir().ok()?;
    let more =
        if paths.len() > 1 { format!(" and {} more paths are", paths.len() - 1) } else { " is".to_owned() };
    let message = format!("`{first}`{more} relative, {}", StartFolder::new(&here));
    let help = "use absolute paths in a folder that all of them can access, or object store URLs";
    objects.warning(&plan.pipeline, codes::RELATIVE_PATH, message, help.to_owned())
}

/// Whether a warning is irrelevant to a user in this folder, because the cluster runs in the same one.
pub fn is_known_in(folder: &Path, code: &str, message: &str) -> bool {
    code == codes::RELATIVE_PATH && StartFolder::new(folder).is_in(message)
}

/// All paths and URLs in the settings of connectors and of the dead letters.
pub fn paths(plan: &Plan, registry: &Registry) -> Vec<String> {
    let mut found = Vec::new();
    for node in &plan.nodes {
        if let NodeInput::Source(source) = &node.input
            && let Some(connector) = registry.sources.get(source.connector.as_str())
        {
            fields(connector.spec().fields, &source.config, &mut found);
        }
        for remote in node.steps.iter().filter_map(|step| RemoteStep::of(&step.op).ok()?) {
            if let Some(connector) = registry.transform(&remote.connector) {
                fields(connector.spec().fields, &remote.config, &mut found);
            }
        }
    }
    for lookup in plan.lookups.values() {
        if let Some(connector) = registry.lookups.get(lookup.connector.as_str()) {
            fields(connector.spec().fields, &lookup.config, &mut found);
        }
    }
    found.extend(outputs(plan, registry));
    if let Some(store) = &plan.dlq.store {
        fields(&STORE_FIELDS, store, &mut found);
    }
    found
}

/// The relative paths of sinks and dead letters.
pub fn relative_outputs(plan: &Plan, registry: &Registry) -> Vec<String> {
    relative(outputs(plan, registry))
}

fn outputs(plan: &Plan, registry: &Registry) -> Vec<String> {
    let mut found = Vec::new();
    for node in &plan.nodes {
        if let NodeOutput::Sink(sink) = &node.output
            && let Some(connector) = registry.sinks.get(sink.connector.as_str())
        {
            fields(connector.spec().fields, &sink.config, &mut found);
        }
    }
    found.extend(plan.dlq.path.clone());
    found
}

fn fields(all: &[FieldSpec], config: &Value, found: &mut Vec<String>) {
    all.iter()
        .filter_map(|field| Some((field, config.get(field.name)?)))
        .for_each(|(f, v)| value(&f.kind, v, found));
}

fn value(kind: &FieldKind, of: &Value, found: &mut Vec<String>) {
    match (kind, of) {
        (FieldKind::Path, Value::String(path)) => found.push(path.clone()),
        (FieldKind::Path, Value::Array(paths)) => paths.iter().for_each(|path| value(kind, path, found)),
        (FieldKind::List(kind), Value::Array(items)) => {
            items.iter().for_each(|item| value(kind, item, found))
        }
        (FieldKind::Map(kind), Value::Object(items)) => {
            items.values().for_each(|item| value(kind, item, found))
        }
        (FieldKind::Object(all), of) => fields(all, of, found),
        _ => {}
    }
}

fn relative(mut paths: Vec<String>) -> Vec<String> {
    paths.retain(|path| !path.contains("://") && Path::new(path).is_relative());
    paths
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_local_paths_that_do_not_begin_at_the_root_are_relative() {
        const KIND: FieldKind = FieldKind::List(&FieldKind::Path);
        let mut found = Vec::new();
        value(&KIND, &json!(["data/a.csv", "/data/a.csv", "s3://b/a.csv", "file:///a", "./b"]), &mut found);
        assert_eq!(relative(found), ["data/a.csv", "./b"]);
    }

    #[test]
    fn whoever_works_in_the_same_folder_knows_it() {
        let message = format!("`a` is relative, {}", StartFolder::new(Path::new("/srv")));
        assert!(is_known_in(Path::new("/srv"), codes::RELATIVE_PATH, &message));
        assert!(
            !is_known_in(Path::new("/data"), codes::RELATIVE_PATH, &message)
                && !is_known_in(Path::new("/srv"), "other", &message)
        );
    }
}
