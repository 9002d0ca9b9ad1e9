//! What can be said of a text before the columns of its tables are known.

use std::collections::BTreeMap;
use std::ops::Range;

use conveyor_model::advice::literal;
use conveyor_sql::ast::{Distinct, Expr, Query, SelectItem, SetExpr, TableFactor, Value};
use conveyor_sql::script::sample::SAMPLE;
use conveyor_sql::script::{self, Statement};
use conveyor_sql::tree::{any, name_of, unnamed};
use conveyor_sql::{parse, walk};

use serde_json::Value as Json;

use crate::read_options;
use crate::trees::{Result, Text, refused};

/// The table functions that assign windows.
pub(crate) const WINDOWS: [&str; 3] = ["tumble", "hop", "session"];

/// Those that count.
pub(crate) const SERIES: [&str; 2] = ["range", "generate_series"];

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
    /// Each use of files, with its bytes.
    pub files: Vec<(TableName, Range<usize>)>,
    /// The zone of `SET TimeZone`, with the bytes of that statement.
    pub time_zone: Option<(String, Range<usize>)>,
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
                if let Statement::SetTimeZone(zone) = &statement
                    && (!all.outputs.is_empty()
                        || all.time_zone.replace((zone.value.clone(), range.clone())).is_some())
                {
                    return Err(refused(
                        "changing the time zone within a script",
                        Some(range.start),
                        "set it once, at the start",
                    ));
                }
                let Some(query) = statement.query() else { continue };
                for table in walk::tables(query) {
                    let found = TableName::of(&table, text)?;
                    if let (files @ TableName::Files(..), Some(start)) = &found {
                        all.files.extend(
                            script::end_of_table(sql, *start).map(|end| (files.clone(), *start..end)),
                        );
                    }
                    all.tables.extend(
                        Some(found).filter(|(name, _)| all.tables.iter().all(|(known, _)| known != name)),
                    );
                }
                if let Statement::Describe(_) = statement {
                    all.outputs.push(Output { statement: range, path: None, options: Vec::new() });
                } else if let Statement::Query(query, target) = statement {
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
            all.place_paths(sql).map(|()| all)
        })
    }

    /// The tables that a text reads and does not define itself.
    pub fn outer_tables(sql: &str) -> Result<Vec<TableName>> {
        parse::planning(|| {
            let mut views = Vec::<String>::new();
            let mut all = Vec::new();
            for (statement, _) in script::parse(sql)? {
                let Some(query) = statement.query() else { continue };
                for table in walk::outer_tables(query) {
                    let name = TableName::of(&table, Text(sql))?.0;
                    if !matches!(&name, TableName::Name(name) if views.contains(&name.to_lowercase())) {
                        all.push(name);
                    }
                }
                if let Statement::CreateView(name, ..) = &statement {
                    views.push(name.value.to_lowercase());
                }
            }
            Ok(all)
        })
    }

    /// The parser drops the place of the path in `FROM 'a.csv'`, and the same text may be a value too.
    /// So each occurrence is replaced by its offset, and a second parse tells which are tables.
    fn place_paths(&mut self, sql: &str) -> Result<()> {
        let mut found = BTreeMap::new();
        for (index, (table, _)) in self.tables.iter().enumerate() {
            if let TableName::Files(paths, Json::Null) = table {
                found.extend(
                    sql.match_indices(&literal(&paths[0]))
                        .map(|(start, path)| (start, (start + path.len(), index))),
                );
            }
        }
        if found.is_empty() {
            return Ok(());
        }
        let mut marked = sql.to_owned();
        found
            .iter()
            .rev()
            .for_each(|(start, (end, _))| marked.replace_range(start..end, &format!("'{start}'")));
        for table in script::parse(&marked)?
            .iter()
            .filter_map(|(statement, _)| statement.query())
            .flat_map(walk::tables)
        {
            if let Ok((TableName::Files(paths, _), None)) = TableName::of(&table, Text(&marked))
                && let Ok(start) = paths[0].parse()
                && let Some((end, index)) = found.remove(&start)
            {
                let (name, first) = &mut self.tables[index];
                first.get_or_insert(start);
                self.files.push((name.clone(), start..end));
            }
        }
        Ok(())
    }
}

fn has_wildcard(body: &SetExpr) -> bool {
    let is_named = |item: &SelectItem| {
        matches!(item, SelectItem::UnnamedExpr(_) | SelectItem::ExprWithAlias { .. })
            && !any(item, |node| matches!(node, Expr::Function(call) if name_of(call) == "columns"))
    };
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
    let TableFactor::Table { name, args: None, sample: None, .. } = &from.relation else { return false };
    matches!(&name.0[..], [name] if name.as_ident().is_some_and(|name| name.value.eq_ignore_ascii_case("input")))
        && from.joins.is_empty()
        && select
            .qualify
            .as_ref()
            .is_none_or(|test| !matches!(test, Expr::Function(call) if name_of(call) == SAMPLE))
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

impl TableName {
    /// The name by which a query refers to it without an alias.
    pub fn stem(&self) -> &str {
        match self {
            Self::Name(name) => name.rsplit('.').next().unwrap_or_default().trim_matches('"'),
            Self::Files(paths, _) => {
                paths[0].rsplit('/').next().and_then(|file| file.split('.').next()).unwrap_or_default()
            }
        }
    }

    /// The names that a query has for these columns of its source.
    pub fn columns(&self, stored: &[String]) -> Vec<String> {
        match self {
            Self::Name(_) => stored.to_vec(),
            Self::Files(_, settings) => read_options::columns(settings, stored),
        }
    }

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
        let files = |tree, format| {
            paths(tree)
                .map(|paths| {
                    Result::Ok(Self::Files(paths, read_options::settings(format, &args.args[1..], text)?))
                })
                .transpose()
        };
        let found =
            match (function.trim_end_matches("_auto"), args.args.get(..1).and_then(unnamed).as_deref()) {
                (window, Some([Expr::Identifier(table), ..])) if WINDOWS.contains(&window) => {
                    Some(Self::Name(table.value.clone()))
                }
                (window, Some([path, ..])) if WINDOWS.contains(&window) => {
                    paths(path).map(|paths| Self::Files(paths, Json::Null))
                }
                (series, _) if SERIES.contains(&series) => Some(Self::Name(format!("{series}()"))),
                ("read_csv", Some([path])) => files(path, "csv")?,
                ("read_parquet" | "parquet_scan", Some([path])) => files(path, "parquet")?,
                ("read_json" | "read_ndjson", Some([path])) => files(path, "ndjson")?,
                _ => None,
            };
        let help = if function == "iceberg_scan" {
            "write a manifest with an `iceberg` source and a `sql` step, as in docs/tasks/iceberg.md"
        } else {
            "write a table, 'path', read_csv('path'), tumble(table, INTERVAL '1 hour'), or range(1, 10)"
        };
        Ok((found.ok_or_else(|| refused(&format!("this call of `{function}`"), at, help))?, at))
    }
}
