//! Runs the files in `tests/cases`, which have a case for each rewrite, for each condition that prevents one, and for each refusal.

#[path = "../../tests/it/case_files.rs"]
mod case_files;
mod pipeline;
mod print;

use conveyor_model::relational::TextOf;

use self::case_files::Case;
use self::pipeline::Pipeline;
use crate::text_values::{Text, TextUses};
use crate::{Outline, plan, read_options};

fn planned(case: &Case<'_>) -> String {
    let mut pipeline = Pipeline::new(&case.options);
    match plan(&case.text, &mut pipeline) {
        Ok(last) => print::plan(&pipeline, last),
        Err(error) => print::finding("error", pipeline.rejection.as_ref().unwrap_or(&error), &case.text),
    }
}

#[test]
fn binding() {
    case_files::check("bind", planned);
}

#[test]
fn optimizing() {
    case_files::check("optimize", planned);
}

#[test]
fn lowering() {
    case_files::check("lower", planned);
}

#[test]
fn outlines() {
    case_files::check("outline", |case| match Outline::of(&case.text) {
        Ok(outline) if case.options == ["tables"] => print::tables(&outline, &case.text),
        Ok(outline) => print::outline(&outline, &case.text),
        Err(error) => print::finding("error", &error, &case.text),
    });
}

#[test]
fn advice_for_scripts() {
    case_files::check("advice", |case| read_options::for_script(&case.text));
}

/// Each line of a case is an expression.
#[test]
fn values_that_are_read_as_text() {
    case_files::check("text_values", |case| case.text.lines().map(use_of_text).collect());
}

fn use_of_text(sql: &str) -> String {
    conveyor_sql::parse::expression(sql).expect("an expression");
    let entry =
        |name: &str, of| (name.to_owned(), Text { of, column: name.to_owned(), reader: "db".to_owned() });
    let mut uses = TextUses::default();
    uses.columns.extend([
        entry("mood", TextOf::Label),
        entry("id", TextOf::Uuid),
        entry("char3", TextOf::Padded(Some(3))),
        entry("wide", TextOf::Number),
        entry("span", TextOf::Other),
    ]);
    uses.members.extend([entry("inner_span", TextOf::Other)]);
    let value = uses.expression(sql);
    match (uses.misuse, value) {
        (Some((text, used)), _) => format!("refused: {used:?} of {}\n", text.column),
        (None, Some(text)) => format!("accepted, and gives {:?}\n", text.of),
        (None, None) => "accepted\n".to_owned(),
    }
}
