//! Reads a Test, and checks its names against its pipeline.

use conveyor_model::PipelineId;
use conveyor_model::connector::Registry;
use serde_json::Value as Json;

use super::{ExpectedLetter, Given, Row, Test, Unchecked, Written, tap};
use crate::codes;
use crate::diagnostic::{At, Diagnostics, Located, did_you_mean};
use crate::graph::schemas::references;
use crate::graph::{Graph, resolve};
use crate::manifest::accesses::Accesses;
use crate::manifest::check::Checker;
use crate::manifest::defs::PipelineDef;
use crate::manifest::params::VALUES;
use crate::manifest::read::{connector, key_of, text, word};
use crate::manifest::shape::{Forms, Role, Shape, Table, key, required};
use crate::manifest::tables::TEST;
use crate::objects::{ObjectId, Objects};
use crate::yaml::{Entry, Node, Value, shown};

const ROWS: Shape = Shape::List(&Shape::Row);
static FILE: Table = Table { connector: Some(Role::Given), fields: &[] };
static INPUT: Shape =
    Shape::Either(Forms { scalar: None, list: Some(&ROWS), map: Some(&Shape::Object(&FILE)) });

static LETTER: Table = Table {
    connector: None,
    fields: &[
        key("step", Shape::Text, "The step or source at which the row fails; any by default."),
        required("code", Shape::Text, "The error code, such as `late`."),
    ],
};

pub(crate) static SPEC: Table = Table {
    connector: None,
    fields: &[
        required("pipeline", Shape::Name, "The pipeline to test, in the same namespace."),
        VALUES,
        required("given", Shape::Map(&INPUT), "For each source and lookup, its rows or `{file: {path: …}}`."),
        key(
            "end",
            Shape::OneOf(&["input", "drain"]),
            "`input` (default) closes all windows after the last row; `drain` leaves them open.",
        ),
        key("expect", Shape::Map(&ROWS), "For sinks or steps, all their rows in any order; `[]` for none."),
        key("deadLetters", Shape::List(&Shape::Object(&LETTER)), "All dead letters; none by default."),
    ],
};

/// Reads one of the Tests. `None` if it has errors, or if its pipeline has, which [`crate::parse`] has reported.
pub(super) fn test(
    objects: &Objects,
    index: usize,
    registry: &Registry,
    diags: &mut Diagnostics,
) -> Option<Test> {
    let Unchecked { namespace, name, spec } = &objects.tests[index];
    let before = diags.errors();
    let mut accesses = Accesses {
        object: Some(ObjectId { kind: TEST, namespace: namespace.clone(), name: name.value.clone() }),
        all: Vec::new(),
    };
    let mut reader = Reader { cx: Checker { registry, diags, accesses: &mut accesses }, objects, spec };
    reader.cx.object(spec, &SPEC);
    let named = text(spec, "pipeline")?;
    let is_same = |other: &Unchecked| {
        (&other.namespace, &other.name.value, word(&other.spec, "pipeline"))
            == (namespace, &name.value, &*named.value)
    };
    if objects.tests[..index].iter().any(is_same) {
        let message =
            format!("the pipeline `{}` has two Tests `{}`", shown(&named.value), shown(&name.value));
        let help = "give one of them another name".to_owned();
        reader.cx.diags.error_help(codes::DUPLICATE_OBJECT, &name.at, message, help);
    }
    let definition = reader.definition(namespace, &named)?;
    let pipeline = PipelineId::new(namespace, &named.value);
    let graph = objects.graphs.get(&pipeline).filter(|graph| !graph.broken)?;
    let (sources, lookups) = reader.inputs(graph, spec.get("given")?);
    let definition = reader.with_taps(definition, graph);
    let expect = reader.expected().iter().map(|e| (reader.written(&e.key, &e.at), reader.rows(&e.node)));
    let letters =
        spec.get("deadLetters").map(Node::items).unwrap_or_default().iter().map(|letter| ExpectedLetter {
            step: text(letter, "step").map(|step| reader.written(&step.value, &step.at)),
            code: word(letter, "code").to_owned(),
        });
    (reader.cx.diags.errors() == before).then(|| Test {
        name: reader.written(&name.value, &name.at),
        pipeline,
        is_self_contained: sources.iter().chain(&lookups).all(|given| given.file.is_none())
            && graph.steps.iter().all(|step| step.body.remote().is_none())
            && !references(graph).any(|schema| graph.schemas.lacks(Some(schema))),
        sources,
        lookups,
        drains: word(spec, "end") == "drain",
        expect: expect.collect(),
        dead_letters: letters.collect(),
        definition,
    })
}

struct Reader<'a> {
    cx: Checker<'a>,
    objects: &'a Objects,
    spec: &'a Node,
}

impl<'a> Reader<'a> {
    fn written(&self, text: &str, at: &At) -> Written {
        Written { text: text.to_owned(), at: at.clone(), files: self.objects.files.clone() }
    }

    fn expected(&self) -> &'a [Entry] {
        self.spec.get("expect").map(Node::entries).unwrap_or_default()
    }

    fn definition(&mut self, namespace: &str, name: &Located<String>) -> Option<&'a PipelineDef> {
        let all = self.objects.definitions.iter().filter(|def| def.namespace == namespace);
        let found = all.clone().find(|def| def.name.value == name.value);
        if found.is_none() {
            let help =
                did_you_mean(&name.value, all.map(|def| def.name.value.as_str())).unwrap_or_else(|| {
                    "also give the file of the pipeline, or the folder that has both".to_owned()
                });
            let message =
                format!("there is no pipeline `{}` in the namespace `{namespace}`", shown(&name.value));
            self.cx.diags.error_help(codes::UNKNOWN_PIPELINE, &name.at, message, help);
        }
        found
    }

    /// The input of every source and of every lookup.
    fn inputs(&mut self, graph: &Graph, given: &Node) -> (Vec<Given>, Vec<Given>) {
        // A table that is written inside a step has a generated name, so the step's name stands for it too.
        let names_of = |table: &String| -> Vec<String> {
            let steps = graph.steps.iter().filter(|step| step.table.as_ref() == Some(table));
            let steps = steps.filter_map(|step| Some(format!("{}{}", step.scope, step.name.as_ref()?)));
            let is_object = graph.used.iter().any(|id| id.kind == "Lookup" && id.name == *table);
            steps.filter(|_| !is_object).chain([table.clone()]).collect()
        };
        let sources = graph.sources[..graph.first_effect].iter().map(|source| source.name.value.clone());
        let known: Vec<String> = sources.chain(graph.lookups.keys().flat_map(names_of)).collect();
        let before = self.cx.diags.errors();
        for entry in given.entries().iter().filter(|entry| !known.contains(&entry.key)) {
            let message = format!("the pipeline has no source or lookup `{}`", shown(&entry.key));
            let help = did_you_mean(&entry.key, known.iter().map(String::as_str));
            self.cx.diags.error_help(codes::UNKNOWN_SOURCE, &entry.at, message, help);
        }
        let (mut sources, mut lookups) = (Vec::new(), Vec::new());
        if self.cx.diags.errors() > before {
            return (sources, lookups);
        }
        for (index, source) in graph.sources.iter().enumerate() {
            let is_optional = index >= graph.first_effect || !source.declared.is_empty();
            sources.push(self.input(given, std::slice::from_ref(&source.name.value), is_optional));
        }
        lookups.extend(graph.lookups.keys().map(|table| self.input(given, &names_of(table), false)));
        (sources, lookups)
    }

    /// What is given under one of these names, the last of which is the one in the plan.
    fn input(&mut self, given: &Node, names: &[String], is_optional: bool) -> Given {
        let name = names.last().expect("everything has a name in the plan");
        let Some(entry) = given.entries().iter().find(|entry| names.contains(&entry.key)) else {
            if !is_optional {
                let help = "a test opens no connector: give its rows here, or `{file: {path: …}}`";
                self.cx.missing(&given.at, &names[0], help);
            }
            return Given { name: self.written(name, &given.at), rows: Vec::new(), file: None };
        };
        let file = connector(&mut self.cx, &entry.node, &FILE, Role::Given).map(|file| file.config);
        Given { name: self.written(name, &entry.at), rows: self.rows(&entry.node), file }
    }

    /// The pipeline with a sink for each name in `expect` that is not one already.
    fn with_taps(&mut self, definition: &PipelineDef, graph: &Graph) -> PipelineDef {
        let sinks = graph.sinks.iter().map(|sink| sink.def.name.value.as_str());
        let mut definition = definition.clone();
        for entry in self.expected().iter().filter(|entry| !sinks.clone().any(|sink| sink == entry.key)) {
            definition.sinks.push(tap(key_of(entry)));
            if resolve(&definition, &self.objects.shared, &mut Diagnostics::new(self.objects.files.clone()))
                .broken
            {
                definition.sinks.pop();
                let steps = graph.steps.iter().filter(|step| step.scope.is_empty());
                let help =
                    did_you_mean(&entry.key, sinks.clone().chain(steps.filter_map(|s| s.name.as_deref())));
                let message = format!("the pipeline has no sink or step `{}`", shown(&entry.key));
                self.cx.diags.error_help(codes::UNKNOWN_STEP, &entry.at, message, help);
            }
        }
        definition
    }

    fn rows(&self, list: &Node) -> Vec<Row> {
        let row = |node: &Node| Row {
            json: self.written(&json(node), &node.at),
            columns: node.entries().iter().map(|entry| self.written(&entry.key, &entry.at)).collect(),
        };
        list.items().iter().map(row).collect()
    }
}

/// A value as JSON. Numbers keep their digits, which a decimal or text column needs.
fn json(node: &Node) -> String {
    let quoted = |text: &str| Json::from(text).to_string();
    let is_padded = |text: &str| matches!(text.as_bytes(), [b'0', b'0'..=b'9', ..]);
    match &node.value {
        Value::Null => Json::Null.to_string(),
        Value::Bool(value, _) => value.to_string(),
        Value::Int(_, text) | Value::Float(_, text) if text.parse::<serde_json::Number>().is_ok() => {
            text.clone()
        }
        Value::Int(_, text) | Value::Float(_, text) if is_padded(text) => quoted(text),
        Value::Int(value, _) => value.to_string(),
        Value::Float(value, _) => format!("{value:?}").replace("inf", "Infinity"),
        Value::Text(text) => quoted(text),
        Value::List(items) => format!("[{}]", items.iter().map(json).collect::<Vec<_>>().join(",")),
        Value::Map(entries) => {
            let members = entries.iter().map(|entry| format!("{}:{}", quoted(&entry.key), json(&entry.node)));
            format!("{{{}}}", members.collect::<Vec<_>>().join(","))
        }
    }
}
