//! Queries and scripts against DuckDB: the cases in `tests/scenarios` that need no server.

use anyhow::Result;
use conveyor_tests::python::{COMMON, scenarios};

#[test]
fn seeded_queries() -> Result<()> {
    scenarios(COMMON, &["test_sql.py", "-k", "seeded"])
}

#[test]
fn written_queries() -> Result<()> {
    scenarios(COMMON, &["test_sql.py", "-k", "not seeded"])
}

#[test]
fn outputs_of_scripts() -> Result<()> {
    scenarios(COMMON, &["test_sql_outputs.py"])
}

#[test]
fn one_dialect() -> Result<()> {
    scenarios(COMMON, &["test_sql_dialect.py"])
}

#[test]
fn statements_and_options_of_scripts() -> Result<()> {
    scenarios(COMMON, &["test_sql_scripts.py"])
}

#[test]
fn casts_lambdas_and_dependent_joins() -> Result<()> {
    scenarios(COMMON, &["test_sql_forms.py"])
}
