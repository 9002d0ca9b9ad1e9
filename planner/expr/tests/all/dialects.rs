//! Runs the files in `tests/cases/dialects`, which have a case for each rule of a dialect. Each line of a case is translated by itself.

use std::sync::Arc;

use arrow_schema::{DataType, Field, Schema, SchemaRef, TimeUnit};
use conveyor_expr::ExprError;
use conveyor_expr::dialect::{Dialect, Translator, Zone};
use conveyor_model::facts::SqlDialect;
use conveyor_sql::parse;
use conveyor_sql::tree::text;

use crate::case_files;

enum Form {
    Expression,
    /// An expression of a query other than a single `SELECT`.
    InQuery,
    /// An entry of an `over` step.
    InOver,
    /// A syntax tree, whose synonyms are expanded even if no rule applies.
    Tree,
    OrderTerm,
    Select,
}

fn schema() -> SchemaRef {
    let point = DataType::Struct(vec![Field::new("N", DataType::Int64, true)].into());
    let columns = [
        ("n", DataType::Int64),
        ("small", DataType::Int32),
        ("price", DataType::Decimal128(9, 2)),
        ("f", DataType::Float64),
        ("f32", DataType::Float32),
        ("s", DataType::Utf8View),
        ("ok", DataType::Boolean),
        ("d", DataType::Date32),
        ("t", DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()))),
        ("wall", DataType::Timestamp(TimeUnit::Microsecond, None)),
        ("span", DataType::Duration(TimeUnit::Microsecond)),
        ("l", DataType::new_list(DataType::Int64, true)),
        ("points", DataType::new_list(point.clone(), true)),
        ("point", point),
        ("twin", DataType::Int64),
        ("TWIN", DataType::Int64),
    ];
    Arc::new(Schema::new(Vec::from(columns.map(|(name, data_type)| Field::new(name, data_type, true)))))
}

fn finding(severity: &str, error: &ExprError) -> String {
    format!("{severity}[{}]: {}; {}\n", error.code, error.message, error.help.as_deref().unwrap_or("no help"))
}

fn translated(sql: &str, options: &[&str]) -> String {
    let named = options.iter().rev().find_map(|option| SqlDialect::named(option));
    let mut dialect = Dialect::from(named.unwrap_or(SqlDialect::DataFusion));
    let mut form = Form::Expression;
    for option in options {
        match *option {
            name if SqlDialect::named(name).is_some() => {}
            "job" => dialect.has_clock = true,
            "query" => form = Form::InQuery,
            "over" => form = Form::InOver,
            "tree" => form = Form::Tree,
            "order" => form = Form::OrderTerm,
            "select" => form = Form::Select,
            zone if zone.contains('/') => dialect.zone = Zone::named(zone),
            other => panic!("there is no option `{other}`"),
        }
    }
    let schema = schema();
    let order = ["n".to_owned()];
    let mut translator = Translator::new(&dialect, &schema);
    translator.in_query = matches!(form, Form::InQuery);
    translator.order = matches!(form, Form::InOver).then_some(&order[..]);
    let result = match form {
        Form::Select => translator.select(sql),
        Form::OrderTerm => translator.order_term(sql).map(Some),
        Form::Tree => parse::planning(|| {
            let mut tree = parse::expression(sql)?;
            translator.tree(&mut tree, sql)?;
            Ok(Some(text(&tree)))
        }),
        // The translator would leave a misspelled case unchanged.
        _ => parse::expression(sql).and_then(|_| translator.expression(sql)).map(Some),
    };
    match result {
        Ok(Some(text)) if text != sql => format!("{text}\n"),
        Ok(Some(_)) => "unchanged\n".to_owned(),
        Ok(None) => "left to the planner of queries\n".to_owned(),
        Err(error) => finding("error", &error),
    }
}

#[test]
fn rules() {
    case_files::check("dialects", |case| {
        case.text.lines().map(|sql| translated(sql, &case.options)).collect()
    });
}
