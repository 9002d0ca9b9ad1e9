//! Runs a document of the kind Test in each [`Variant`], and compares the output with what it expects.

mod compare;
mod given;

use conveyor_model::connector::Registry;
use conveyor_model::plan::Plan;
use conveyor_model::{Error, Result};
use conveyor_planner::pipeline_tests::Test;
use conveyor_planner::{Diagnostic, Objects, Severity};

pub use self::compare::Difference;
use self::compare::Expected;
use crate::input::Inputs;
use crate::plan::compile;
use crate::{Action, End, Run, Sandbox, codes};

/// A source with more rows is read in this many parts, instead of row by row.
const MAX_RESTORES: usize = 1000;

/// A way to run a test. All must give the expected output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Variant {
    /// One subtask, and one epoch.
    AtOnce,
    /// After each row a checkpoint, a kill and a restore. Sources take turns.
    RowByRow,
    /// Three subtasks, and one epoch.
    Parallel,
}

/// The first variant of a test that failed.
#[derive(Debug)]
pub struct Failed {
    /// The variant.
    pub variant: Variant,
    /// How the output differs, or what stopped the pipeline.
    pub differences: Result<Vec<Difference>, Error>,
}

/// A test whose input is read and whose columns and values fit its pipeline.
pub struct Prepared {
    /// The document.
    pub test: Test,
    registry: Registry,
    inputs: Inputs,
    serial: Plan,
    parallel: Plan,
    expected: Expected,
}

impl Prepared {
    /// Reads the given rows, plans the pipeline for them, and gives the expected rows their types.
    ///
    /// # Errors
    /// The errors of the first of these stages that has any.
    pub async fn new(objects: &Objects, test: Test, registry: &Registry) -> Result<Self, Vec<Diagnostic>> {
        let inputs = given::read(&test, &objects.discoveries(&test.pipeline), registry).await?;
        let plan = async |subtasks| {
            let planned =
                compile(&objects.for_test(&test, subtasks), &test.pipeline, &inputs, registry, subtasks)
                    .await;
            planned.map_err(|all| unplanned(&test, all))
        };
        let (serial, parallel) = (plan(1).await?, plan(3).await?);
        let expected = Expected::new(&test, &serial)?;
        Ok(Self { test, registry: registry.clone(), inputs, serial, parallel, expected })
    }

    /// A warning for each given column that the pipeline does not read, if its row lacks a similar one that it does read.
    pub fn warnings(&self) -> Vec<Diagnostic> {
        let sources =
            self.serial.sources().map(|(_, source)| (&self.test.sources, &source.name, &source.projection));
        let lookups =
            self.serial.lookups.iter().map(|(name, table)| (&self.test.lookups, name, &table.projection));
        let found = sources.chain(lookups).flat_map(|(all, name, read)| {
            let rows = all.iter().filter(move |given| given.name.text == *name).flat_map(|given| &given.rows);
            rows.flat_map(move |row| row.misspelt(read))
        });
        found.collect()
    }

    /// Runs the variants until one fails.
    pub async fn run(&self) -> Option<Failed> {
        for variant in [Variant::AtOnce, Variant::RowByRow, Variant::Parallel] {
            let differences = self.run_as(variant).await;
            if !differences.as_ref().is_ok_and(Vec::is_empty) {
                return Some(Failed { variant, differences });
            }
        }
        None
    }

    async fn run_as(&self, variant: Variant) -> Result<Vec<Difference>> {
        let sandbox = Sandbox { inputs: self.inputs.clone(), ..Sandbox::new(self.registry.clone())? };
        let plan = if variant == Variant::Parallel { &self.parallel } else { &self.serial };
        for read in self.single_reads().filter(|_| variant == Variant::RowByRow) {
            sandbox
                .run(plan, &Run { script: vec![read, Action::Checkpoint], end: End::Kill, ..Run::default() })
                .await?;
        }
        let end = if self.test.drains { End::Drain } else { End::Input };
        sandbox.run(plan, &Run { script: sandbox.read_all(), end, ..Run::default() }).await?;
        Ok(self.expected.compare(&sandbox.output, variant))
    }

    fn single_reads(&self) -> impl Iterator<Item = Action> {
        (0..MAX_RESTORES).flat_map(move |turn| {
            self.test.sources.iter().filter_map(move |given| {
                let source = &given.name.text;
                let records = self.inputs.sources[source][0].records();
                let part = records.div_ceil(MAX_RESTORES);
                (turn * part < records).then(|| Action::Read {
                    source: source.clone(),
                    split: 0,
                    upto: (turn + 1) * part,
                })
            })
        })
    }
}

/// The errors of a pipeline that cannot be planned for the rows of a test.
fn unplanned(test: &Test, mut all: Vec<Diagnostic>) -> Vec<Diagnostic> {
    all.retain(|found| found.severity == Severity::Error);
    assert!(!all.is_empty(), "all inputs are known, so the planner has said why it has no plan");
    for found in &mut all {
        found.message = format!("with the rows of the Test `{}`: {}", test.name.text, found.message);
        if found.code == codes::UNKNOWN_COLUMN {
            let hint = "a test has only the columns of `schema` and of its given rows";
            found.help =
                Some(found.help.as_ref().map_or_else(|| hint.to_owned(), |help| format!("{help} ({hint})")));
        }
    }
    all
}
