//! Splits a SELECT with GROUP BY, aggregates or DISTINCT into parts that work on single rows and parts that group them.

use std::ops::ControlFlow;

use arrow_schema::SchemaRef;
use conveyor_model::advice::identifier;
use conveyor_model::hash::fnv1a;
use conveyor_model::step::NamedExpr;
use conveyor_sql::tree::{any, normalized, text};
use conveyor_sql::walk::{Walk, change_each};
use datafusion_sql::sqlparser::ast::{
    self, Distinct, Expr as SqlExpr, GroupByExpr, Ident, SelectItem, SetExpr, TableFactor, Value, VisitorMut,
};

use super::{Select, column_of, prepare, refused};
use crate::aggregates::{Aggregates, is_aggregate};
use crate::error::ExprError;
use crate::expr::Expr;
use crate::{codes, parse};

/// Longest SQL text that is used as the name of a column; longer ones are hashed.
const MAX_NAME: usize = 100;

/// The parts of a query, in the order in which they run.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupedSelect {
    /// `None` if the query only has DISTINCT.
    pub groups: Option<Groups>,
    /// A [`Select`] over the groups if there are any, otherwise over the input. Its WHERE is then the query's HAVING.
    pub select: String,
    /// Equal output rows become one.
    pub distinct: bool,
}

/// How a query groups its input. Generated columns are named after their SQL, so an alias can change without them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Groups {
    /// The condition of WHERE.
    pub filter: Option<String>,
    /// The columns to add for terms of GROUP BY that are expressions.
    pub computed: Vec<NamedExpr>,
    /// The columns to group by.
    pub key: Vec<String>,
    /// One column for each aggregate call.
    pub calls: Vec<NamedExpr>,
}

impl GroupedSelect {
    /// Splits a query over `input`; `None` if it works on one row at a time.
    ///
    /// # Errors
    /// If it has a clause that [`Select`] refuses for another reason, a column that is neither grouped nor aggregated, or
    /// an expression over the input that does not compile.
    pub fn split(sql: &str, input: &SchemaRef) -> Result<Option<Self>, ExprError> {
        parse::planning(|| {
            let mut query = parse::select(sql)?;
            let SetExpr::Select(select) = query.body.as_mut() else { return Ok(None) };
            let distinct = match select.distinct.take() {
                Some(Distinct::On(_)) => {
                    return Err(refused("DISTINCT ON").help("use the step `top` with `limit: 1`"));
                }
                other => other == Some(Distinct::Distinct),
            };
            let ungrouped = GroupByExpr::Expressions(Vec::new(), Vec::new());
            let is_grouped =
                select.group_by != ungrouped || select.having.is_some() || has_call(&select.projection);
            if !is_grouped && !distinct {
                return Ok(None);
            }
            let whole = select.as_ref().clone();
            (select.group_by, select.having) = (ungrouped, None);
            let rest = text(&query);
            prepare(&mut query, sql)?;
            let mut splitter =
                Splitter { sql, input, groups: Groups::default(), known: Vec::new(), aliases: Vec::new() };
            if !is_grouped {
                splitter.located(&rest, Select::plan(&rest, input))?;
                return Ok(Some(Self { groups: None, select: rest, distinct }));
            }
            let select = splitter.split(whole)?;
            Ok(Some(Self { groups: Some(splitter.groups), select, distinct }))
        })
    }
}

/// The name and expression of an output column.
type Item = (String, SqlExpr);

/// As a visitor, it rewrites an expression over the input into one over the groups.
struct Splitter<'a> {
    sql: &'a str,
    input: &'a SchemaRef,
    groups: Groups,
    /// The columns of the groups, each with its [`normalized`] expression.
    known: Vec<Item>,
    /// The output columns so far, rewritten.
    aliases: Vec<Item>,
}

impl Splitter<'_> {
    /// Fills in the groups, and returns the SELECT over them.
    fn split(&mut self, mut select: ast::Select) -> Result<String, ExprError> {
        let from = format!("FROM {}", select.from[0]);
        let plain = format!("SELECT 1 {from}");
        self.located(&plain, Select::plan(&plain, self.input))?;
        unqualify(&mut select);
        if let Some(filter) = select.selection.as_ref().map(text) {
            self.located(&filter, Expr::plan(&filter, self.input, true))?;
            self.groups.filter = Some(filter);
        }
        let items = self.items(select.projection, &from)?;
        match select.group_by {
            GroupByExpr::All(modifiers) | GroupByExpr::Expressions(_, modifiers) if !modifiers.is_empty() => {
                return Err(several_groupings());
            }
            GroupByExpr::All(_) => {
                let varies = |tree: &SqlExpr| any(tree, |node| self.input_column(node).is_some());
                let terms: Vec<_> =
                    items.iter().filter(|(_, tree)| !has_call(tree) && varies(tree)).collect();
                terms.into_iter().try_for_each(|(_, tree)| self.add_key(tree))?;
            }
            GroupByExpr::Expressions(terms, _) => {
                terms.iter().try_for_each(|term| self.term(term, &items))?
            }
        }
        for (name, tree) in items {
            let rewritten = self.rewritten(tree)?;
            self.aliases.push((name, rewritten));
        }
        let having = select.having.map(|having| self.rewritten(having)).transpose()?;
        let having = having.map(|having| format!(" WHERE {}", text(&having))).unwrap_or_default();
        let item = |(name, tree): &Item| match tree {
            SqlExpr::Identifier(column) if column.value == *name => identifier(name),
            _ => format!("{} AS {}", text(tree), identifier(name)),
        };
        Ok(format!(
            "SELECT {} FROM input{having}",
            self.aliases.iter().map(item).collect::<Vec<_>>().join(", ")
        ))
    }

    fn items(&self, projection: Vec<SelectItem>, from: &str) -> Result<Vec<Item>, ExprError> {
        let mut items = Vec::new();
        for item in projection {
            match item {
                SelectItem::ExprWithAlias { expr, alias } => items.push((alias.value, expr)),
                SelectItem::UnnamedExpr(tree) => {
                    items.push((column_of(&tree).unwrap_or_else(|| tree.to_string()), tree))
                }
                wildcard => {
                    let query = format!("SELECT {} {from}", text(&wildcard));
                    let all = self.located(&query, Select::plan(&query, self.input))?;
                    for (field, output) in all.schema.fields().iter().zip(&all.outputs) {
                        let name = output
                            .as_column()
                            .ok_or_else(|| refused("REPLACE with GROUP BY").help("list the columns"))?;
                        items.push((field.name().clone(), column(name)));
                    }
                }
            }
        }
        Ok(items)
    }

    /// Adds a term of GROUP BY. A column of the input takes precedence over an alias.
    fn term(&mut self, term: &SqlExpr, items: &[Item]) -> Result<(), ExprError> {
        let item = match term {
            SqlExpr::Rollup(_) | SqlExpr::Cube(_) | SqlExpr::GroupingSets(_) => {
                return Err(several_groupings());
            }
            SqlExpr::Tuple(terms) => return terms.iter().try_for_each(|term| self.term(term, items)),
            SqlExpr::Value(ast::ValueWithSpan { value: Value::Number(digits, _), span }) => {
                let item = digits.parse::<usize>().ok().and_then(|place| items.get(place.checked_sub(1)?));
                Some(item.ok_or_else(|| {
                    ExprError::new(codes::UNKNOWN_COLUMN, format!("the query has no column number {digits}"))
                        .at(parse::offset_of(self.sql, span.start.line, span.start.column))
                        .help(format!("write a number from 1 to {}, or a name", items.len()))
                })?)
            }
            SqlExpr::Identifier(name) if self.input_column(term).is_none() => {
                items.iter().find(|item| item.0 == name.value)
            }
            _ => None,
        };
        self.add_key(item.map_or(term, |(_, tree)| tree))
    }

    fn add_key(&mut self, tree: &SqlExpr) -> Result<(), ExprError> {
        let (expr, normal) = (text(tree), normalized(tree));
        if self.known.iter().any(|(_, known)| *known == normal) {
            return Ok(());
        }
        self.located(&expr, Expr::plan(&expr, self.input, false))?;
        let name = match &normal {
            SqlExpr::Identifier(name) => name.value.clone(),
            _ => {
                let name = self.new_name(&expr);
                self.groups.computed.push(NamedExpr { name: name.clone(), expr });
                name
            }
        };
        self.groups.key.push(name.clone());
        self.known.push((name, normal));
        Ok(())
    }

    /// The column of the groups that has the value of `tree`. One is added for a new aggregate call.
    fn group_column(&mut self, tree: &SqlExpr) -> Result<Option<String>, ExprError> {
        let normal = normalized(tree);
        if let Some((name, _)) = self.known.iter().find(|(_, known)| *known == normal) {
            return Ok(Some(name.clone()));
        }
        if !is_call(tree) {
            return Ok(None);
        }
        let expr = text(tree);
        let name = self.new_name(&expr);
        let call = [NamedExpr { name: name.clone(), expr }];
        self.located(&call[0].expr, Aggregates::compile(&call, self.input, &[]).map_err(|(_, error)| error))?;
        self.groups.calls.extend(call);
        self.known.push((name.clone(), normal));
        Ok(Some(name))
    }

    fn new_name(&self, expr: &str) -> String {
        let mut name =
            if expr.len() > MAX_NAME { format!("#{:016x}", fnv1a(expr.as_bytes())) } else { expr.to_owned() };
        while self.input.fields().find(&name).is_some() {
            name.push('_');
        }
        name
    }

    fn rewritten(&mut self, mut tree: SqlExpr) -> Result<SqlExpr, ExprError> {
        tree.rewrite(self).break_value().map_or(Ok(tree), Err)
    }

    /// The input column that a node is, or is a field of.
    fn input_column<'t>(&self, node: &'t SqlExpr) -> Option<&'t Ident> {
        first_name(node).filter(|name| self.input.fields().find(&name.value).is_some())
    }

    /// Moves the place of an error from a part of the query to the same word in the query.
    fn located<T>(&self, part: &str, result: Result<T, ExprError>) -> Result<T, ExprError> {
        result.map_err(|error| {
            let offset = error.offset.and_then(|offset| {
                let word = part
                    .get(offset..)?
                    .split(|c: char| !c.is_alphanumeric() && c != '_')
                    .find(|w| !w.is_empty())?;
                parse::offset_of_word(self.sql, word)
            });
            ExprError { offset, ..error }
        })
    }
}

impl VisitorMut for Splitter<'_> {
    type Break = ExprError;

    fn pre_visit_expr(&mut self, node: &mut SqlExpr) -> ControlFlow<ExprError> {
        // A function may need a constant as such, even if it is also a key.
        if !matches!(node, SqlExpr::Value(_))
            && let Some(name) =
                self.group_column(node).map_or_else(ControlFlow::Break, ControlFlow::Continue)?
        {
            *node = column(&name);
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, node: &mut SqlExpr) -> ControlFlow<ExprError> {
        let is_other = |name: &&Ident| self.known.iter().all(|(known, _)| *known != name.value);
        let Some(Ident { value: name, span, .. }) = first_name(node).filter(is_other) else {
            return ControlFlow::Continue(());
        };
        if let (SqlExpr::Identifier(_), Some((_, tree))) =
            (&*node, self.aliases.iter().find(|(alias, _)| alias == name))
        {
            *node = SqlExpr::Nested(Box::new(tree.clone()));
        } else if self.input_column(node).is_some() {
            let why = format!(
                "`{name}` is neither in GROUP BY nor inside an aggregate, so a group has many values of it"
            );
            let error = ExprError::new(codes::AGGREGATE, why)
                .at(parse::offset_of(self.sql, span.start.line, span.start.column))
                .help(format!("add it to GROUP BY, or choose a value, as with max({name})"));
            return ControlFlow::Break(error);
        }
        ControlFlow::Continue(())
    }
}

fn several_groupings() -> ExprError {
    refused("ROLLUP, CUBE or GROUPING SETS").help("write a step for each grouping, all with the same `from`")
}

fn column(name: &str) -> SqlExpr {
    SqlExpr::Identifier(Ident::with_quote('"', name))
}

fn first_name(node: &SqlExpr) -> Option<&Ident> {
    match node {
        SqlExpr::Identifier(name) => Some(name),
        SqlExpr::CompoundIdentifier(path) => path.first(),
        _ => None,
    }
}

fn is_call(node: &SqlExpr) -> bool {
    matches!(node, SqlExpr::Function(call) if call.over.is_none() && is_aggregate(call))
}

fn has_call(tree: &impl Walk) -> bool {
    any(tree, is_call)
}

/// Removes the table's name or alias before columns.
fn unqualify(select: &mut ast::Select) {
    let table = match &select.from[0].relation {
        TableFactor::Table { alias: Some(alias), .. } => alias.name.value.clone(),
        _ => "input".to_owned(),
    };
    change_each(select, |node| {
        let SqlExpr::CompoundIdentifier(path) = node else { return };
        *node = match path.as_slice() {
            [first, name] if first.value == table => SqlExpr::Identifier(name.clone()),
            [first, rest @ ..] if first.value == table => SqlExpr::CompoundIdentifier(rest.to_vec()),
            _ => return,
        };
    });
}
