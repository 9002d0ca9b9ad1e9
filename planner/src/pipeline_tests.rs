//! Documents of the kind Test: rows that are given to a pipeline, and the rows and dead letters that are expected of it.
//!
//! [`parse`](crate::parse) only sets them aside, so that a mistake in one stops no pipeline. [`Objects::tests`] checks them.

mod read;

use conveyor_model::PipelineId;
use conveyor_model::connector::Registry;
use serde_json::Value as Json;

pub(crate) use self::read::SPEC;
use crate::codes;
use crate::diagnostic::{At, Diagnostic, Diagnostics, Files, Located, did_you_mean};
use crate::graph::resolve;
use crate::manifest::defs::{ConnectorDef, Named, PipelineDef, SinkDef, Unchecked};
use crate::objects::Objects;
use crate::yaml::shown;

/// A Test whose names are checked. Its columns and values can only be checked against a plan.
#[derive(Debug)]
#[non_exhaustive]
pub struct Test {
    /// Its name.
    pub name: Written,
    /// The pipeline.
    pub pipeline: PipelineId,
    /// The input of each source.
    pub sources: Vec<Given>,
    /// The content of each lookup table.
    pub lookups: Vec<Given>,
    /// The run ends with a drain, which leaves windows open.
    pub drains: bool,
    /// All rows of some sinks and steps.
    pub expect: Vec<(Written, Vec<Row>)>,
    /// All dead letters.
    pub dead_letters: Vec<ExpectedLetter>,
    /// It needs no file, no service or module of a transform step, and no schema of a cluster.
    pub is_self_contained: bool,
    /// The pipeline, with a sink for each step in `expect`.
    definition: PipelineDef,
}

/// The input of a source or lookup.
#[derive(Debug, Clone)]
pub struct Given {
    /// Its name in the plan.
    pub name: Written,
    /// The rows in the document.
    pub rows: Vec<Row>,
    /// Instead of them, the settings of [`Registry::file_source`].
    pub file: Option<Json>,
}

/// A row in a document.
#[derive(Debug, Clone)]
pub struct Row {
    /// One line of JSON, in which numbers keep all their digits.
    pub json: Written,
    /// The columns that it names.
    pub columns: Vec<Written>,
}

impl Row {
    /// Warnings about columns that are not among the `read` ones, but resemble one of them that the row lacks.
    pub fn misspelt(&self, read: &[String]) -> Vec<Diagnostic> {
        let lacking =
            read.iter().map(String::as_str).filter(|name| self.columns.iter().all(|own| own.text != *name));
        let mut diags = Diagnostics::new(self.json.files.clone());
        for column in self.columns.iter().filter(|column| !read.contains(&column.text)) {
            if let Some(near) = conveyor_expr::nearest(&column.text, lacking.clone()) {
                let message = format!(
                    "the pipeline does not read `{}`, and `{near}` is null in this row",
                    shown(&column.text)
                );
                diags.warning(
                    codes::DATA_UNCLEAR,
                    &column.at,
                    message,
                    format!("correct the name, or add `{near}: null`"),
                );
            }
        }
        diags.finish()
    }
}

/// One expected dead letter.
#[derive(Debug)]
pub struct ExpectedLetter {
    /// Where the row fails; anywhere if `None`.
    pub step: Option<Written>,
    /// The error code.
    pub code: String,
}

/// A text with its place in the manifests.
#[derive(Debug, Clone)]
pub struct Written {
    /// The text.
    pub text: String,
    at: At,
    files: Files,
}

impl Written {
    /// The file, and the line from 1.
    pub fn place(&self) -> (&str, usize) {
        (&self.files.0[self.at.file].name, self.at.line)
    }

    /// An error at this place.
    pub fn error(&self, code: &'static str, message: String, help: Option<String>) -> Diagnostic {
        let mut diags = Diagnostics::new(self.files.clone());
        diags.error_help(code, &self.at, message, help);
        diags.finish().pop().expect("one error was added")
    }

    /// The error that this name is none of the `known` ones. The name follows `message`.
    pub fn unknown(&self, code: &'static str, message: &str, known: &[&str]) -> Diagnostic {
        let help = did_you_mean(&self.text, known.iter().copied());
        self.error(code, format!("{message} `{}`", shown(&self.text)), help)
    }
}

impl Objects {
    /// The valid Tests in the order of the manifests, and the errors of the others.
    pub fn tests(&self, registry: &Registry) -> (Vec<Test>, Vec<Diagnostic>) {
        let mut diags = Diagnostics::new(self.files.clone());
        let tests = (0..self.tests.len()).filter_map(|index| read::test(self, index, registry, &mut diags));
        (tests.collect(), diags.finish())
    }

    /// The pipeline of a test alone, to be compiled: with a sink for each step in `expect`, named after it, and with this many
    /// subtasks. Only a step's own `parallelism` stays if it is smaller, since a user's code may rely on it.
    pub fn for_test(&self, test: &Test, parallelism: u32) -> Objects {
        let mut graph = resolve(&test.definition, &self.shared, &mut Diagnostics::new(self.files.clone()));
        graph.parallelism = Some(parallelism);
        graph.sources.iter_mut().for_each(|source| source.parallelism = None);
        graph.sinks.iter_mut().for_each(|sink| sink.def.parallelism = None);
        for step in &mut graph.steps {
            step.parallelism.take_if(|own| own.value >= parallelism);
        }
        let mut objects = Objects::default();
        objects.files = self.files.clone();
        objects.shared.registry = self.shared.registry.clone();
        objects.graphs.insert(test.pipeline.clone(), graph);
        objects
    }
}

fn tap(step: Located<String>) -> Named<SinkDef> {
    Named::Inline(SinkDef {
        capacity: None,
        is_tap: true,
        // The test replaces the connectors of all sinks.
        connector: Some(ConnectorDef { name: String::new(), config: Json::Null, at: step.at.clone() }),
        from: vec![step.clone()],
        name: step,
        refers: None,
        schema_ref: None,
        when: None,
        otherwise: None,
        parallelism: None,
        retry: None,
    })
}
