//! `sql`: a query. A single SELECT over the input is planned here, and keeps the ids that its stored state has; any other is a [`Query`].

use arrow_schema::Schema;
use conveyor_expr::{GroupedSelect, Select};
use conveyor_model::step::NamedExpr;
use conveyor_query::{Outline, TableName};

use super::prelude::*;
use super::windowed::grouping::WrittenGrouping;
use super::{Part, aggregate, compute, filter};
use crate::steps::context::output::normal;

pub(super) const KIND: StepKind = StepKind {
    read: |cx, node| match Query::read(cx, node) {
        Some(query) => Some(Arc::new(query)),
        None => Some(Arc::new(Written::read(cx, node)?)),
    },
    ..SELECT
};

/// Only the single SELECT.
pub(crate) const SELECT: StepKind = StepKind::fixed::<Written>(key(
    "sql",
    Shape::Sql,
    "A query over the previous step (`input`), and over any source, lookup or earlier step by name.",
));

/// A query that becomes a graph of steps.
#[derive(Debug)]
pub(crate) struct Query {
    pub(crate) sql: Located<String>,
    pub(crate) tables: Vec<TableName>,
    pub(crate) is_script: bool,
    has_wildcard: bool,
}

impl Definition for Query {
    fn read(cx: &mut Checker<'_>, node: &Node) -> Option<Self> {
        let (sql, is_script) = (located(node)?, node.at.path.script().is_some());
        let lower = sql.value.to_lowercase();
        let outline = match Outline::of(&sql.value) {
            Ok(outline) if outline.is_simple && !is_script => return None,
            Ok(outline) => outline,
            // `check` explains it with the names of the columns.
            Err(error)
                if (lower.contains("input") || !lower.contains("from"))
                    && Select::compile(&sql.value, &Schema::empty().into())
                        .is_err_and(|same| same.message == error.message) =>
            {
                return None;
            }
            Err(_) => return Some(Self { sql, tables: Vec::new(), is_script, has_wildcard: false }),
        };
        let has_files = outline.tables.iter().any(|(table, _)| matches!(table, TableName::Files(..)));
        if !is_script && (has_files || !matches!(&outline.outputs[..], [only] if only.path.is_none())) {
            let help = "name sources in FROM, and let sinks write the result; or run the text as a script: `conveyorctl run report.sql`";
            cx.diags.error_help(
                crate::codes::CONFLICTING_KEYS,
                &sql.at,
                "a step has one query, without paths or COPY",
                help.to_owned(),
            );
        }
        Some(Self {
            sql,
            tables: outline.tables.into_iter().map(|(table, _)| table).collect(),
            is_script,
            has_wildcard: outline.has_wildcard,
        })
    }

    fn identity(&self) -> Vec<&str> {
        Vec::new()
    }

    /// Only after a mistake in it or before it.
    fn check(&self, cx: &mut Context<'_>) -> Option<Op> {
        cx.after = Rows::unknown();
        None
    }

    fn lists_columns(&self) -> bool {
        !self.has_wildcard
    }

    fn link(&self) -> Link<'_> {
        Link::Query(self)
    }
}

impl Query {
    /// A single SELECT as a query.
    pub(crate) fn of_select(sql: &Located<String>) -> Self {
        Self { sql: sql.clone(), tables: Vec::new(), is_script: false, has_wildcard: true }
    }
}

/// A single SELECT.
#[derive(Debug)]
pub(crate) struct Written(pub(crate) Located<String>);

/// Whether a single SELECT can be planned as such.
pub(crate) fn compiles(sql: &str, input: &SchemaRef) -> bool {
    GroupedSelect::split(sql, input).is_ok_and(|parts| parts.is_some() || Select::compile(sql, input).is_ok())
}

impl Definition for Written {
    fn read(_: &mut Checker<'_>, node: &Node) -> Option<Self> {
        located(node).map(Self)
    }

    fn identity(&self) -> Vec<&str> {
        vec![&self.0.value]
    }

    fn check(&self, cx: &mut Context<'_>) -> Option<Op> {
        let select = match GroupedSelect::split(&self.0.value, &cx.rows.schema) {
            // It has no parts, because an earlier mistake left its input unknown.
            Ok(Some(_)) => {
                cx.after = Rows::unknown();
                return None;
            }
            other => other.and_then(|_| Select::compile(&self.0.value, &cx.rows.schema)),
        };
        if cx.rows.report_lints(select, Select::lint, &self.0, cx.diags).is_none() {
            cx.after = Rows::unknown();
            return None;
        }
        Some(Op::Sql { query: self.0.value.clone() })
    }

    fn link(&self) -> Link<'_> {
        Link::Select(&self.0)
    }

    fn parts(&self, input: &SchemaRef) -> Vec<Part> {
        let Ok(Some(query)) = GroupedSelect::split(&self.0.value, input) else { return Vec::new() };
        let here = |value: String| Located { value, at: self.0.at.clone() };
        let named =
            |all: Vec<NamedExpr>| all.into_iter().map(|one| (here(one.name), here(one.expr))).collect();
        let mut parts: Vec<Part> = Vec::new();
        let distinct_suffix = query.groups.as_ref().map(|_| "distinct");
        if let Some(groups) = query.groups {
            if let Some(condition) = groups.filter {
                parts.push((Some("where"), Box::new(filter::Written(here(condition)))));
            }
            if !groups.computed.is_empty() {
                parts.push((Some("group-by"), Box::new(compute::Written(named(groups.computed)))));
            }
            let help =
                "use the step `aggregate`, with `window: {size: 1h}` or `emit: updates`; or set `mode: job`";
            let grouping = WrittenGrouping::by(groups.key.into_iter().map(here).collect(), help);
            parts.push((None, Box::new(aggregate::Written { grouping, compute: named(groups.calls) })));
        }
        parts.push((Some("select"), Box::new(Self(here(query.select)))));
        if query.distinct {
            parts.push((distinct_suffix, Box::new(Distinct(self.0.clone()))));
        }
        parts
    }
}

/// The DISTINCT of a query: an `aggregate` whose key is the whole row.
#[derive(Debug)]
struct Distinct(Located<String>);

impl Definition for Distinct {
    fn read(_: &mut Checker<'_>, node: &Node) -> Option<Self> {
        located(node).map(Self)
    }

    fn identity(&self) -> Vec<&str> {
        vec![&self.0.value]
    }

    fn check(&self, cx: &mut Context<'_>) -> Option<Op> {
        let key = cx
            .rows
            .schema
            .fields()
            .iter()
            .map(|f| Located { value: f.name().clone(), at: self.0.at.clone() });
        let grouping = WrittenGrouping::by(
            key.collect(),
            "use the step `dedupe` instead of DISTINCT, or set `mode: job`",
        );
        aggregate::Written { grouping, compute: Vec::new() }.check(cx)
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
