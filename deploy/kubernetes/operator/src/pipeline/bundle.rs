//! Collects a pipeline and the resources that it names into one manifest. Pure.
//!
//! The routers treat those as the pipeline's private objects, so they can be created and deleted in any order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use conveyor_api::views::Finding;
use conveyor_model::facts::message::Remark;
use conveyor_model::hash::fnv1a;
use conveyor_model::secret::{file_name, parts_of};
use serde_json::{Value, json};

use super::cache::{Cache, Resource};
use super::secrets::bound_to_servers;
use super::status::{NO_INPUT, Problem};
use crate::cluster::SECRETS_FOLDER;
use crate::kubernetes::{Kind, items, name, namespace, text};
use crate::yaml;

/// The keys of a pipeline's spec that the operator handles, and routers do not get.
const OWN_KEYS: [&str; 15] = [
    "acceptDuplicates",
    "acceptStateLoss",
    "clusterRef",
    "deletionPolicy",
    "deletionTimeout",
    "enabled",
    "historyLimit",
    "parallelismPerSidecar",
    "reset",
    "restart",
    "savepoint",
    "schedule",
    "scheduleFrom",
    "suspend",
    "timeZone",
];

/// A pipeline with all that it names.
#[derive(Default)]
pub(super) struct Bundle {
    /// The pipeline's manifest.
    pipeline: Value,
    /// By kind and name.
    pub(super) objects: BTreeMap<(&'static str, String), Arc<Resource>>,
    /// Changes with any of the manifests.
    pub(super) hash: u64,
    /// The file names of their secrets.
    pub(super) secrets: BTreeSet<String>,
    /// The names of its sources.
    pub(super) sources: BTreeSet<String>,
    /// Why it cannot be applied.
    pub(super) problem: Option<Problem>,
}

impl Bundle {
    pub(super) fn of(pipeline: &Resource, cache: &Cache) -> Self {
        let (home, spec) = (namespace(&pipeline.object), &pipeline.object["spec"]);
        let mut bundle = Self { pipeline: manifest(&pipeline.object), ..Self::default() };
        let (mut open, mut missing) = (references(spec), BTreeSet::new());
        while let Some((kind, name)) = open.pop() {
            // A name among the steps may also be a lookup.
            let mut kinds = [kind].into_iter().chain((kind == Kind::TRANSFORM).then_some(Kind::LOOKUP));
            let Some((kind, found)) = kinds.find_map(|kind| Some((kind, cache.get(kind, home, name)?)))
            else {
                missing.insert(format!("{} {name}", kind.name));
                continue;
            };
            if bundle.objects.insert((kind.name, name.to_owned()), found.clone()).is_none() {
                open.extend(references(&found.object["spec"]));
            }
        }
        for Resource { object, mistakes } in
            [pipeline].into_iter().chain(bundle.objects.values().map(Arc::as_ref))
        {
            // Plans that an earlier release has applied use the plain names.
            find_secrets(&object["spec"], home, &mut bundle.secrets);
            find_secrets(&bound_to_servers(manifest(object))["spec"], home, &mut bundle.secrets);
            if let (Some(mistakes), None) = (mistakes, &bundle.problem) {
                bundle.problem =
                    Some(Problem::new(Problem::INVALID, format!("{}: {mistakes}", title(object))));
            }
        }
        if bundle.problem.is_none() && !missing.is_empty() {
            let why =
                format!("it waits for these in the namespace {home}: {}", Vec::from_iter(missing).join(", "));
            bundle.problem = Some(Problem::new("WaitingForObjects", why));
        }
        for source in both(spec, "source", "sources") {
            bundle.sources.insert(source.as_str().or(source["name"].as_str()).unwrap_or("source").to_owned());
        }
        bundle.hash = fnv1a(
            bundle.documents(bundle.pipeline.clone()).map(|one| yaml::document(&one)).collect::<String>(),
        );
        bundle
    }

    fn documents(&self, pipeline: Value) -> impl Iterator<Item = Value> {
        [pipeline].into_iter().chain(self.objects.values().map(|one| manifest(&one.object)))
    }

    /// The YAML for the routers, after an edit of the pipeline's manifest.
    pub(super) fn text_with(&self, parallelism: Option<u64>, edit: impl FnOnce(&mut Value)) -> String {
        let mut pipeline = self.pipeline.clone();
        edit(&mut pipeline);
        if let Some(parallelism) = parallelism {
            pipeline["spec"]["parallelism"] = parallelism.into();
        }
        self.documents(pipeline).map(|one| yaml::document(&bound_to_servers(one))).collect()
    }

    /// A finding about the [text](Self::text_with) that was `sent`, with its resource and field in place of its line.
    pub(super) fn describe(&self, sent: &str, finding: &Finding) -> String {
        let Finding { path, message, code, .. } = finding;
        let path = if path == "spec.timeZone" { "spec.sqlTimeZone" } else { path };
        let place =
            self.object_of(sent, finding).map_or(String::new(), |object| format!("{}: ", title(object)));
        let mut help = finding.help.as_ref().map_or(String::new(), |help| format!("; {help}"));
        if let Some((before, after)) = Remark::FolderFlag.around(&help) {
            help = format!(
                "{before}`volumes` and `volumeMounts` of the EtlRouterCluster, \
                 and its `allowedFolders` if it has them{after}"
            );
        }
        format!("{place}{path}: {message} [{code}]{help}")
    }

    /// Counts the errors about missing files, except those of lookups.
    pub(super) fn sources_without_files(&self, sent: &str, findings: &[Finding]) -> usize {
        let is_of_lookup = |finding: &Finding| {
            finding.path.split('.').any(|field| field == "lookup")
                || self.object_of(sent, finding).is_some_and(|object| object["kind"] == Kind::LOOKUP.name)
        };
        findings
            .iter()
            .filter(|finding| finding.severity == "error" && NO_INPUT.contains(&finding.code.as_str()))
            .filter(|finding| !is_of_lookup(finding))
            .count()
    }

    /// The resource that a finding is about, unless that is the pipeline itself.
    fn object_of(&self, sent: &str, finding: &Finding) -> Option<&Value> {
        let document = sent.lines().take(finding.line as usize).filter(|line| *line == "---").count();
        Some(&self.objects.values().nth(document.checked_sub(2)?)?.object)
    }
}

fn title(object: &Value) -> String {
    format!("{} {}", text(&object["kind"]), name(object))
}

fn manifest(object: &Value) -> Value {
    let mut spec = object["spec"].as_object().cloned().unwrap_or_default();
    spec.retain(|key, _| !OWN_KEYS.contains(&key.as_str()));
    if let Some(zone) = spec.shift_remove("sqlTimeZone") {
        spec.insert("timeZone".to_owned(), zone);
    }
    let metadata = json!({"name": name(object), "namespace": namespace(object)});
    // Without the prefix, the planner has no warnings about kubectl.
    let kind = text(&object["kind"]).trim_start_matches("Etl");
    json!({"apiVersion": object["apiVersion"], "kind": kind, "metadata": metadata, "spec": spec})
}

fn both<'a>(spec: &'a Value, one: &str, many: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    spec.get(one).into_iter().chain(items(&spec[many]))
}

/// The objects that the spec of a pipeline or transform names.
fn references(spec: &Value) -> Vec<(Kind, &str)> {
    let mut all = vec![(Kind::SINK, &spec["dlq"]["sink"])];
    all.extend(both(spec, "source", "sources").map(|source| (Kind::SOURCE, source)));
    all.extend(both(spec, "sink", "sinks").map(|sink| (Kind::SINK, sink.get("ref").unwrap_or(sink))));
    for step in items(&spec["steps"]) {
        all.extend([
            (Kind::TRANSFORM, step.get("use").unwrap_or(step)),
            (Kind::LOOKUP, &step["lookup"]["table"]),
        ]);
    }
    all.into_iter().filter_map(|(kind, name)| Some((kind, name.as_str()?))).collect()
}

fn find_secrets(value: &Value, home: &str, found: &mut BTreeSet<String>) {
    match value {
        Value::Object(fields) => {
            found.extend(file_name(home, text(&value["secret"]["name"]), text(&value["secret"]["key"])));
            fields.values().for_each(|field| find_secrets(field, home, found));
        }
        Value::Array(all) => all.iter().for_each(|item| find_secrets(item, home, found)),
        // A setting such as `caCert` takes the path of a secret's file.
        Value::String(path) => {
            let file = path.strip_prefix(SECRETS_FOLDER).and_then(|rest| rest.strip_prefix('/'));
            let is_own = |file: &&str| parts_of(file).is_some_and(|[namespace, ..]| namespace == home);
            found.extend(file.filter(is_own).map(str::to_owned));
        }
        _ => {}
    }
}
