//! `validate`: reports all errors in all manifests at once.

use conveyor_model::connector::Registry;
use conveyor_planner::{Diagnostic, Severity};
use serde_json::json;

use crate::args::{Format, Global, ValidateArgs};
use crate::events;
use crate::manifests::{self, Failure, Known, Loaded};
use crate::output::{self, talk};

/// Checks manifests.
pub(super) async fn run(global: &Global, args: &ValidateArgs, registry: &Registry) -> Result<(), Failure> {
    let loaded = load(args, registry).await;
    if args.output != Format::Text {
        let diagnostics = match &loaded {
            Ok(loaded) => &loaded.warnings,
            Err(Failure::Diagnostics(all) | Failure::Unreachable(all)) => all,
            Err(Failure::Error(_)) => &Vec::new(),
        };
        let all: Vec<_> = diagnostics.iter().map(document).collect();
        if args.output == Format::Ndjson {
            output::documents(all, args.output)?;
        } else {
            output::json(&json!({"ok": loaded.is_ok(), "diagnostics": all}))?;
        }
    }
    let loaded = loaded?;
    print(global, &loaded.warnings);
    if args.output == Format::Text {
        for compiled in &loaded.compiled {
            let plan = &compiled.plan;
            output::line(&format!(
                "{}: ok, {} nodes, {} edges",
                plan.pipeline,
                plan.nodes.len(),
                plan.edges.len()
            ))?;
        }
    }
    Ok(())
}

/// Compiles the pipelines, and checks their Tests without running them.
async fn load(args: &ValidateArgs, registry: &Registry) -> Result<Loaded, Failure> {
    let documents = manifests::read_with_values(&args.files, registry)?;
    let loaded = manifests::compile(&documents, &args.files, registry, !args.offline, Known::default()).await;
    let (tests, errors) = super::test::prepare(&documents, &args.files, registry, !args.offline).await;
    match loaded {
        Ok(loaded) if !errors.is_empty() => Err(Failure::Diagnostics([errors, loaded.warnings].concat())),
        Err(mut failure) => {
            if let Failure::Diagnostics(all) | Failure::Unreachable(all) = &mut failure {
                add_new(all, errors);
            }
            Err(failure)
        }
        Ok(mut loaded) => {
            loaded.warnings.extend(tests.iter().flat_map(|test| test.warnings()));
            Ok(loaded)
        }
    }
}

/// Adds diagnostics, except where the same code is already reported: each Test would repeat the errors of its pipeline.
pub(super) fn add_new(all: &mut Vec<Diagnostic>, mut more: Vec<Diagnostic>) {
    more.retain(|b| {
        !all.iter().any(|a| (a.code, &a.file, a.line, a.column) == (b.code, &b.file, b.line, b.column))
    });
    all.append(&mut more);
}

/// Shows diagnostics on standard error, with a closing count.
pub(super) fn print(global: &Global, diagnostics: &[Diagnostic]) {
    if events::is_on() {
        for diagnostic in diagnostics {
            let mut members = document(diagnostic);
            members["text"] = diagnostic.to_string().into();
            events::emit("diagnostic", members);
        }
        return;
    }
    let errors = diagnostics.iter().filter(|d| d.severity == Severity::Error).count();
    for diagnostic in diagnostics {
        let is_about_result = diagnostic.code == conveyor_planner::OTHER_COLLATION;
        if !global.quiet || diagnostic.severity == Severity::Error || is_about_result {
            talk(format_args!("{diagnostic}\n"));
        }
    }
    match errors {
        0 => {}
        1 => talk("1 error; nothing was done"),
        n => talk(format_args!("{n} errors; nothing was done")),
    }
}

pub(super) fn document(d: &Diagnostic) -> serde_json::Value {
    json!({
        "severity": if d.severity == Severity::Error { "error" } else { "warning" },
        "code": d.code,
        "message": d.message,
        "file": d.file,
        "line": d.line,
        "column": d.column,
        "path": d.path,
        "help": d.help,
    })
}
