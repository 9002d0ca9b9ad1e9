//! `sql`: a stateless SELECT over the input.

use arrow_schema::Schema;
use conveyor_expr::Select;

use super::prelude::*;
use crate::compile::output::normal;

pub(super) const KIND: StepKind = StepKind::fixed::<Written>(key(
    "sql",
    Shape::Sql,
    "A SELECT over the table `input`: projection, WHERE and UNNEST only, one row at a time.",
));

#[derive(Debug)]
struct Written(Located<String>);

impl Definition for Written {
    fn read(_: &mut Checker<'_>, node: &Node) -> Option<Self> {
        located(node).map(Self)
    }

    fn identity(&self) -> Vec<&str> {
        vec![&self.0.value]
    }

    fn check(&self, cx: &mut Context<'_>) -> Option<Op> {
        let select = Select::compile(&self.0.value, &cx.rows.schema);
        if cx.rows.report_lints(select, Select::doubt, &self.0, cx.diags).is_none() {
            cx.after = Rows::unknown();
            return None;
        }
        Some(Op::Sql { query: self.0.value.clone() })
    }
}

pub(super) struct Sql<'a>(pub(super) &'a str);

impl Operation for Sql<'_> {
    fn output(&self, input: &Input<'_>) -> Result<SchemaRef, TypeError> {
        Ok(normal(&Select::compile(self.0, input.schema)?.schema()))
    }

    fn needs(&self, columns: &mut BTreeSet<String>, input: &SchemaRef) {
        // The query is compiled again over the columns that are left, and `* EXCLUDE (a)` names a column that it does not read.
        let suffices = |select: &Select| {
            let read = input.fields().iter().filter(|f| select.columns().contains(f.name()));
            let read = Arc::new(Schema::new(read.cloned().collect::<Vec<_>>()));
            Select::compile(self.0, &read).is_ok_and(|again| again.schema() == select.schema())
        };
        *columns = match Select::compile(self.0, input) {
            Ok(select) if suffices(&select) => select.columns().clone(),
            _ => input.fields().iter().map(|f| f.name().clone()).collect(),
        };
    }

    fn describe(&self) -> String {
        short(self.0)
    }
}
