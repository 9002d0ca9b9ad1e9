//! Runs the manifests and scripts in `tests/cases`, which have the planner's rewrites and refusals.
//!
//! A case is the `spec` of a pipeline, with [`DEFAULTS`] for the keys that it lacks. `--- Sink other` starts the spec of a further object.
//!
//! | option | meaning |
//! |---|---|
//! | `plan` | the result has the plan, and not only `accepted` |
//! | `sources` | the result has what each source may omit, and the tables that it reads again |
//! | `document`, `script` | the case is a whole file |
//! | `settings`, `import` | it is a file of settings, or one of another tool |

mod connector;

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use arrow_schema::{Field, Schema};
use conveyor_model::PipelineId;
use conveyor_model::facts::SourceTable;
use conveyor_model::plan::{Plan, Port};
use conveyor_model::source::{Discovered, Pushdown};
use conveyor_model::transform::Described;
use conveyor_planner::{
    Answers, Catalog, Compiled, Diagnostic, Document, Objects, Options, Question, Severity, types,
};
use serde::Deserialize;
use serde_json::Value;

use crate::case_files::{self, Case};
use crate::support::assert_sound;

const DEFAULTS: [(&str, &str); 3] =
    [("mode", "job"), ("source", "{name: a, stub: {path: a}}"), ("sink", "{name: out, stub: {path: out}}")];

static TABLES: LazyLock<BTreeMap<String, Table>> = LazyLock::new(|| {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cases/tables.json");
    serde_json::from_slice(&std::fs::read(path).expect("the tables")).expect("definitions of tables")
});

/// What is discovered at a path.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Table {
    /// Each is `name: type`.
    columns: Vec<String>,
    metadata: BTreeMap<String, Value>,
}

fn discover(config: &Value) -> Discovered {
    let table = &TABLES[config["path"].as_str().expect("a path")];
    let fields = table.columns.iter().map(|column| {
        let (name, data_type) = column.split_once(": ").expect("a name and a type");
        Field::new(name, types::parse_type(data_type).expect("a type"), true)
    });
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let metadata = table.metadata.iter().map(|(key, value)| (key.clone(), text(value))).collect();
    let predicate = match config["pushdown"].as_str() {
        Some("exact") => Pushdown::Exact,
        Some(_) => Pushdown::Prune,
        None => Pushdown::No,
    };
    let schema = Arc::new(Schema::new_with_metadata(Vec::from_iter(fields), metadata));
    Discovered { schema, projection: true, predicate, notes: Vec::new() }
}

fn compile(objects: &Objects, pipeline: &PipelineId) -> Result<Compiled, Vec<Diagnostic>> {
    let mut catalog = Catalog { registry: connector::registry(), ..Catalog::default() };
    let asked = objects.discoveries(pipeline);
    for (_, request) in asked.sources {
        catalog.sources.insert(request.name.to_string(), discover(&request.config));
        catalog.settings.insert(request.name.to_string(), request.config);
    }
    for (_, request) in asked.lookups {
        catalog.lookups.insert(request.name.to_string(), discover(&request.config).schema);
    }
    let mut answers = Answers::default();
    while let Some(Question::Transform(_, request)) =
        conveyor_planner::questions(objects, pipeline, &catalog, &answers).pop()
    {
        let reads = request.input.fields().iter().map(|field| field.name().clone()).collect();
        let output = discover(&request.config).schema;
        let described = Described { config: request.config, reads, output, notes: Vec::new() };
        answers.transforms.insert(request.name.to_string(), Ok(described));
    }
    conveyor_planner::compile_with(objects, pipeline, &catalog, &answers, &Options::default())
}

fn manifest(case: &str) -> String {
    let object = |kind: &str, name: &str, spec: &str| {
        let spec = spec.replace('\n', "\n  ");
        format!("apiVersion: etl.router/v1\nkind: {kind}\nmetadata: {{name: {name}}}\nspec:\n  {spec}\n")
    };
    let mut parts = case.split("\n--- ");
    let mut spec = parts.next().expect("a pipeline").to_owned();
    for (key, value) in DEFAULTS {
        if !spec.lines().any(|line| line.starts_with(key)) {
            spec += &format!("\n{key}: {value}");
        }
    }
    let mut objects = vec![object("Pipeline", "test", &spec)];
    for part in parts {
        let (head, spec) = part.split_once('\n').expect("an object has a spec");
        let (kind, name) = head.split_once(' ').expect("a kind and a name");
        objects.push(object(kind, name, spec));
    }
    objects.join("---\n")
}

fn findings(diagnostics: &[Diagnostic]) -> String {
    let mut text = String::new();
    for found in diagnostics {
        let severity = if found.severity == Severity::Error { "error" } else { "warning" };
        let place = match found.path.as_str() {
            "" => format!("{}:{}", found.line, found.column),
            path => path.to_owned(),
        };
        text += &format!("{severity}[{}] at {place}: {}\n", found.code, found.message);
        text.extend(found.help.iter().map(|help| format!("help: {help}\n")));
    }
    text
}

/// The nodes as `explain` prints them, without their schemas.
fn nodes(compiled: &Compiled) -> String {
    let explained = conveyor_planner::explain(compiled);
    let lines = explained.lines().skip(1).take_while(|line| *line != "edges");
    let is_schema = |line: &str| line.starts_with("  source ") || line.starts_with("    -> ");
    lines.filter(|line| !line.is_empty() && !is_schema(line)).map(|line| line.to_owned() + "\n").collect()
}

fn edges(plan: &Plan) -> String {
    let mut text = String::new();
    for edge in &plan.edges {
        let names: Vec<_> = edge.schema.fields().iter().map(|field| field.name().as_str()).collect();
        let columns = if edge.port() == Port::Partial { "aggregates".to_owned() } else { names.join(", ") };
        let condition = edge.when.as_ref().map(|sql| format!(" when {sql}")).unwrap_or_default();
        let capacity = edge.capacity.map(|capacity| format!(" of {capacity}")).unwrap_or_default();
        text += &format!("{} {:?}{capacity}: {columns}{condition}\n", edge.name, edge.partition);
    }
    text
}

fn sources(plan: &Plan) -> String {
    let mut text = String::new();
    for (_, source) in plan.sources() {
        text += &format!("{}: {:?}\n", source.name, source.omitted);
        for table in SourceTable::all(&source.full_schema) {
            text += &format!("  {} {:?} into {:?}\n", table.name, table.columns.keys(), table.steps);
        }
    }
    text
}

fn planned(document: Document, options: &[&str]) -> String {
    let registry = connector::registry();
    let parsed = conveyor_planner::parse(&[document], &registry);
    let mut text = findings(&parsed.diagnostics);
    if parsed.has_errors() {
        return text;
    }
    for pipeline in parsed.objects.pipelines() {
        match compile(&parsed.objects, &pipeline) {
            Ok(compiled) => {
                assert_sound(&compiled.plan);
                text += &findings(&compiled.warnings);
                text += &if options.contains(&"sources") {
                    sources(&compiled.plan)
                } else if options.contains(&"plan") {
                    nodes(&compiled) + &edges(&compiled.plan)
                } else {
                    "accepted\n".to_owned()
                };
            }
            Err(diagnostics) => text += &findings(&diagnostics),
        }
    }
    text + &findings(&parsed.objects.tests(&registry).1)
}

fn run(case: &Case<'_>) -> String {
    let file = |name: &str| Document { name: name.to_owned(), text: case.text.clone() };
    let refusal = match case.options.iter().copied().rfind(|option| !["plan", "sources"].contains(option)) {
        None => return planned(Document { text: manifest(&case.text), ..file("test.yaml") }, &case.options),
        Some("document") => return planned(file("test.yaml"), &case.options),
        Some("script") => return planned(file("test.sql"), &case.options),
        Some("settings") => {
            conveyor_planner::settings(&file("test.yaml"), &["port".to_owned()], &|_| Ok(())).err()
        }
        Some("import") => conveyor_planner::import::import(&file("test.yaml")).err(),
        Some(other) => panic!("there is no option `{other}`"),
    };
    refusal.map_or_else(|| "accepted".to_owned(), |diagnostics| findings(&diagnostics))
}

#[test]
fn rewrites() {
    case_files::check("rewrites", run);
}

#[test]
fn refusals() {
    case_files::check("refusals", run);
}
