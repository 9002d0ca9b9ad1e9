//! Resolves the names of a text, and turns its queries into relations.

mod columns;
mod correlation;
mod database;
mod dependent;
mod expression;
mod from;
mod grouping_sets;
mod groups;
mod pivot;
mod postgres;
mod sample;
mod scope;
mod select;
mod series;
mod sets;
mod structs;
mod subquery;
mod unpivot;

use std::collections::BTreeMap;

use arrow::datatypes::DataType;
use conveyor_expr::ExprError;
use conveyor_sql::ast::{Expr, Ident, LimitClause, OrderByExpr, Query, SetExpr};
use conveyor_sql::script::{self, Statement};
use conveyor_sql::tree::{integer, template};
use conveyor_sql::{codes, walk};

use self::columns::Chosen;
use self::scope::Scope;
use self::subquery::Subquery;
use crate::outline::TableName;
use crate::relation::{Form, Named, Op, Over, Rel};
use crate::steps::{Steps, Table};
use crate::trees::{Id, Ids, Result, Text, column, ids, is_call_without_columns, refused, truth};

/// Most queries and tables of a text, which bounds the depth of its relation.
const MAX_PARTS: usize = 1000;

struct Binder<'a> {
    text: Text<'a>,
    steps: &'a mut dyn Steps,
    /// The name of each column, for messages.
    names: Vec<String>,
    /// Views and `WITH` queries, the innermost last.
    views: Vec<(String, Named)>,
    shared: Vec<Rel>,
    /// The [`Binder::outer_columns`] of each of those.
    outer_of_shared: Vec<Ids>,
    /// By the column that stands for them in an expression.
    subqueries: BTreeMap<Id, Subquery>,
    /// The same for calls of `COLUMNS`.
    unexpanded: BTreeMap<Id, Chosen>,
    /// The expressions of computed columns, aggregates and window functions. A column of a union has that of its first input.
    definitions: BTreeMap<Id, Expr>,
    /// See [`Binder::one_row`].
    any_table: Option<Table>,
    /// The key and all columns of each table that has a key.
    keyed: Vec<(Ids, Ids)>,
    parts: usize,
    /// See [`Binder::stored_type`].
    types: BTreeMap<Id, DataType>,
    /// See [`Script::uncast`].
    uncast: Ids,
}

/// The last query of a text.
pub(crate) struct Script {
    pub(crate) result: Named,
    pub(crate) form: Form,
    /// The relations that [`Rel::Shared`] refers to.
    pub(crate) shared: Vec<Rel>,
    /// The columns of unions that are known to have one type in all inputs.
    pub(crate) uncast: Ids,
}

pub(crate) fn script(sql: &str, steps: &mut dyn Steps) -> Result<Script> {
    let (text, statements, mut result) = (Text(sql), script::parse(sql)?, None);
    let queries = statements.iter().filter_map(|(one, _)| one.query());
    let mut tables = queries
        .flat_map(walk::tables)
        .filter_map(|table| steps.table(&TableName::of(&table, text).ok()?.0).ok());
    let any_table = tables.find(|table| matches!(table, Table::Rows(_)));
    // A script without files has an input of one row.
    let any_table = any_table.or_else(|| steps.table(&TableName::Name("input".to_owned())).ok());
    let (names, views, shared, subqueries, keyed, parts, types, uncast) = Default::default();
    let (outer_of_shared, unexpanded, definitions) = Default::default();
    let mut binder = Binder {
        text,
        steps,
        names,
        views,
        shared,
        outer_of_shared,
        subqueries,
        unexpanded,
        definitions,
        any_table,
        keyed,
        parts,
        types,
        uncast,
    };
    for (statement, range) in &statements {
        statement.query().map_or(Ok(()), |query| binder.check_functions(query))?;
        match statement {
            Statement::CreateView(name, _, true, _)
                if binder.views.iter().any(|(known, _)| known.eq_ignore_ascii_case(&name.value)) => {}
            Statement::CreateView(name, columns, _, query) => {
                binder.check_unused(name, result.is_some())?;
                binder.define(name, &Vec::from_iter(columns), query, &Scope::default())?;
            }
            Statement::DropView(name) => {
                binder.check_unused(name, result.is_some())?;
                binder.views.retain(|(known, _)| !known.eq_ignore_ascii_case(&name.value));
            }
            Statement::Query(query, target) => {
                let is_text = binder.steps.is_script()
                    && target.as_ref().map_or(!binder.steps.returns_frame(), script::Target::is_text);
                result = Some((
                    binder.query(query, &Scope::default())?,
                    if is_text { Form::Text } else { Form::Rows },
                ));
            }
            Statement::Describe(query) => {
                let form =
                    if script::is_summary(&sql[range.clone()]) { Form::Summary } else { Form::Description };
                result = Some((binder.query(query, &Scope::default())?, form))
            }
            Statement::SetTimeZone(_) if binder.steps.is_script() => {}
            Statement::SetTimeZone(_) => {
                return Err(text.refuse("SET in a manifest", "set `timeZone` in the pipeline's spec"));
            }
        }
    }
    if let Some(chosen) = binder.unexpanded.values().next() {
        return Err(chosen.misplaced());
    }
    let missing =
        || ExprError::new(codes::NOT_A_SELECT, "there is no query").help("end the text with a SELECT");
    let (result, form) = result.ok_or_else(missing)?;
    Ok(Script { result, form, shared: binder.shared, uncast: binder.uncast })
}

impl Binder<'_> {
    fn fresh(&mut self, name: &str) -> Id {
        self.names.push(name.to_owned());
        self.names.len() - 1
    }

    fn fresh_of_type(&mut self, name: &str, stored: Option<DataType>) -> Id {
        let id = self.fresh(name);
        self.types.extend(stored.map(|stored| (id, stored)));
        id
    }

    fn count_part(&mut self) -> Result<()> {
        self.parts += 1;
        if self.parts > MAX_PARTS {
            Err(refused(
                &format!("a text with over {MAX_PARTS} queries and tables"),
                None,
                "split it into several steps",
            ))
        } else {
            Ok(())
        }
    }

    /// Makes a relation cheap to copy: all copies are computed once.
    fn share(&mut self, mut rel: Rel) -> Rel {
        self.outer_of_shared.push(self.outer_columns(&mut rel));
        let reference = Rel::Shared(self.shared.len(), rel.columns(), rel.is_single());
        self.shared.push(rel);
        reference
    }

    /// Refuses to replace a view that another one reads, since that one is bound already.
    fn check_unused(&mut self, name: &Ident, is_done: bool) -> Result<()> {
        let found = self.views.iter().rfind(|(known, _)| known.eq_ignore_ascii_case(&name.value) && !is_done);
        let Some((_, Named { rel: Rel::Shared(view, ..), .. })) = found else { return Ok(()) };
        let mut open = Vec::from_iter(&mut self.shared);
        while let Some(rel) = open.pop() {
            if matches!(rel, Rel::Shared(used, ..) if used == view) {
                return Err(refused(
                    "replacing a view that another view reads",
                    self.text.of(name),
                    "give the new view another name",
                ));
            }
            open.extend(rel.inputs());
        }
        Ok(())
    }

    fn define(&mut self, name: &Ident, columns: &[&Ident], query: &Query, outer: &Scope<'_>) -> Result<()> {
        let mut view = self.query(query, outer)?;
        self.rename(&mut view, columns)?;
        view.rel = self.share(view.rel.then(Op::Named(name.value.clone())));
        self.views.push((name.value.clone(), view));
        Ok(())
    }

    fn rename(&self, table: &mut Named, names: &[&Ident]) -> Result<()> {
        if let Some(extra) = names.get(table.columns.len()) {
            let why = format!("there are {} names for {} columns", names.len(), table.columns.len());
            return Err(ExprError::new(codes::UNKNOWN_COLUMN, why)
                .at(self.text.of(extra))
                .help("remove this name"));
        }
        table.columns.iter_mut().zip(names).for_each(|(column, name)| column.0.clone_from(&name.value));
        Ok(())
    }

    /// New columns for these expressions. A repeated name gets a number.
    fn project(&mut self, rel: Rel, items: Vec<(String, Expr)>) -> Named {
        let (mut columns, mut values) = (Vec::<(String, Id)>::new(), Vec::new());
        for (name, tree) in items {
            let mut names =
                std::iter::once(name.clone()).chain((1..).map(|number| format!("{name}_{number}")));
            let id = self.fresh_of_type(&name, self.stored_type(&tree));
            columns.extend(
                names.find(|name| columns.iter().all(|(taken, _)| taken != name)).map(|name| (name, id)),
            );
            self.definitions.insert(id, tree.clone());
            values.push((id, tree));
        }
        Named { rel: rel.then(Op::Project(values)), columns }
    }

    /// A relation of one row. Only sources start a flow of rows, so it counts none of the rows of some table.
    fn one_row(&mut self) -> Result<Rel> {
        let help = "write the constants into the expressions, or read them from a file";
        let has_changes = |table: &Table| matches!(table, Table::Rows(step) if self.steps.has_changes(*step));
        let table = self.any_table.clone().filter(|table| !self.steps.is_stream() || has_changes(table));
        let table = table.ok_or_else(|| {
            refused(
                "VALUES or a SELECT without FROM, in a stream or in a query that reads no table,",
                None,
                help,
            )
        })?;
        let calls = vec![(self.fresh(""), template("count(*)", &[])?)];
        Ok(Rel::Scan(table, Vec::new(), None)
            .filter(vec![truth(false)])
            .then(Op::Aggregate { keys: Vec::new(), calls }))
    }

    fn query(&mut self, query: &Query, outer: &Scope<'_>) -> Result<Named> {
        self.count_part()?;
        let clauses = [
            (
                query.with.as_ref().is_some_and(|with| with.recursive),
                "RECURSIVE",
                "write one join for each level",
            ),
            (!query.locks.is_empty() || query.for_clause.is_some(), "FOR", "remove it"),
            (query.settings.is_some() || query.format_clause.is_some(), "SETTINGS or FORMAT", "remove it"),
            (!query.pipe_operators.is_empty(), "|>", "write WITH queries"),
        ];
        if let Some((_, clause, help)) = clauses.into_iter().find(|(is_there, ..)| *is_there) {
            return Err(self.text.refuse(clause, help));
        }
        let known = self.views.len();
        for with in query.with.iter().flat_map(|with| &with.cte_tables) {
            self.define(
                &with.alias.name,
                &Vec::from_iter(with.alias.columns.iter().map(|column| &column.name)),
                &with.query,
                outer,
            )?;
        }
        let mut selected = match &*query.body {
            SetExpr::Select(select) => self.select(select, query.order_by.as_ref(), outer)?,
            body => {
                let all = self.set(body, outer)?;
                self.ordered(all, query.order_by.as_ref(), outer)?
            }
        };
        self.views.truncate(known);
        if selected.order.is_empty()
            && (query.limit_clause.is_some() || query.fetch.is_some())
            && !selected.rel.is_single()
        {
            selected.order = self.inherited_order(&mut selected.rel).unwrap_or_default();
        }
        let is_limited = self.limit(query, &selected.order, &mut selected.rel)?;
        let chooses_rows = matches!(&*query.body, SetExpr::Select(of) if matches!(of.distinct, Some(conveyor_sql::ast::Distinct::On(_))));
        if !selected.order.is_empty() {
            selected.rel.push(Op::Sort(selected.order, is_limited || chooses_rows));
        }
        Ok(self.project(selected.rel, selected.items))
    }

    /// The order of a sorted subquery or view, whose first rows a LIMIT or DISTINCT ON without an order keeps.
    /// It passes the columns of that order up.
    fn inherited_order(&self, rel: &mut Rel) -> Option<Vec<OrderByExpr>> {
        match rel {
            Rel::Shared(at, ..) => {
                let mut copy = self.shared[*at].clone();
                self.inherited_order(&mut copy).inspect(|_| *rel = copy)
            }
            Rel::Unary(_, Op::Sort(order, _)) => Some(order.clone()),
            Rel::Unary(input, Op::Filter(_) | Op::Named(_) | Op::Over(_)) => self.inherited_order(input),
            Rel::Unary(input, Op::Project(values)) => self.inherited_order(input).inspect(|order| {
                values
                    .extend(ids(order.iter().map(|term| &term.expr)).into_iter().map(|id| (id, column(id))));
            }),
            _ => None,
        }
    }

    /// Applies LIMIT, OFFSET and FETCH, and returns whether they bound the number of rows.
    fn limit(&mut self, query: &Query, order: &[OrderByExpr], rel: &mut Rel) -> Result<bool> {
        let (limit, offset) = match &query.limit_clause {
            Some(LimitClause::LimitOffset { limit, offset, limit_by }) if limit_by.is_empty() => {
                (limit.as_ref(), offset.as_ref().map(|offset| &offset.value))
            }
            Some(LimitClause::OffsetCommaLimit { offset, limit }) => (Some(limit), Some(offset)),
            Some(_) => {
                return Err(self.text.refuse(
                    "LIMIT BY",
                    "write QUALIFY row_number() OVER (PARTITION BY … ORDER BY …) <= 10",
                ));
            }
            None => (None, None),
        };
        let (one, ties) = (template("1", &[])?, query.fetch.as_ref().is_some_and(|fetch| fetch.with_ties));
        if query.fetch.as_ref().is_some_and(|fetch| fetch.percent || (ties && offset.is_some())) {
            return Err(self.text.refuse(
                "FETCH with PERCENT, or with TIES and an offset,",
                "write QUALIFY with cume_dist() or rank()",
            ));
        }
        let limit = limit.or(query.fetch.as_ref().map(|fetch| fetch.quantity.as_ref().unwrap_or(&one)));
        let at = limit.or(offset).and_then(|count| self.text.place(count));
        let count = |tree: &Expr| {
            integer(tree)
                .filter(|count| *count >= 0)
                .ok_or_else(|| refused(&format!("`{tree}` as a number of rows"), at, "write a whole number"))
        };
        let (limit, offset) = (limit.map(count).transpose()?, offset.map_or(Ok(0), count)?);
        if limit == Some(0) || (offset > 0 && rel.is_single()) {
            rel.push(Op::Filter(vec![truth(false)]));
        } else if (limit.is_some() || offset > 0) && !rel.is_single() {
            if order.is_empty() && self.steps.is_stream() {
                return Err(refused(
                    "LIMIT or OFFSET without ORDER BY, in a stream,",
                    at,
                    "rows arrive in no fixed order: add ORDER BY, or ORDER BY ALL",
                ));
            }
            self.keep_first(
                rel,
                Vec::new(),
                order,
                offset,
                limit.map(|limit| limit.saturating_add(offset)),
                ties,
            )?;
        }
        Ok(limit.is_some())
    }

    /// The terms such as `random()` by which a subquery is sorted. That sort is removed, so an operator that picks
    /// rows takes these terms, and lowering refuses them unless they are constants.
    fn unchecked_order(&self, rel: &Rel) -> Vec<OrderByExpr> {
        match rel {
            Rel::Shared(at, ..) => self.unchecked_order(&self.shared[*at]),
            Rel::Unary(_, Op::Sort(order, _)) => {
                order.iter().filter(|term| is_call_without_columns(&term.expr)).cloned().collect()
            }
            Rel::Unary(_, Op::Aggregate { .. }) | Rel::Scan(..) | Rel::Union(..) => Vec::new(),
            Rel::Unary(input, _) => self.unchecked_order(input),
            Rel::Join(join) => self.unchecked_order(&join.left),
        }
    }

    /// Keeps the rows of each partition whose rank is above `after` and at most `last`.
    fn keep_first(
        &mut self,
        rel: &mut Rel,
        partition: Vec<Expr>,
        order: &[OrderByExpr],
        after: i64,
        last: Option<i64>,
        ties: bool,
    ) -> Result<()> {
        let rank = self.fresh("");
        let calls = vec![(rank, template(if ties { "rank()" } else { "row_number()" }, &[])?)];
        let order = if order.is_empty() { self.unchecked_order(rel) } else { order.to_vec() };
        rel.push(Op::Over(Over {
            partition,
            order,
            calls,
            limit: last.map(|last| (last.unsigned_abs(), ties)),
        }));
        let bounds = last
            .map(|last| format!("$1 <= {last}"))
            .into_iter()
            .chain((after > 0).then(|| format!("$1 > {after}")));
        rel.push(Op::Filter(bounds.map(|form| template(&form, &[&column(rank)])).collect::<Result<_>>()?));
        Ok(())
    }
}
