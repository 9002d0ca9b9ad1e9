//! Fills in parameters on the YAML tree, before a pipeline is read, so the rest of the planner sees an ordinary manifest.

mod fill;
mod given;
mod instances;
mod quote;
mod value;

use std::collections::{BTreeMap, BTreeSet};

use conveyor_model::connector::Registry;
use conveyor_model::hash::fnv1a;
use conveyor_model::{PipelineId, instance};

pub use self::given::{bind, values_document};
pub use self::instances::Instance;
use self::instances::NAMED_BY;
use self::value::Type;
use crate::codes;
use crate::diagnostic::{At, Diagnostics, did_you_mean};
use crate::manifest::accesses::Accesses;
use crate::manifest::check::Checker;
use crate::manifest::params::{PARAM, PARAMS, TYPES, VALUES};
use crate::manifest::read::word;
use crate::manifest::resource::{kind, take};
use crate::manifest::tables::TEST;
use crate::yaml::{Entry, Node, Value, script, shown};

/// The kind of document whose spec has values for the pipeline of its name.
pub(crate) const KIND: &str = "Values";

/// A pipeline that has parameters.
#[derive(Debug)]
pub(crate) struct Bound {
    /// As in the manifest.
    pub(crate) written: PipelineId,
    /// Its instance; `None` if its parameters have errors.
    pub(crate) id: Option<PipelineId>,
    /// The document of the kind Values that applies.
    pub(crate) values: Option<At>,
    /// The parameters that lack a value.
    pub(crate) missing: Vec<At>,
    pub(crate) selects_rows: bool,
    /// A hash of the values that may affect rows, if there are any.
    pub(crate) hash_of_values: Option<u64>,
    pub(crate) instance: Option<Instance>,
}

/// A declared parameter. Values are in their canonical spelling.
struct Param {
    at: At,
    of: Type,
    default: Option<String>,
    value: Option<String>,
    description: String,
    identifies: Option<bool>,
}

type Params = BTreeMap<String, Param>;

/// Whether a document is a pipeline that declares parameters.
pub(crate) fn has_params(root: &Node) -> bool {
    is_pipeline(root) && in_spec(root, PARAMS.name).is_some()
}

fn is_pipeline(root: &Node) -> bool {
    matches!(kind(root), "Pipeline" | "EtlPipeline")
}

pub(crate) fn is_values(root: &Node) -> bool {
    kind(root).trim_start_matches("Etl") == KIND
}

pub(crate) fn is_test(root: &Node) -> bool {
    kind(root).trim_start_matches("Etl") == TEST
}

pub(crate) fn in_spec<'a>(root: &'a Node, key: &str) -> Option<&'a Node> {
    root.get("spec")?.get(key)
}

pub(crate) fn child<'a>(node: &'a mut Node, key: &str) -> Option<&'a mut Node> {
    let Value::Map(entries) = &mut node.value else { return None };
    entries.iter_mut().find(|entry| entry.key == key).map(|entry| &mut entry.node)
}

/// The namespace and name of a document; for a Test, those of its pipeline.
pub(crate) fn id_of(root: &Node) -> PipelineId {
    let text = |parent, key| root.get(parent)?.get(key)?.text();
    let name = if is_test(root) { text("spec", "pipeline") } else { text("metadata", "name") };
    PipelineId::new(text("metadata", "namespace").unwrap_or("default"), name.unwrap_or_default())
}

fn last_values<'a>(roots: &'a [Node], id: &PipelineId) -> Option<&'a Node> {
    roots.iter().rfind(|root| is_values(root) && id_of(root) == *id)
}

/// The documents with their parameters filled in, without the pipelines for which that fails. `test` overrides all other values.
pub(crate) fn expand(
    roots: &[Node],
    test: Option<&Node>,
    registry: &Registry,
    diags: &mut Diagnostics,
) -> (Vec<Node>, Vec<Bound>) {
    let (mut filled, mut all) = (Vec::new(), Vec::new());
    for mut root in roots.iter().cloned() {
        let written = id_of(&root);
        let is_declared = || roots.iter().any(|other| has_params(other) && id_of(other) == written);
        let gives = is_values(&root) || is_pipeline(&root) && in_spec(&root, VALUES.name).is_some();
        if gives && !is_declared() {
            let message =
                format!("values are given for {written}, but there is no such pipeline with `params`");
            diags.error_help(
                codes::UNKNOWN_PARAM,
                &root.at,
                message,
                "declare them in `spec.params`".to_owned(),
            );
        }
        if !has_params(&root) {
            filled.push(root);
            continue;
        }
        let (before, document) = (diags.errors(), last_values(roots, &written));
        let mut params = declared(&root, registry, diags);
        let of_test = test.and_then(|test| in_spec(test, VALUES.name));
        let layers = [in_spec(&root, VALUES.name), document.and_then(|root| root.get("spec")), of_test];
        for layer in layers.into_iter().flatten() {
            entries(layer, diags)
                .iter()
                .filter(|entry| entry.key != NAMED_BY)
                .for_each(|entry| assign(&mut params, entry, diags));
        }
        let missing = if diags.errors() == before { require(&params, test, diags) } else { Vec::new() };
        let spec = child(&mut root, "spec").expect("it has `params`");
        take(spec, |key| key == PARAMS.name || key == VALUES.name);
        let is_script = spec.at.path.script().is_some();
        if is_script && diags.errors() == before {
            let text = script::references::filled(word(spec, script::TEXT), |name| {
                params[name].value.as_deref().unwrap_or_default()
            });
            *spec = script::spec(&spec.at, &text, registry, diags).unwrap_or_else(|| spec.clone());
        }
        let uses = fill::fill(spec, &params, registry, diags);
        let named_by = document.and_then(|root| in_spec(root, NAMED_BY)?.scalar());
        let instance = (word(spec, "mode") == "job" && test.is_none() && diags.errors() == before)
            .then(|| name_instance(&mut root, &params, &uses, named_by, diags));
        let id = (diags.errors() == before).then(|| id_of(&root));
        filled.extend(id.is_some().then_some(root));
        let values = document.map(|root| root.at.clone());
        // The text of a script is filled in earlier, so its uses are unknown.
        let hash_of_values = hash(&params, |name| is_script || uses.affect_rows.contains(name));
        let selects_rows = uses.selects_rows;
        all.push(Bound { written, id, values, missing, selects_rows, hash_of_values, instance });
    }
    (filled, all)
}

/// A hash of the names and values of the parameters that count; `None` if there are none.
fn hash(params: &Params, counts: impl Fn(&str) -> bool) -> Option<u64> {
    let counted = params.iter().filter(|(name, _)| counts(name));
    let values = Vec::from_iter(counted.map(|(name, param)| (name, &param.value)));
    (!values.is_empty()).then(|| fnv1a(serde_json::json!(values).to_string()))
}

fn entries<'a>(node: &'a Node, diags: &mut Diagnostics) -> &'a [Entry] {
    if !matches!(node.value, Value::Map(_) | Value::Null) {
        let message = format!("expected a mapping with the names of parameters, found {}", node.kind());
        diags.error_help(codes::WRONG_TYPE, &node.at, message, "write one `NAME: …` for each".to_owned());
    }
    node.entries()
}

fn declared(root: &Node, registry: &Registry, diags: &mut Diagnostics) -> Params {
    let mut params = Params::new();
    for Entry { key: name, at, node } in entries(in_spec(root, PARAMS.name).expect("it has `params`"), diags)
    {
        if !crate::literals::is_identifier(name) {
            let message = format!("`{}` cannot name a parameter", shown(name));
            diags.error_help(codes::BAD_NAME, at, message, "use letters, digits and `_`".to_owned());
        }
        // Unlike SQL, a default may be empty.
        let mut rest = node.clone();
        take(&mut rest, |key| key == "default");
        if let Some(text) = node.scalar().filter(|text| !TYPES.contains(text)) {
            let help = format!("write `{{default: {}}}`", shown(text));
            diags.error_help(
                codes::WRONG_TYPE,
                &node.at,
                format!("expected a mapping, found {}", node.kind()),
                help,
            );
        } else if !matches!(node.value, Value::Null) {
            Checker { registry, diags, accesses: &mut Accesses::default() }.object(&rest, &PARAM);
        }
        let of = Type::named(word(node, "type"));
        let default = node.get("default").and_then(|default| of.read(name, default, diags));
        let identifies = node.get("identifies").map(|node| matches!(node.value, Value::Bool(true, _)));
        let description = word(node, "description").to_owned();
        params.insert(
            name.clone(),
            Param { at: at.clone(), of, value: default.clone(), default, description, identifies },
        );
    }
    params
}

fn assign(params: &mut Params, entry: &Entry, diags: &mut Diagnostics) {
    match params.get_mut(&entry.key) {
        Some(param) => param.value = param.of.read(&entry.key, &entry.node, diags),
        None => unknown(&entry.key, &entry.at, params.keys(), diags),
    }
}

pub(crate) fn unknown<'a>(
    name: &str,
    at: &At,
    known: impl Iterator<Item = &'a String>,
    diags: &mut Diagnostics,
) {
    let known: BTreeSet<_> = known.map(String::as_str).collect();
    let help = did_you_mean(name, known).unwrap_or_else(|| "declare it in `spec.params`".to_owned());
    diags.error_help(codes::UNKNOWN_PARAM, at, format!("there is no parameter `{}`", shown(name)), help);
}

/// Reports the parameters without a value, and returns their places.
fn require(params: &Params, test: Option<&Node>, diags: &mut Diagnostics) -> Vec<At> {
    let mut missing = Vec::new();
    for (name, param) in params.iter().filter(|(_, param)| param.value.is_none()) {
        let (example, colon) = (param.of.example(), if param.description.is_empty() { "" } else { ": " });
        let message = format!("the parameter `{name}` has no value{colon}{}", param.description);
        let owner = if test.is_some() { "Test" } else { "pipeline" };
        let help = match param.at.path.script() {
            Some(_) => format!("give `--set {name}=VALUE`"),
            None => format!(
                "give `--set {name}={example}`, or `values: {{{name}: {example}}}` in the {owner}'s spec"
            ),
        };
        diags.error_help(codes::MISSING_PARAM, test.map_or(&param.at, |test| &test.at), message, help);
        missing.push(param.at.clone());
    }
    missing
}

/// Renames a job after the parameters in `named_by`. Without it defaults are left out, so that a job keeps its name when it gets
/// another parameter.
fn name_instance(
    root: &mut Node,
    params: &Params,
    uses: &fill::Uses,
    named_by: Option<&str>,
    diags: &mut Diagnostics,
) -> Instance {
    let (mut values, mut given) = (BTreeMap::new(), BTreeSet::new());
    for (name, param) in
        params.iter().filter(|(name, param)| param.identifies.unwrap_or(uses.affect_rows.contains(*name)))
    {
        values.extend(param.value.clone().map(|value| (name.clone(), value)));
        if param.value == param.default {
            continue;
        }
        given.insert(name.clone());
        if !uses.selects_rows
            && param.identifies.is_none()
            && matches!(param.of, Type::Date | Type::Timestamp)
        {
            let message = format!(
                "`{name}` is in no source or condition, so the job reads all of its input for each value"
            );
            let help = "declare it with `identifies: false` to read only what is new, or with `identifies: true` to confirm this";
            diags.warning(codes::PARAM_SELECTS_NOTHING, &param.at, message, help.to_owned());
        }
    }
    let named_by =
        named_by.map_or_else(|| given.clone(), |names| names.split_whitespace().map(str::to_owned).collect());
    let required = given.iter().filter(|name| params[*name].default.is_none()).cloned().collect();
    let found = Instance { job: id_of(root), values, given, required, named_by };
    let name = child(root, "metadata").and_then(|metadata| child(metadata, "name"));
    let Some(Node { at, value: Value::Text(name) }) = name else { return found };
    if name.len() > instance::MAX_JOB_NAME && !found.named_by.is_empty() {
        let help = format!("use at most {} characters", instance::MAX_JOB_NAME);
        diags.error_help(
            codes::BAD_NAME,
            at,
            "the name leaves no room for the values of the job's parameters",
            help,
        );
    }
    *name = found.id(&found.named_by).name;
    found
}

pub(crate) fn first_reference(node: &Node) -> Option<&At> {
    let own = node.text().filter(|text| text.contains(fill::OPEN)).map(|_| &node.at);
    own.or_else(|| {
        node.items().iter().chain(node.entries().iter().map(|e| &e.node)).find_map(first_reference)
    })
}
