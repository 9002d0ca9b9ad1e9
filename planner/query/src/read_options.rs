//! The options of `read_csv` and its relatives, as settings of the file source. An option that DuckDB has keeps its name and meaning.
//! Any other setting is written in snake case: `footer_lines = 1`.

use std::sync::{Arc, LazyLock};

use arrow::datatypes::Schema;
use conveyor_expr::dialect::{Dialect, Translator};
use conveyor_model::advice::literal;
use conveyor_model::types::type_name;
use conveyor_sql::ast::{BinaryOperator, Expr, FunctionArg, FunctionArgExpr, Value};
use conveyor_sql::tree::{integer, string};
use regex::{Captures, Regex};
use serde_json::{Map, Value as Json, json};

use crate::trees::{Result, Text, refused};

/// Among the settings: the result may lack rows of these files that fail.
pub const IGNORE_ERRORS: &str = "ignore_errors";
/// A CSV file may lack columns.
pub const UNION_BY_NAME: &str = "union_by_name";
/// The source's `schema`.
pub const TYPES: &str = "types";
/// The names of the first columns.
pub const NAMES: &str = "names";

/// DuckDB's names of settings. Advice uses the first.
const RENAMED: [(&str, &str); 9] = [
    ("delim", "delimiter"),
    ("sep", "delimiter"),
    ("skip", "skipLines"),
    ("nullstr", "nullValues"),
    ("decimal_separator", "decimal"),
    ("filename", "pathColumn"),
    ("hive_partitioning", "folderColumns"),
    ("max_line_size", "maxRecordBytes"),
    ("maximum_object_size", "maxRecordBytes"),
];

/// Why an option is refused, as advice.
type Checked<T> = std::result::Result<T, &'static str>;

pub(crate) fn settings(format: &str, options: &[FunctionArg], text: Text<'_>) -> Result<Json> {
    let (mut all, mut at) = (json!({"format": format}), None);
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
            .and_then(|value| set(&mut all, &name.value.to_lowercase(), value))
            .map_err(|help| refused(&format!("`{option}`"), at, help))?;
    }
    by_position(&mut all).map_err(|help| refused("this combination of options", at, help)).map(|()| all)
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

fn set(all: &mut Json, option: &str, value: Json) -> Checked<()> {
    let (flag, text, is_csv) =
        (value.as_bool().or(value.as_u64().map(|number| number > 0)), value.as_str(), all["format"] == "csv");
    let own = RENAMED
        .iter()
        .find(|(name, _)| *name == option)
        .map_or_else(|| camel_case(option), |(_, own)| (*own).to_owned());
    let (key, value) = match (option, flag, text) {
        // They ask for what the source does anyway.
        ("auto_detect" | "hive_partitioning" | "parallel" | "strict_mode", Some(true), _)
        | (IGNORE_ERRORS | "filename" | "all_varchar", Some(false), _)
        | ("format", _, Some("auto")) => return Ok(()),
        (UNION_BY_NAME, Some(is_on), _) if is_on != is_csv => return Ok(()),
        (IGNORE_ERRORS | UNION_BY_NAME, Some(true), _) => (option, true.into()),
        ("header", Some(flag), _) => (option, flag.into()),
        ("filename", Some(true), _) => (&*own, option.into()),
        ("delim" | "sep" | "delimiter", _, Some(text)) => (&*own, text.replace("\\t", "\t").into()),
        ("nullstr", _, Some(text)) => (&*own, json!([text])),
        ("encoding", _, Some(text)) => (option, text.replace("latin-1", "latin1").into()),
        ("new_line", _, Some(text)) => ("lineEnds", if text == "\\r" { "cr" } else { "lf" }.into()),
        ("format", _, Some(layout @ ("array" | "unstructured" | "newline_delimited"))) => {
            ("multiline", (layout != "newline_delimited").into())
        }
        ("dateformat" | "date_format" | "timestampformat" | "timestamp_format", _, Some(format)) => {
            ("dateOrder", date_order(format)?)
        }
        (NAMES | "column_names", ..) if is_csv && value.is_array() => (NAMES, value),
        (TYPES | "dtypes" | "column_types", ..) => (TYPES, types(&value)?),
        ("columns", ..) if is_csv => {
            all[NAMES] = value.as_object().into_iter().flat_map(Map::keys).cloned().collect();
            (TYPES, types(&value)?)
        }
        ("all_varchar" | "sample_size" | "auto_detect" | "columns", ..) => {
            return Err("give the types that matter, as in types = {'zip': 'VARCHAR'}");
        }
        ("path" | "paths" | NAMES, ..) => return Err("remove it"),
        _ => (&*own, value),
    };
    all[key] = value;
    Ok(())
}

fn camel_case(option: &str) -> String {
    let mut is_capital = false;
    option
        .chars()
        .filter_map(|next| match std::mem::replace(&mut is_capital, next == '_') {
            _ if next == '_' => None,
            true => Some(next.to_ascii_uppercase()),
            false => Some(next),
        })
        .collect()
}

/// The source finds the separators and the time of day by itself.
fn date_order(format: &str) -> Checked<Json> {
    let format = format.replace("%-", "%");
    match format
        .trim_end_matches(":%S")
        .trim_end_matches("%H:%M")
        .trim_end_matches([' ', 'T'])
        .replace(['/', '.'], "-")
        .as_str()
    {
        "%d-%m-%Y" => Ok("dmy".into()),
        "%m-%d-%Y" => Ok("mdy".into()),
        "%Y-%m-%d" => Ok(Json::Null),
        _ => Err("read the column with types = {'day': 'VARCHAR'}, and convert it with strptime(day, '…')"),
    }
}

/// Types of SQL as those of a manifest.
fn types(given: &Json) -> Checked<Json> {
    let (dialect, empty) = (Dialect { is_duckdb: true, ..Dialect::default() }, Arc::new(Schema::empty()));
    let one = |(column, of): (&String, &Json)| {
        let sql =
            Translator::new(&dialect, &empty).expression(&format!("CAST(NULL AS {})", of.as_str()?)).ok()?;
        Some((column.clone(), type_name(conveyor_expr::Expr::compile(&sql, &empty).ok()?.data_type()).into()))
    };
    given
        .as_object()
        .and_then(|all| all.iter().map(one).collect())
        .map(Json::Object)
        .ok_or("give each column a type of SQL, as in {'zip': 'VARCHAR', 'price': 'DECIMAL(9, 2)'}")
}

/// A source cannot rename columns. So it skips a header that `names` replaces, and gets the types by position.
fn by_position(all: &mut Json) -> Checked<()> {
    match (all.get(NAMES), all.get("header").and_then(Json::as_bool)) {
        (None, None | Some(true)) => return Ok(()),
        (Some(_), None) => {
            return Err("say whether the file has a header too: add header = true or header = false");
        }
        (Some(_), Some(true)) => {
            (all["skipLines"], all["header"]) =
                ((all["skipLines"].as_u64().unwrap_or(0) + 1).into(), false.into())
        }
        (_, Some(false)) => {}
    }
    let stored = |(name, of): (&String, &Json)| {
        let given = all[NAMES].as_array().and_then(|names| names.iter().position(|one| one == name));
        Some((format!("column{}", given.or_else(|| number(name))? + 1), of.clone()))
    };
    let types = all[TYPES].as_object().map(|types| {
        types
            .iter()
            .map(stored)
            .collect::<Option<Map<_, _>>>()
            .ok_or("without a header, the columns are those of `names`, or column0, column1 and so on")
    });
    all[TYPES] = types.transpose()?.into();
    Ok(())
}

fn number(column: &str) -> Option<usize> {
    column.strip_prefix("column")?.parse().ok()
}

/// The source counts unnamed columns from 1. DuckDB counts them from 0, with equally many digits.
pub(crate) fn columns(settings: &Json, stored: &[String]) -> Vec<String> {
    let index = |name: &String| number(name).filter(|_| settings["header"] == false)?.checked_sub(1);
    let digits = stored.iter().filter_map(index).max().unwrap_or(0).to_string().len();
    let named = |index: usize| {
        settings[NAMES][index].as_str().map_or_else(|| format!("column{index:0digits$}"), str::to_owned)
    };
    stored.iter().map(|name| index(name).map_or_else(|| name.clone(), named)).collect()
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

fn option(setting: &str, value: Option<&str>) -> Option<String> {
    const OTHERS: &str = "header encoding thousands quote escape comment trim footer footerLines dateOrder lineEnds compression multiline dropUnknown optionalColumns nameColumn";
    let snake_case = || {
        setting
            .chars()
            .flat_map(|next| {
                next.is_ascii_uppercase().then_some('_').into_iter().chain([next.to_ascii_lowercase()])
            })
            .collect()
    };
    let name = || {
        RENAMED
            .iter()
            .find(|(_, own)| *own == setting)
            .map(|(name, _)| (*name).to_owned())
            .or(OTHERS.split(' ').any(|one| one == setting).then(snake_case))
    };
    let option = match (setting, value) {
        // A word in lower case may be the name of a column.
        (_, None) => return name().filter(|_| setting.contains(char::is_uppercase)),
        ("timeZone", Some(zone)) => return Some(format!("SET TimeZone = {}", sql_value(zone))),
        ("dateOrder", Some(order)) => {
            format!("dateformat = '{}/%Y'", if order == "dmy" { "%d/%m" } else { "%m/%d" })
        }
        ("schema", Some(entry)) => {
            let (column, of) = entry.strip_prefix('{')?.strip_suffix('}')?.rsplit_once(": ")?;
            let names = [
                ("string", "VARCHAR"),
                ("float64", "DOUBLE"),
                ("int64", "BIGINT"),
                ("timestamp", "TIMESTAMPTZ"),
                ("timestamp_local", "TIMESTAMP"),
            ];
            format!(
                "types = {{{}: {}}}",
                sql_value(column),
                sql_value(names.iter().find(|(own, _)| *own == of).map_or(of, |(_, name)| name))
            )
        }
        (_, Some(value)) => format!("{} = {}", name()?, sql_value(value)),
    };
    Some(format!("read_{}(…, {option})", if setting == "dropUnknown" { "json" } else { "csv" }))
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
