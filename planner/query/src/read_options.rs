//! The SQL side of the options of `read_csv` and its relatives: their syntax, constants and types. The file connector
//! says what each option means.

use std::sync::{Arc, LazyLock};

use arrow::datatypes::Schema;
use conveyor_expr::dialect::{Dialect, Translator};
use conveyor_model::advice::literal;
use conveyor_model::facts::SqlDialect;
use conveyor_model::types::type_name;
pub(crate) use conveyor_read_options::columns;
pub use conveyor_read_options::{IGNORE_ERRORS, NAMES, TYPES, UNION_BY_NAME};
use conveyor_read_options::{ReadOptions, call_with, option_name};
use conveyor_sql::ast::{BinaryOperator, Expr, FunctionArg, FunctionArgExpr, Value};
use conveyor_sql::tree::{integer, string};
use regex::{Captures, Regex};
use serde_json::{Map, Value as Json};

use crate::trees::{Result, Text, refused};

pub(crate) fn settings(format: &str, options: &[FunctionArg], text: Text<'_>) -> Result<Json> {
    let mut collected = ReadOptions::new(format, manifest_type);
    let mut at = None;
    for option in options {
        let (name, value) = match option {
            FunctionArg::Named { name, arg: FunctionArgExpr::Expr(value), .. } => (name, value),
            FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::BinaryOp {
                left,
                op: BinaryOperator::Eq,
                right,
            })) if let Expr::Identifier(name) = &**left => (name, &**right),
            _ => return Err(refused(&format!("the option `{option}`"), at, "write name = value")),
        };
        at = text.of(name);
        constant(value)
            .ok_or("give a constant")
            .and_then(|value| collected.set(&name.value.to_lowercase(), value))
            .map_err(|help| refused(&format!("`{option}`"), at, help))?;
    }
    collected.finish().map_err(|help| refused("this combination of options", at, help))
}

fn constant(tree: &Expr) -> Option<Json> {
    match tree {
        Expr::Value(literal) if let Value::Boolean(flag) = literal.value => Some(flag.into()),
        Expr::Identifier(word) => Some(word.value.as_str().into()),
        Expr::Array(list) => list.elem.iter().map(constant).collect(),
        Expr::Dictionary(fields) => fields
            .iter()
            .map(|field| Some((field.key.value.clone(), constant(&field.value)?)))
            .collect::<Option<Map<_, _>>>()
            .map(Json::Object),
        other => integer(other).map(Json::from).or(string(other).map(Json::from)),
    }
}

/// A type of SQL as that of a manifest.
fn manifest_type(sql_type: &str) -> Option<String> {
    let dialect = Dialect::from(SqlDialect::DuckDb);
    let no_columns = Arc::new(Schema::empty());
    let cast =
        Translator::new(&dialect, &no_columns).expression(&format!("CAST(NULL AS {sql_type})")).ok()?;
    let compiled = conveyor_expr::Expr::compile(&cast, &no_columns).ok()?;
    Some(type_name(compiled.data_type()))
}

/// Rewrites a message about a manifest for the user of a script: `` `skipLines: 1` `` becomes `` `read_csv(…, skip = 1)` ``.
/// It also removes the generated names of sources.
pub fn for_script(message: &str) -> String {
    static PATTERNS: LazyLock<[Regex; 3]> = LazyLock::new(|| {
        [
            r"`([a-z][a-zA-Z]*)(?:: ([^`]+))?`",
            r"(?:the source's |the )?`schema`(?: of the source(?: or step)?)?",
            r"^[a-z0-9-]+-[0-9a-f]{4}: |\bat [a-z0-9-]+-[0-9a-f]{4}, | \(at [a-z0-9-]+-[0-9a-f]{4}\)",
        ]
        .map(|pattern| Regex::new(pattern).expect("a pattern that is written here"))
    });
    let [settings, schema, sources] = &*PATTERNS;
    let message = settings.replace_all(message, |found: &Captures<'_>| {
        option(&found[1], found.get(2).map(|value| value.as_str()))
            .map_or_else(|| found[0].to_owned(), |option| format!("`{option}`"))
    });
    sources
        .replace_all(&schema.replace_all(&message, "`read_csv(…, types = {'name': 'TYPE'})`"), "")
        .into_owned()
}

/// What a script writes for a key of a manifest.
fn option(key: &str, value: Option<&str>) -> Option<String> {
    match (key, value) {
        // A word in lower case may be the name of a column.
        (_, None) => option_name(key).filter(|_| key.contains(char::is_uppercase)).map(str::to_owned),
        ("timeZone", Some(zone)) => Some(format!("SET TimeZone = {}", sql_value(zone))),
        ("schema", Some(entry)) => {
            let (column, data_type) = entry.strip_prefix('{')?.strip_suffix('}')?.rsplit_once(": ")?;
            let sql_type = match data_type {
                "string" => "VARCHAR",
                "float64" => "DOUBLE",
                "int64" => "BIGINT",
                "timestamp" => "TIMESTAMPTZ",
                "timestamp_local" => "TIMESTAMP",
                other => other,
            };
            Some(format!("read_csv(…, types = {{{}: {}}})", sql_value(column), sql_value(sql_type)))
        }
        (_, Some(value)) => call_with(key, &sql_value(value)),
    }
}

/// A value of YAML.
fn sql_value(value: &str) -> String {
    match value.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(items) => format!("[{}]", Vec::from_iter(items.split(", ").map(sql_value)).join(", ")),
        None if value.starts_with('\'') || value.parse::<bool>().is_ok() || value.parse::<u64>().is_ok() => {
            value.to_owned()
        }
        None => literal(value.trim_matches('"')),
    }
}
