//! What can be said of a text before the columns of its tables are known.

use std::ops::Range;

use conveyor_sql::ast::{Distinct, Expr, Query, SelectItem, SetExpr, TableFactor, Value};
use conveyor_sql::script::{self, Statement};
use conveyor_sql::tree::{any, unnamed};
use conveyor_sql::{parse, walk};

use serde_json::{Value as Json, json};

use crate::trees::{Result, Text};

/// The table functions that assign windows.
pub(crate) const WINDOWS: [&str; 3] = ["tumble", "hop", "session"];

/// Those that count.
pub(crate) const SERIES: [&str; 2] = ["range", "generate_series"];

/// An option of [`TableName::Files`]: the result may lack rows of these files that fail.
pub const IGNORE_ERRORS: &str = "ignore_errors";
/// Another: a CSV file may lack columns.
pub const UNION_BY_NAME: &str = "union_by_name";

/// A table as a query names it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TableName {
    /// A source, lookup, step or view.
    Name(String),
    /// Paths or globs, and the settings of the file source that a function such as `read_csv` gives.
    Files(Vec<String>, Json),
}

/// The tables and results of a text.
#[derive(Debug, Clone, Default)]
pub struct Outline {
    /// Each table with its first offset. Views and `WITH` queries are among them.
    pub tables: Vec<(TableName, Option<usize>)>,
    /// Its queries, apart from views.
    pub outputs: Vec<Output>,
    /// It is one SELECT from `input`, without an order, a subquery or OVER.
    pub is_simple: bool,
    /// A result may have columns that the text does not name.
    pub has_wildcard: bool,
}

/// A query, or a `COPY` of one.
#[derive(Debug, Clone)]
pub struct Output {
    /// The bytes of the statement.
    pub statement: Range<usize>,
    /// The path that `COPY` writes, with its offset.
    pub path: Option<(String, Option<usize>)>,
    /// The name in lower case, the values and the offset of each option.
    pub options: Vec<(String, Vec<String>, Option<usize>)>,
}

impl Outline {
    /// Parses a text.
    pub fn of(sql: &str) -> Result<Self> {
        parse::planning(|| {
            let (text, statements, mut all) = (Text(sql), script::parse(sql)?, Self::default());
            all.is_simple = matches!(&statements[..], [(Statement::Query(query, None), _)] if is_simple(query) && !any(query, spans_rows));
            for (statement, range) in statements {
                let (Statement::Query(query, _) | Statement::CreateView(.., query)) = &statement else {
                    continue;
                };
                for table in walk::tables(query) {
                    let found = TableName::of(&table, text)?;
                    all.tables.extend(
                        Some(found).filter(|(name, _)| all.tables.iter().all(|(known, _)| known != name)),
                    );
                }
                if let Statement::Query(query, target) = statement {
                    all.has_wildcard |= has_wildcard(&query.body);
                    let options = target
                        .iter()
                        .flat_map(|target| &target.options)
                        .map(|(name, values)| (name.value.to_lowercase(), values.clone(), text.of(name)));
                    all.outputs.push(Output {
                        statement: range,
                        options: options.collect(),
                        path: target.map(|of| (of.path.value.clone(), text.of(&of.path))),
                    });
                }
            }
            Ok(all)
        })
    }
}

fn has_wildcard(body: &SetExpr) -> bool {
    let is_named =
        |item: &SelectItem| matches!(item, SelectItem::UnnamedExpr(_) | SelectItem::ExprWithAlias { .. });
    match body {
        SetExpr::Select(select) => select.projection.is_empty() || !select.projection.iter().all(is_named),
        SetExpr::SetOperation { left, right, .. } => has_wildcard(left) || has_wildcard(right),
        _ => true,
    }
}

fn spans_rows(tree: &Expr) -> bool {
    matches!(tree, Expr::Subquery(_) | Expr::Exists { .. } | Expr::InSubquery { .. })
        || matches!(tree, Expr::Function(call) if call.over.is_some())
}

fn is_simple(query: &Query) -> bool {
    let Query { with: None, order_by: None, limit_clause: None, fetch: None, body, .. } = query else {
        return false;
    };
    let SetExpr::Select(select) = &**body else { return false };
    let [from] = &select.from[..] else { return false };
    let TableFactor::Table { name, args: None, .. } = &from.relation else { return false };
    matches!(&name.0[..], [name] if name.as_ident().is_some_and(|name| name.value.eq_ignore_ascii_case("input")))
        && from.joins.is_empty()
        && !matches!(select.distinct, Some(Distinct::On(_)))
}

/// The texts of a literal or of a list of literals.
fn paths(tree: &Expr) -> Option<Vec<String>> {
    match tree {
        Expr::Value(literal) if let Value::SingleQuotedString(path) = &literal.value => {
            Some(vec![path.clone()])
        }
        Expr::Array(list) if !list.elem.is_empty() => {
            Some(list.elem.iter().map(paths).collect::<Option<Vec<_>>>()?.concat())
        }
        _ => None,
    }
}

/// `None` if an option is not supported.
fn settings(format: &str, options: &[conveyor_sql::ast::FunctionArg]) -> Option<Json> {
    let mut all = json!({"format": format});
    for option in options.iter().map(ToString::to_string) {
        let (name, value) = option.split_once(" = ").or(option.split_once(" := "))?;
        let text =
            || Some(value.strip_prefix('\'')?.strip_suffix('\'')?.replace("\\t", "\t").replace("''", "'"));
        match (name.to_lowercase().as_str(), value) {
            (IGNORE_ERRORS, "true") => all[IGNORE_ERRORS] = true.into(),
            (UNION_BY_NAME, "true") if format == "csv" => all[UNION_BY_NAME] = true.into(),
            ("auto_detect" | UNION_BY_NAME | "hive_partitioning", "true") | (IGNORE_ERRORS, "false") => {}
            _ if format != "csv" => return None,
            ("header", "true") => all["header"] = true.into(),
            ("delim" | "sep" | "delimiter", _) => all["delimiter"] = text()?.into(),
            ("nullstr", _) => all["nullValues"] = json!([text()?]),
            _ => return None,
        }
    }
    Some(all)
}

impl TableName {
    /// The table that a name or a table function reads, and its offset.
    pub(crate) fn of(table: &TableFactor, text: Text<'_>) -> Result<(Self, Option<usize>)> {
        let TableFactor::Table { name, args, .. } = table else { unreachable!("only names have a table") };
        let first = name.0[0].as_ident();
        let at = first.and_then(|first| text.of(first));
        let (function, Some(args)) = (name.to_string().to_lowercase(), args) else {
            return Ok(match first.filter(|_| name.0.len() == 1) {
                Some(path) if path.quote_style == Some('\'') => {
                    (Self::Files(vec![path.value.clone()], Json::Null), at)
                }
                only => (Self::Name(only.map_or_else(|| name.to_string(), |only| only.value.clone())), at),
            });
        };
        let files = |tree, format: Option<&str>| {
            Some(Self::Files(
                paths(tree)?,
                format.map_or(Some(Json::Null), |format| settings(format, &args.args[1..]))?,
            ))
        };
        let found =
            match (function.trim_end_matches("_auto"), args.args.get(..1).and_then(unnamed).as_deref()) {
                (window, Some([Expr::Identifier(table), ..])) if WINDOWS.contains(&window) => {
                    Some(Self::Name(table.value.clone()))
                }
                (window, Some([path, ..])) if WINDOWS.contains(&window) => files(path, None),
                (series, _) if SERIES.contains(&series) => Some(Self::Name(format!("{series}()"))),
                ("read_csv", Some([path])) => files(path, Some("csv")),
                ("read_parquet" | "parquet_scan", Some([path])) => files(path, Some("parquet")),
                ("read_json" | "read_ndjson", Some([path])) => files(path, Some("ndjson")),
                _ => None,
            };
        let help = "write a table, 'path', read_csv('path'), tumble(table, INTERVAL '1 hour'), or range(1, 10); for other settings, use a source in a manifest";
        Ok((found.ok_or_else(|| crate::trees::refused(&format!("this call of `{function}`"), at, help))?, at))
    }
}
