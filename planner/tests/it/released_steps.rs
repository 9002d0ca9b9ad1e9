//! Implementations of `conveyor_query::Steps` that were written for 0.3.0 and for 0.4.0 both plan queries.

use std::sync::Arc;

use arrow_schema::{DataType, Field, Schema, SchemaRef};
use conveyor_expr::ExprError;
use conveyor_expr::dialect::Dialect as ExprDialect;
use conveyor_model::windows::TimeColumn;
use conveyor_query::{Dialect, Step, Steps, Table, TableName, plan};

const QUERY: &str = "SELECT n FROM t WHERE n / 2 > 3";

/// The methods that both releases required. They record the settings of each step in `self.added`.
macro_rules! common_methods {
    () => {
        fn table(&mut self, _name: &TableName) -> Result<Table, Vec<String>> {
            Ok(Table::Rows(0))
        }

        fn add(&mut self, step: Step) -> Option<usize> {
            self.added.push(step.settings.to_string());
            Some(self.added.len())
        }

        fn schema(&self, _step: usize) -> SchemaRef {
            Arc::new(Schema::new(vec![Field::new("n", DataType::Int64, true)]))
        }

        fn event_times(&self, _step: usize) -> &[TimeColumn] {
            &[]
        }

        fn has_changes(&self, _step: usize) -> bool {
            false
        }

        fn is_stream(&self) -> bool {
            false
        }
    };
}

struct StepsOf030 {
    added: Vec<String>,
}

impl Steps for StepsOf030 {
    common_methods!();
}

struct StepsOf040 {
    added: Vec<String>,
    dialect: ExprDialect,
}

impl Steps for StepsOf040 {
    common_methods!();

    fn returns_frame(&self) -> bool {
        false
    }

    fn is_script(&self) -> bool {
        false
    }

    fn dialect(&self) -> &ExprDialect {
        &self.dialect
    }

    fn warn(&mut self, warning: ExprError) {
        panic!("unexpected warning: {warning:?}");
    }
}

fn planned_in(dialect: Dialect) -> Vec<String> {
    let mut steps = StepsOf040 { added: Vec::new(), dialect: dialect.into() };
    plan(QUERY, &mut steps).expect("the query is valid");
    steps.added
}

#[test]
fn an_implementation_without_the_newer_methods_plans_in_the_dialect_of_steps() {
    let mut steps = StepsOf030 { added: Vec::new() };
    plan(QUERY, &mut steps).expect("the query is valid");
    assert_eq!(steps.added, planned_in(Dialect::Steps));
    assert_ne!(steps.added, planned_in(Dialect::DuckDb));
}
