//! `test`: runs the Tests of manifests.

use conveyor_model::connector::Registry;
use conveyor_model::{Error, Result};
use conveyor_planner::pipeline_tests::Test;
use conveyor_planner::{Diagnostic, Document, Severity};
use conveyor_sandbox::test::{Difference, Failed, Prepared, Variant};
use serde_json::{Value as Json, json};

use super::validate;
use crate::args::{Files, Format, Global, TestArgs};
use crate::manifests::{self, Failure};
use crate::{codes, output};

/// How many missing rows, and how many surplus ones, the text shows of an output.
const ROWS_SHOWN: usize = 20;

/// Runs all selected Tests. Fails if one of them does, or if there is none.
pub(super) async fn run(global: &Global, args: TestArgs, registry: &Registry) -> Result<(), Failure> {
    let TestArgs { named, file, pipeline, namespace, values, output: format } = args;
    let files = Files { files: file, named, pipeline, namespace, parallelism: None, values };
    let documents = manifests::read_with_values(&files, registry)?;
    let (tests, errors) = prepare(&documents, &files, registry, true).await;
    if !errors.is_empty() {
        if format == Format::Json {
            let all: Vec<_> = errors.iter().map(validate::document).collect();
            output::json(&json!({"ok": false, "tests": [], "diagnostics": all}))?;
        }
        return Err(Failure::Diagnostics(errors));
    }
    if tests.is_empty() {
        let error =
            Error::bad_input(codes::NO_TEST, "the manifests contain no Test of the selected pipelines");
        return Err(error
            .help("give the file or folder that has one; docs/tasks/test-a-pipeline.md shows how to write it")
            .into());
    }
    let warnings: Vec<_> = tests.iter().flat_map(Prepared::warnings).collect();
    validate::print(global, &warnings);
    let (mut results, mut failures) = (Vec::new(), 0);
    for prepared in &tests {
        let failed = prepared.run().await;
        failures += usize::from(failed.is_some());
        match format {
            Format::Text => show(&prepared.test, failed.as_ref())?,
            Format::Ndjson => output::line(&document(&prepared.test, failed.as_ref()).to_string())?,
            Format::Json => results.push(document(&prepared.test, failed.as_ref())),
        }
    }
    if format == Format::Json {
        let all: Vec<_> = warnings.iter().map(validate::document).collect();
        output::json(&json!({"ok": failures == 0, "tests": results, "diagnostics": all}))?;
    }
    if failures == 0 {
        return Ok(());
    }
    let error = Error::runtime(codes::TEST_FAILED, format!("{failures} of {} tests failed", tests.len()));
    Err(error.help("correct the pipeline, or what the test expects").into())
}

/// The selected Tests, and the errors of the manifests. Unless it may `look_outside`, Tests that need files or services are
/// only checked by their names, and are not returned.
pub(super) async fn prepare(
    documents: &[Document],
    files: &Files,
    registry: &Registry,
    look_outside: bool,
) -> (Vec<Prepared>, Vec<Diagnostic>) {
    let is_selected = |test: &Test| {
        files.pipeline.as_ref().is_none_or(|name| *name == test.pipeline.name)
            && files.namespace.as_ref().is_none_or(|namespace| *namespace == test.pipeline.namespace)
            && (look_outside || test.is_self_contained)
    };
    let (mut prepared, mut errors) = (Vec::new(), Vec::new());
    for parsed in conveyor_planner::params::parse_tests(documents, registry) {
        let (tests, found) = parsed.objects.tests(registry);
        let found = parsed.diagnostics.into_iter().chain(found).filter(|d| d.severity == Severity::Error);
        validate::add_new(&mut errors, found.collect());
        for test in tests.into_iter().filter(is_selected) {
            match Prepared::new(&parsed.objects, test, registry).await {
                Ok(one) => prepared.push(one),
                Err(found) => validate::add_new(&mut errors, found),
            }
        }
    }
    (prepared, errors)
}

fn show(test: &Test, failed: Option<&Failed>) -> Result<()> {
    let name = format!("{}: {}", test.pipeline, test.name.text);
    let is_empty = test.expect.is_empty() && test.dead_letters.is_empty();
    let warning = if is_empty { " (warning: it has no `expect`, so no rows were compared)" } else { "" };
    let Some(failed) = failed else { return output::line(&format!("ok    {name}{warning}")) };
    let (file, line) = test.name.place();
    let how = match failed.variant {
        Variant::AtOnce => "",
        Variant::RowByRow => ", when it runs row by row with a restore after each",
        Variant::Parallel => ", when it runs with three subtasks",
    };
    output::line(&format!("fails {name} ({file}:{line}){how}"))?;
    match &failed.differences {
        Ok(all) => all.iter().try_for_each(show_difference),
        Err(error) => output::line(&format!("  the pipeline stopped: {error}")),
    }
}

fn show_difference(difference: &Difference) -> Result<()> {
    output::line(&format!("  {}:", difference.output.as_deref().unwrap_or("dead letters")))?;
    for (word, rows) in [("missing", &difference.missing), ("surplus", &difference.surplus)] {
        rows.iter().take(ROWS_SHOWN).try_for_each(|row| output::line(&format!("    {word} {row}")))?;
        if rows.len() > ROWS_SHOWN {
            output::line(&format!("    and {} more {word}; `-o json` has all", rows.len() - ROWS_SHOWN))?;
        }
    }
    Ok(())
}

fn document(test: &Test, failed: Option<&Failed>) -> Json {
    let rows = |all: &[String]| -> Vec<Json> {
        all.iter().map(|row| serde_json::from_str(row).unwrap_or_else(|_| json!(row))).collect()
    };
    let differences = failed.and_then(|failed| failed.differences.as_ref().ok()).into_iter().flatten();
    let differences = differences.map(
        |one| json!({"output": one.output, "missing": rows(&one.missing), "surplus": rows(&one.surplus)}),
    );
    let variant = failed.map(|failed| match failed.variant {
        Variant::AtOnce => "at-once",
        Variant::RowByRow => "row-by-row",
        Variant::Parallel => "three-subtasks",
    });
    let (file, line) = test.name.place();
    json!({
        "name": test.name.text,
        "pipeline": test.pipeline.to_string(),
        "file": file,
        "line": line,
        "ok": failed.is_none(),
        "variant": variant,
        "differences": differences.collect::<Vec<_>>(),
        "error": failed.and_then(|failed| failed.differences.as_ref().err()).map(Error::to_string),
    })
}
