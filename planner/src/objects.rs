//! Parses documents into objects, validates them, and resolves each pipeline's names.

pub(crate) mod earlier_defaults;
pub(crate) mod params;
pub(crate) mod result_query;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use conveyor_model::PipelineId;
use conveyor_model::connector::Registry;
use conveyor_model::dead_letter::REPLAY;
use conveyor_model::lookup::LookupRequest;
use conveyor_model::plan::DlqPlan;
use conveyor_model::source::DiscoverRequest;

use crate::codes;
use crate::diagnostic::{At, Diagnostic, Diagnostics, Document, Files, Located, did_you_mean};
use crate::graph::schemas::{bind, references};
use crate::graph::{Graph, resolve};
use crate::literals::check_variables;
use crate::manifest::accesses::Accesses;
use crate::manifest::check::Checker;
pub use crate::manifest::defs::ObjectId;
use crate::manifest::defs::{LookupDef, PipelineDef, Shared, SinkDef, SourceDef, TransformDef, Unchecked};
use crate::manifest::tables::{self, API_VERSION, API_VERSIONS, KINDS};
use crate::manifest::{read, resource, steps};
use crate::parameters::{self, Bound};
use crate::schemas::{Draft, Version};
use crate::yaml::{Node, read_roots, shown};

/// The parsed objects and their diagnostics.
#[derive(Debug)]
pub struct Parsed {
    /// The objects, as far as they could be read.
    pub objects: Objects,
    /// The diagnostics of all documents, in order.
    pub diagnostics: Vec<Diagnostic>,
}

impl Parsed {
    /// Whether any diagnostic is an error.
    pub fn has_errors(&self) -> bool {
        self.diagnostics.iter().any(|d| d.severity == crate::Severity::Error)
    }
}

/// The discovery requests to run before a pipeline can be compiled.
#[derive(Debug, Clone, Default)]
pub struct Discoveries {
    /// Connector and request of every source; the answer goes to [`crate::Catalog::sources`] under `request.name`.
    pub sources: Vec<(String, DiscoverRequest)>,
    /// Connector and request of every lookup; the answer goes to [`crate::Catalog::lookups`] under `request.name`.
    pub lookups: Vec<(String, LookupRequest)>,
}

/// The objects of all documents.
#[derive(Debug, Default)]
pub struct Objects {
    pub(crate) files: Files,
    pub(crate) shared: Shared,
    pub(crate) accesses: Accesses,
    pub(crate) graphs: BTreeMap<PipelineId, Graph>,
    /// The pipelines before their names were resolved.
    pub(crate) definitions: Vec<PipelineDef>,
    pub(crate) tests: Vec<Unchecked>,
    pub(crate) bound: Vec<Bound>,
    /// The documents that were made of scripts.
    pub(crate) scripts: Vec<Node>,
    ids: BTreeMap<ObjectId, Meta>,
}

/// Metadata that the planner does not use itself.
#[derive(Debug, Default)]
struct Meta {
    labels: BTreeMap<String, String>,
    at: At,
}

impl Objects {
    /// The documents of the kind Schema, by name. They are not among [`Objects::all`].
    pub fn schemas(&self) -> Vec<Draft> {
        self.shared.drafts.values().map(|draft| draft.value.clone()).collect()
    }

    /// Resolves references against a cluster's versions, oldest first. Until then only the documents count.
    pub fn use_registered(&mut self, registered: &[Version]) {
        self.graphs.values_mut().for_each(|graph| bind(graph, &self.shared, Some(registered)));
    }

    /// The names of the schemas that pipelines refer to.
    pub fn schema_names(&self) -> BTreeSet<String> {
        self.graphs.values().flat_map(references).map(|reference| reference.name.clone()).collect()
    }

    /// Every object, in a fixed order.
    pub fn all(&self) -> Vec<ObjectId> {
        self.ids.keys().cloned().collect()
    }

    /// The pipelines, in a fixed order.
    pub fn pipelines(&self) -> Vec<PipelineId> {
        self.graphs.keys().cloned().collect()
    }

    /// Whether a pipeline has `enabled: false`, in which case it must not be started.
    pub fn is_disabled(&self, pipeline: &PipelineId) -> bool {
        self.graphs.get(pipeline).is_some_and(|graph| !graph.enabled)
    }

    /// Whether a pipeline is a rebuild, on whose plan earlier runs have no influence.
    pub fn is_rebuild(&self, pipeline: &PipelineId, registry: &Registry) -> bool {
        self.graphs.get(pipeline).is_some_and(|graph| crate::rebuild::is_wanted(graph, registry))
    }

    /// The connector and the settings of each sink of a pipeline. Unlike a plan, they do not depend on its sources.
    pub fn sink_settings(&self, pipeline: &PipelineId) -> Vec<(String, serde_json::Value)> {
        let sinks = self.graphs.get(pipeline).into_iter().flat_map(|graph| &graph.sinks);
        let connectors = sinks.filter_map(|sink| sink.def.connector.as_ref());
        connectors.map(|connector| (connector.name.clone(), connector.config.clone())).collect()
    }

    /// The setting `dlq` of a pipeline.
    pub fn dlq(&self, pipeline: &PipelineId) -> Option<&DlqPlan> {
        self.graphs.get(pipeline).map(|graph| &graph.dlq)
    }

    /// Whether a pipeline has `inferTypes: target`.
    pub fn types_follow_target(&self, pipeline: &PipelineId) -> bool {
        self.graphs.get(pipeline).is_some_and(|graph| graph.settings.types_follow_target)
    }

    /// The location of an object's name.
    pub(crate) fn place(&self, id: &ObjectId) -> Option<&At> {
        self.ids.get(id).map(|meta| &meta.at)
    }

    /// Labels of an object.
    pub fn labels(&self, id: &ObjectId) -> BTreeMap<String, String> {
        self.ids.get(id).map(|m| m.labels.clone()).unwrap_or_default()
    }

    /// A warning for each object that no pipeline uses.
    pub fn unused(&self) -> Vec<Diagnostic> {
        let mut diags = Diagnostics::new(self.files.clone());
        // A pipeline with unresolved names might refer to any object.
        if self.graphs.is_empty()
            || self.graphs.values().any(|graph| graph.broken)
            || self.bound.iter().any(|one| one.id.is_none())
        {
            return Vec::new();
        }
        let used: BTreeSet<_> = self.graphs.values().flat_map(|graph| graph.used.iter()).collect();
        for (id, meta) in self.ids.iter().filter(|(id, _)| id.kind != "Pipeline" && !used.contains(id)) {
            let message = format!("no pipeline uses the {} `{}`", id.kind, id.name);
            diags.warning(
                codes::UNUSED_OBJECT,
                &meta.at,
                message,
                "name it in a pipeline, or leave it out".to_owned(),
            );
        }
        diags.finish()
    }

    /// A warning about a whole pipeline, at its location in the manifests; `None` if they do not contain it.
    pub fn warning(
        &self,
        pipeline: &PipelineId,
        code: &'static str,
        message: String,
        help: String,
    ) -> Option<Diagnostic> {
        let is_it = |id: &&ObjectId| {
            (id.kind, &id.namespace, &id.name) == ("Pipeline", &pipeline.namespace, &pipeline.name)
        };
        let (_, meta) = self.ids.iter().find(|(id, _)| is_it(id))?;
        let mut diags = Diagnostics::new(self.files.clone());
        diags.warning(code, &meta.at, message, help);
        diags.finish().pop()
    }

    /// The discovery requests for a pipeline's sources and for the lookups that its steps use.
    pub fn discoveries(&self, pipeline: &PipelineId) -> Discoveries {
        let Some(graph) = self.graphs.get(pipeline) else { return Discoveries::default() };
        let sources = graph.sources.iter().filter_map(|s| {
            let connector = s.connector.as_ref().filter(|_| !graph.schemas.lacks(s.schema_ref.as_ref()))?;
            let mut config = connector.config.clone();
            if let Some(registered) = self.shared.registry.sources.get(connector.name.as_str()) {
                registered.descriptor().add_planned_defaults(graph.mode, &mut config);
                if let Some(replica) = registered.replica_support().filter(|_| !s.queried.is_empty()) {
                    replica.offer_all_tables(&mut config);
                }
            }
            let request = DiscoverRequest {
                name: Arc::from(s.name.value.as_str()),
                config,
                declared: s.declared.clone(),
                mode: graph.mode,
                keeps_other_fields: s.keeps_other_fields.is_some(),
                queried_tables: s.queried.clone(),
            };
            Some((connector.name.clone(), request))
        });
        let lookups = graph.lookups.iter().filter_map(|(name, l)| {
            let connector = l.connector.as_ref().filter(|_| !graph.schemas.lacks(l.schema_ref.as_ref()))?;
            let request = LookupRequest {
                name: Arc::from(name.as_str()),
                config: connector.config.clone(),
                declared: l.declared.clone(),
                projection: Vec::new(),
            };
            Some((connector.name.clone(), request))
        });
        Discoveries { sources: sources.collect(), lookups: lookups.collect() }
    }
}

/// Parses manifests. Reports the errors of all documents at once, and keeps whatever is valid.
pub fn parse(documents: &[Document], registry: &Registry) -> Parsed {
    parse_as(documents, registry, false)
}

/// Like [`parse`], for manifests whose pipelines may name objects that are kept elsewhere. The names of a pipeline with
/// [missing](Objects::missing) objects are not checked, and it cannot be compiled.
pub fn parse_partial(documents: &[Document], registry: &Registry) -> Parsed {
    parse_as(documents, registry, true)
}

fn parse_as(documents: &[Document], registry: &Registry, partial: bool) -> Parsed {
    let (roots, diags) = read_roots(documents, registry);
    read_objects(roots, None, diags, registry, partial)
}

/// Reads YAML documents as objects. Parameters get the values of `test`, if there is one.
pub(crate) fn read_objects(
    mut roots: Vec<Node>,
    test: Option<&Node>,
    mut diags: Diagnostics,
    registry: &Registry,
    partial: bool,
) -> Parsed {
    let for_kubectl: BTreeSet<_> =
        roots.iter().filter(|root| resource::is_resource(root)).map(|root| root.at.file).collect();
    // Skip empty documents, as between two `---`.
    roots.retain(|root| !matches!(root.value, crate::yaml::Value::Null));
    roots.retain(|root| for_kubectl.is_empty() || !resource::is_foreign(root));
    let (filled, bound) = parameters::expand(&roots, test, registry, &mut diags);
    let shared = Shared { registry: registry.clone(), ..Shared::default() };
    let objects = Objects { files: diags.files().clone(), shared, bound, ..Objects::default() };
    let mut reader = Reader { objects, pipelines: Vec::new(), registry, diags: &mut diags };
    filled.iter().for_each(|root| reader.document(root));
    let Reader { mut objects, pipelines, .. } = reader;
    for def in &pipelines {
        let id = PipelineId::new(&def.namespace, &def.name.value);
        if partial {
            let graph = resolve(def, &objects.shared, &mut Diagnostics::new(objects.files.clone()));
            objects.graphs.insert(id.clone(), graph);
            if !objects.missing(&id).is_empty() {
                continue;
            }
        }
        let mut graph = resolve(def, &objects.shared, &mut diags);
        let errors = diags.errors();
        crate::rebuild::check(&graph, &def.name.at, registry, &mut diags);
        graph.broken |= diags.errors() > errors;
        objects.graphs.insert(id, graph);
    }
    objects.definitions = pipelines;
    objects.scripts = filled.into_iter().filter(|root| root.at.path.script().is_some()).collect();
    params::check_objects(&roots, &objects, &mut diags);
    // Last, so that warnings do not use up the limit on diagnostics before the errors are found.
    let without_data =
        roots.iter().filter(|root| ![tables::TEST, parameters::KIND].contains(&resource::kind(root)));
    without_data.for_each(|root| check_variables(root, parameters::has_params(root), &mut diags));
    for root in roots.iter().filter(|root| for_kubectl.contains(&root.at.file)) {
        crate::kubectl::check(root, &mut diags);
    }
    Parsed { objects, diagnostics: diags.finish() }
}

/// Namespace, name and labels.
type Metadata = (String, Located<String>, BTreeMap<String, String>);

/// A spec that has been read.
enum Read {
    Source(SourceDef),
    Sink(SinkDef),
    Lookup(LookupDef),
    Transform(TransformDef),
    Pipeline(Box<PipelineDef>),
}

struct Reader<'a> {
    objects: Objects,
    pipelines: Vec<PipelineDef>,
    registry: &'a Registry,
    diags: &'a mut Diagnostics,
}

impl Reader<'_> {
    fn document(&mut self, root: &Node) {
        if let Some(tool) = crate::import::tool(root) {
            let help = "convert it: `conveyorctl import FILE > pipeline.yaml`".to_owned();
            return self.diags.error_help(
                codes::NOT_AN_OBJECT,
                &root.at,
                format!("this is a file of {tool}, not a manifest"),
                help,
            );
        }
        if !resource::is_resource(root) {
            return self.object(root);
        }
        let mut manifest = root.clone();
        Checker { registry: self.registry, diags: self.diags, accesses: &mut self.objects.accesses }
            .strip_resource(&mut manifest);
        self.object(&manifest);
    }

    fn object(&mut self, root: &Node) {
        if root.entries().is_empty() {
            let message = format!("expected an object, found {}", root.kind());
            let help = format!("an object has the keys apiVersion: {API_VERSION}, kind, metadata and spec");
            return self.diags.error_help(codes::NOT_AN_OBJECT, &root.at, message, help);
        }
        const KEYS: [&str; 4] = ["apiVersion", "kind", "metadata", "spec"];
        let below = |key: &str| {
            let table = if key == "name" { &tables::METADATA } else { &tables::PIPELINE };
            let parent = if key == "name" { "metadata" } else { "spec" };
            let found = table.fields.iter().any(|field| field.name == key);
            found.then(|| format!("it belongs under `{parent}:`, indented by two more spaces: `  {key}: …`"))
        };
        for entry in root.entries().iter().filter(|e| !KEYS.contains(&e.key.as_str())) {
            let help = below(&entry.key).or_else(|| did_you_mean(&entry.key, KEYS));
            self.diags.error_help(
                codes::UNKNOWN_KEY,
                &entry.at,
                format!("there is no `{}` here", shown(&entry.key)),
                help,
            );
        }
        self.version(root);
        let kind = self.kind(root);
        let meta = self.metadata(root);
        let Some(spec) = root.get("spec") else {
            return self.diags.error(codes::MISSING_KEY, &root.at, "`spec` is missing");
        };
        match (kind, meta) {
            (Some("Schema"), Some((namespace, name, _))) => {
                let mut cx = Checker {
                    registry: self.registry,
                    diags: self.diags,
                    accesses: &mut self.objects.accesses,
                };
                cx.draft(&namespace, name, spec, &mut self.objects.shared.drafts);
            }
            (Some(tables::TEST), Some((namespace, name, _))) => {
                self.objects.tests.push(Unchecked { namespace, name, spec: spec.clone() });
            }
            (Some("Schema" | tables::TEST | parameters::KIND) | None, _) => {}
            (Some(kind), meta) => self.add(root, kind, meta, spec),
        }
    }

    /// Reads the spec of an object that belongs to a namespace, and keeps it.
    fn add(&mut self, root: &Node, kind: &'static str, meta: Option<Metadata>, spec: &Node) {
        let Some((namespace, name, labels)) = meta else {
            // It has no name, but its errors can still be reported.
            let nameless = Located { value: format!("line-{}", root.at.line), at: root.at.clone() };
            if let Read::Pipeline(mut def) = self.spec(kind, "default".to_owned(), nameless, spec) {
                def.broken = true;
                self.pipelines.push(*def);
            }
            return;
        };
        if kind == "Pipeline" && name.value.contains(REPLAY) {
            let message =
                format!("the name `{}` is reserved for replays of dead letters", shown(&name.value));
            let help = format!("leave out `{REPLAY}`");
            self.diags.error_help(codes::RESERVED_NAME, &name.at, message, help);
        }
        let id = ObjectId { kind, namespace: namespace.clone(), name: name.value.clone() };
        if let Some(first) = self.objects.ids.get(&id) {
            let message = format!("there are two {kind}s `{}` in the namespace `{namespace}`", name.value);
            let file = match first.at.file == name.at.file {
                true => String::new(),
                false => format!(" of {}", self.objects.files.0[first.at.file].name),
            };
            let help =
                format!("the first one is in line {}{file}; give one of them another name", first.at.line);
            self.diags.error_help(codes::DUPLICATE_OBJECT, &name.at, message, help);
            self.spec(kind, namespace, name, spec);
            return;
        }
        self.objects.ids.insert(id, Meta { labels, at: name.at.clone() });
        let id = (namespace.clone(), name.value.clone());
        match self.spec(kind, namespace, name, spec) {
            Read::Source(def) => drop(self.objects.shared.sources.insert(id, def)),
            Read::Sink(def) => drop(self.objects.shared.sinks.insert(id, def)),
            Read::Lookup(def) => drop(self.objects.shared.lookups.insert(id, def)),
            Read::Transform(def) => drop(self.objects.shared.transforms.insert(id, def)),
            Read::Pipeline(def) => self.pipelines.push(*def),
        }
    }

    /// Checks and reads a spec.
    fn spec(&mut self, kind: &'static str, namespace: String, name: Located<String>, spec: &Node) -> Read {
        self.objects.accesses.object =
            Some(ObjectId { kind, namespace: namespace.clone(), name: name.value.clone() });
        let before = self.diags.errors();
        let mut cx =
            Checker { registry: self.registry, diags: self.diags, accesses: &mut self.objects.accesses };
        match kind {
            "Source" => {
                cx.object(spec, &tables::SOURCE);
                Read::Source(read::source(&mut cx, name, spec))
            }
            "Sink" => {
                cx.object(spec, &tables::SINK);
                Read::Sink(read::sink(&mut cx, name, spec))
            }
            "Lookup" => {
                cx.object(spec, &tables::LOOKUP);
                Read::Lookup(read::lookup(&mut cx, name, spec))
            }
            "Transform" => {
                cx.object(spec, &tables::TRANSFORM);
                Read::Transform(steps::transform(&mut cx, spec))
            }
            _ => {
                cx.object(spec, &tables::PIPELINE);
                let mut def = read::pipeline(&mut cx, namespace, name, spec);
                def.broken = cx.diags.errors() > before;
                Read::Pipeline(Box::new(def))
            }
        }
    }

    fn version(&mut self, root: &Node) {
        match root.get("apiVersion") {
            None => {
                let help = format!("add `apiVersion: {API_VERSION}`");
                self.diags.error_help(codes::MISSING_KEY, &root.at, "`apiVersion` is missing", help);
            }
            Some(node) if node.text().is_some_and(|text| API_VERSIONS.contains(&text)) => {}
            Some(node) => {
                let message =
                    format!("`{}` is not a supported apiVersion", shown(node.scalar().unwrap_or_default()));
                self.diags.error_help(
                    codes::UNKNOWN_API_VERSION,
                    &node.at,
                    message,
                    format!("write `{API_VERSION}`"),
                );
            }
        }
    }

    fn kind(&mut self, root: &Node) -> Option<&'static str> {
        let Some(node) = root.get("kind") else {
            let help = format!("one of {}", KINDS.join(", "));
            self.diags.error_help(codes::MISSING_KEY, &root.at, "`kind` is missing", help);
            return None;
        };
        let text = node.scalar().unwrap_or_default();
        let bare = text.strip_prefix("Etl").unwrap_or(text);
        let found = KINDS.iter().find(|k| **k == bare).copied();
        if found.is_none() {
            let help = did_you_mean(bare, KINDS.iter().copied());
            self.diags.error_help(
                codes::UNKNOWN_KIND,
                &node.at,
                format!("there is no kind `{}`", shown(text)),
                help,
            );
        }
        found
    }

    fn metadata(&mut self, root: &Node) -> Option<Metadata> {
        let Some(node) = root.get("metadata") else {
            let help = "add `metadata: {name: ...}`".to_owned();
            self.diags.error_help(codes::MISSING_KEY, &root.at, "`metadata` is missing", help);
            return None;
        };
        Checker { registry: self.registry, diags: self.diags, accesses: &mut self.objects.accesses }
            .object(node, &tables::METADATA);
        // An invalid name has already been reported; check the object anyway.
        let name = read::text(node, "name")?;
        let namespace = read::text(node, "namespace").map_or_else(|| "default".to_owned(), |n| n.value);
        let labels = node.get("labels").map(Node::entries).unwrap_or_default().iter();
        let labels = labels.filter_map(|e| Some((e.key.clone(), e.node.text()?.to_owned())));
        Some((namespace, name, labels.collect()))
    }
}
