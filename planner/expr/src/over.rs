//! SQL with window functions over ordered rows, split into the calls and the row expressions around them.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow_schema::{DataType, Field, Schema, SchemaRef, SortOptions};
use conveyor_model::step::NamedExpr;
use conveyor_sql::ast::{
    self, FunctionArgumentClause, FunctionArguments, NullTreatment, WindowFrameBound, WindowFrameUnits,
    WindowType,
};
use conveyor_sql::tree::{arguments, integer, name_of, template};
use conveyor_sql::walk::try_change;

use crate::aggregates::{AggregateCall, Extended, extended, is_aggregate};
use crate::compile::logical;
use crate::error::ExprError;
use crate::expr::Expr;
use crate::interval::Units;
use crate::local_time::{shifted, zoned_distance};
use crate::{codes, parse};

/// The order and the computed columns of an `over` or `sort` step.
#[derive(Clone)]
#[non_exhaustive]
pub struct Over {
    /// The order within a partition. Nulls are last unless a term says otherwise.
    pub order: Vec<(Expr, SortOptions)>,
    /// The calls, in order of appearance.
    pub calls: Vec<Call>,
    /// The input's columns, then the value of each call.
    pub values: SchemaRef,
    /// Each computed column, over `values`.
    pub results: Vec<Expr>,
}

/// A call of a window function.
#[derive(Clone)]
#[non_exhaustive]
pub struct Call {
    /// What it computes.
    pub function: Function,
    /// The first and the last row that it depends on.
    pub frame: [Bound; 2],
    /// A bound that the frame of no later row starts before, if such a frame can start before this row's.
    pub earliest: Option<Bound>,
}

/// A window function.
#[derive(Clone)]
pub enum Function {
    /// A number that follows from the row's position.
    Rank(Rank),
    /// The value of another row.
    Pick {
        /// Which row.
        row: Pick,
        /// The value, and what stands for it if there is no such row.
        values: [Expr; 2],
        /// Rows whose value is null do not count.
        ignores_nulls: bool,
    },
    /// An aggregate of the frame.
    Aggregate(Box<AggregateCall>, Option<Extended>),
}

/// The ranking functions.
#[derive(Clone, Copy)]
pub enum Rank {
    /// `row_number`.
    Row,
    /// `rank`.
    Sparse,
    /// `dense_rank`.
    Dense,
    /// `percent_rank`.
    Percent,
    /// `cume_dist`.
    Cumulative,
    /// `ntile` with so many buckets.
    Tile(u64),
}

/// The row that a function takes its value from.
#[derive(Clone, Copy)]
pub enum Pick {
    /// So many rows later, or earlier if negative.
    Shifted(i64),
    /// This row of the frame, from 0.
    Nth(usize),
    /// The last of the frame.
    Last,
}

/// One end of a frame.
#[derive(Clone)]
pub enum Bound {
    /// That end of the partition.
    Unbounded,
    /// So many rows later, or earlier if negative.
    Rows(i64),
    /// That end of the rows that are equal in the order.
    Peers,
    /// That end of the rows whose term of the order has this value.
    Value {
        /// The value.
        limit: Expr,
        /// It is never after the row's own, nor before that of an earlier row.
        trails: bool,
    },
}

impl Over {
    /// Types the terms of an order, and the expressions with window functions.
    ///
    /// # Errors
    /// The first that does not compile.
    pub fn compile(order_by: &[String], compute: &[NamedExpr], input: &SchemaRef) -> Result<Self, ExprError> {
        parse::planning(|| {
            let terms = order_by.iter().map(|sql| parse::order_term(sql)).collect::<Result<Vec<_>, _>>()?;
            let mut all =
                Self { order: Vec::new(), calls: Vec::new(), values: input.clone(), results: Vec::new() };
            for (term, sql) in terms.iter().zip(order_by) {
                let options =
                    SortOptions::new(term.options.asc == Some(false), term.options.nulls_first == Some(true));
                all.order.push((Planner { sql, input, terms: &[] }.typed(term.expr.clone())?, options));
            }
            let mut fields = input.fields().to_vec();
            for NamedExpr { expr: sql, .. } in compute {
                let mut tree = parse::expression(sql)?;
                try_change(&mut tree, |node| {
                    if let ast::Expr::Function(call) = node
                        && (call.over.is_some() || is_aggregate(call))
                    {
                        let (call, name) = (
                            Planner { sql, input, terms: &terms }.call(call.clone())?,
                            format!("#over {}", all.calls.len()),
                        );
                        fields.push(Arc::new(Field::new(&name, call.data_type(), true)));
                        all.calls.push(call);
                        *node = ast::Expr::Identifier(ast::Ident::with_quote('"', name));
                    }
                    Ok(())
                })?;
                all.values = Arc::new(Schema::new(fields.clone()));
                all.results.push(Planner { sql, input: &all.values, terms: &[] }.typed(tree)?);
            }
            Ok(all)
        })
    }

    /// The expressions that are evaluated for each input row, apart from the operands of aggregates.
    pub fn operands(&self) -> impl Iterator<Item = &Expr> {
        let picked = self.calls.iter().filter_map(|call| {
            if let Function::Pick { values, .. } = &call.function { Some(values) } else { None }
        });
        let limits = self
            .bounds()
            .filter_map(|bound| if let Bound::Value { limit, .. } = bound { Some(limit) } else { None });
        self.order.iter().map(|(term, _)| term).chain(picked.flatten()).chain(limits)
    }

    /// The calls of aggregates.
    pub fn aggregates(&self) -> impl Iterator<Item = &AggregateCall> {
        self.calls.iter().filter_map(|call| {
            if let Function::Aggregate(call, _) = &call.function { Some(&**call) } else { None }
        })
    }

    /// Both ends of all frames.
    pub fn bounds(&self) -> impl Iterator<Item = &Bound> {
        self.calls.iter().flat_map(|call| &call.frame)
    }

    fn expressions(&self) -> impl Iterator<Item = &Expr> {
        self.operands().chain(self.aggregates().flat_map(AggregateCall::expressions)).chain(&self.results)
    }

    /// The input columns that it reads.
    pub fn columns(&self) -> BTreeSet<String> {
        self.expressions()
            .flat_map(Expr::columns)
            .filter(|name| !name.starts_with("#over "))
            .cloned()
            .collect()
    }

    /// As [`Expr::lint`], of the first expression that has one.
    pub fn lint(&self) -> Option<&ExprError> {
        self.expressions().find_map(Expr::lint)
    }

    /// The earlier name of [`Self::lint`].
    #[doc(hidden)]
    pub fn doubt(&self) -> Option<&ExprError> {
        self.lint()
    }

    /// How many later rows a result depends on, apart from its peers; `None` if it needs the whole partition.
    pub fn lookahead(&self) -> Option<usize> {
        let ahead = |most: usize, bound: &Bound| match bound {
            Bound::Rows(rows) => Some(most.max(usize::try_from(*rows).unwrap_or(0))),
            Bound::Value { trails: false, .. } => None,
            _ => Some(most),
        };
        self.bounds()
            .try_fold(0, ahead)
            .filter(|_| !self.calls.iter().any(|call| matches!(call.frame[1], Bound::Unbounded)))
    }
}

impl Call {
    fn data_type(&self) -> DataType {
        match &self.function {
            Function::Rank(Rank::Percent | Rank::Cumulative) => DataType::Float64,
            Function::Rank(_) => DataType::Int64,
            Function::Pick { values, .. } => values[0].data_type().clone(),
            Function::Aggregate(call, _) => call.data_type.clone(),
        }
    }
}

struct Planner<'a> {
    sql: &'a str,
    input: &'a SchemaRef,
    terms: &'a [ast::OrderByExpr],
}

fn refused(why: impl Into<String>, help: &str) -> ExprError {
    ExprError::new(codes::UNSUPPORTED, why).help(help)
}

fn count(tree: &ast::Expr, least: i64) -> Result<i64, ExprError> {
    integer(tree).filter(|count| (least..1 << 48).contains(count)).ok_or_else(|| {
        refused(format!("`{tree}` is not a number of rows"), "write a whole number, such as 3")
    })
}

/// The operator that leads from a value of the term to a preceding or a following one.
fn direction(term: &ast::OrderByExpr, precedes: bool) -> ast::BinaryOperator {
    if precedes == (term.options.asc == Some(false)) {
        ast::BinaryOperator::Plus
    } else {
        ast::BinaryOperator::Minus
    }
}

impl Planner<'_> {
    fn typed(&self, tree: ast::Expr) -> Result<Expr, ExprError> {
        Expr::typed(logical(tree, self.sql, self.input)?, self.sql, self.input, false)
    }

    fn call(&self, mut call: ast::Function) -> Result<Call, ExprError> {
        let earliest = self.earliest(call.over.as_ref())?;
        let (frame, name) = (self.frame(call.over.take())?, name_of(&call));
        let clauses =
            if let FunctionArguments::List(list) = &call.args { list.clauses.as_slice() } else { &[] };
        let ignores_nulls = call.null_treatment == Some(NullTreatment::IgnoreNulls)
            || clauses.contains(&FunctionArgumentClause::IgnoreOrRespectNulls(NullTreatment::IgnoreNulls));
        let is_plain = call.filter.is_none()
            && clauses.iter().all(|clause| matches!(clause, FunctionArgumentClause::IgnoreOrRespectNulls(_)));
        let called = |function, frame| Ok(Call { function, frame, earliest: earliest.clone() });
        let rank = |rank, last| called(Function::Rank(rank), [Bound::Rows(0), last]);
        let null = ast::Expr::value(ast::Value::Null);
        let pick = |row, value: &ast::Expr, default: Option<&&ast::Expr>, frame| {
            // Both get their common type.
            let either = |first| {
                self.typed(template(
                    &format!("CASE WHEN {first} THEN $1 ELSE $2 END"),
                    &[value, default.unwrap_or(&&null)],
                )?)
            };
            called(Function::Pick { row, values: [either(true)?, either(false)?], ignores_nulls }, frame)
        };
        match (name.as_str(), arguments(&call).filter(|_| is_plain).as_deref()) {
            ("row_number", Some([])) => rank(Rank::Row, Bound::Rows(0)),
            ("rank", Some([])) => rank(Rank::Sparse, Bound::Rows(0)),
            ("dense_rank", Some([])) => rank(Rank::Dense, Bound::Rows(0)),
            ("percent_rank", Some([])) => rank(Rank::Percent, Bound::Unbounded),
            ("cume_dist", Some([])) => rank(Rank::Cumulative, Bound::Unbounded),
            ("ntile", Some([tiles])) => rank(Rank::Tile(count(tiles, 1)?.unsigned_abs()), Bound::Unbounded),
            ("lag" | "lead", Some([value, rest @ ..])) if rest.len() <= 2 => {
                let rows = rest.first().map_or(Ok(1), |rows| count(rows, -1 << 48))?
                    * if name == "lag" { -1 } else { 1 };
                let last = if ignores_nulls && rows > 0 { Bound::Unbounded } else { Bound::Rows(rows) };
                pick(Pick::Shifted(rows), value, rest.get(1), [Bound::Rows(0), last])
            }
            ("first_value" | "first", Some([value])) => pick(Pick::Nth(0), value, None, frame),
            ("last_value" | "last", Some([value])) => pick(Pick::Last, value, None, frame),
            ("nth_value", Some([value, nth])) => {
                pick(Pick::Nth(count(nth, 1)? as usize - 1), value, None, frame)
            }
            _ if !is_aggregate(&call) || name.ends_with("st_value") => Err(refused(
                format!("`{name}` is not a window function in this form"),
                "use a rank, lag, lead, first_value(x), last_value(x), nth_value(x, 2) or an aggregate",
            )),
            _ => called(self.aggregate(call)?, frame),
        }
    }

    fn aggregate(&self, mut call: ast::Function) -> Result<Function, ExprError> {
        let mut planned = extended::plan(&call, self.sql, self.input)?;
        // Without an order of their own, these follow that of the rows.
        if (matches!(planned.1, Some(Extended::List { is_distinct: false, .. }))
            || name_of(&call) == "any_value")
            && planned.0.order.is_empty()
            && let FunctionArguments::List(list) = &mut call.args
        {
            list.clauses.push(FunctionArgumentClause::OrderBy(self.terms.to_vec()));
            planned = extended::plan(&call, self.sql, self.input)?;
        }
        Ok(Function::Aggregate(Box::new(planned.0), planned.1))
    }

    fn frame(&self, over: Option<WindowType>) -> Result<[Bound; 2], ExprError> {
        let frame = match over {
            None => None,
            Some(WindowType::WindowSpec(of))
                if of.window_name.is_none() && of.partition_by.is_empty() && of.order_by.is_empty() =>
            {
                of.window_frame
            }
            Some(_) => {
                return Err(refused(
                    "OVER takes only a frame here",
                    "write PARTITION BY as the step's `key`, and ORDER BY as its `orderBy`",
                ));
            }
        };
        let Some(frame) = frame else { return Ok([Bound::Unbounded, Bound::Peers]) };
        let last = frame.end_bound.unwrap_or(WindowFrameBound::CurrentRow);
        if frame.units == WindowFrameUnits::Groups {
            return Err(refused(
                "GROUPS frames are not supported",
                "compute dense_rank() first, and use a RANGE frame over it",
            ));
        }
        if frame.start_bound == WindowFrameBound::Following(None) || last == WindowFrameBound::Preceding(None)
        {
            return Err(refused("the frame ends before it starts", "swap its bounds"));
        }
        let in_rows = frame.units == WindowFrameUnits::Rows;
        let is_total = frame.start_bound == WindowFrameBound::Preceding(None);
        let has_zone = matches!(&last, WindowFrameBound::Preceding(Some(of)) if zoned_distance(of).is_some());
        let mut bounds = [self.bound(frame.start_bound, in_rows)?, self.bound(last, in_rows)?];
        // A running total cannot give back the rows of a repeated hour.
        if let Bound::Value { trails, .. } = &mut bounds[1] {
            *trails &= !(is_total && has_zone);
        }
        Ok(bounds)
    }

    /// See [`Call::earliest`]. A local time moves back when the clocks do, by two hours at most.
    fn earliest(&self, over: Option<&WindowType>) -> Result<Option<Bound>, ExprError> {
        if let Some(WindowType::WindowSpec(window)) = over
            && let Some(frame) = &window.window_frame
            && let WindowFrameBound::Preceding(Some(distance)) = &frame.start_bound
            && zoned_distance(distance).is_some()
            && let [term] = self.terms
        {
            let form = format!("$1 {} INTERVAL '2 hours'", direction(term, true));
            let limit = self.typed(template(&form, &[&self.limit(term, distance, true)?])?)?;
            return Ok(Some(Bound::Value { limit, trails: true }));
        }
        Ok(None)
    }

    /// The value of the order's term at this distance.
    fn limit(
        &self,
        term: &ast::OrderByExpr,
        distance: &ast::Expr,
        precedes: bool,
    ) -> Result<ast::Expr, ExprError> {
        let op = direction(term, precedes);
        let interval = match zoned_distance(distance) {
            Some((interval, zone)) if let Some(time) = shifted(&term.expr, &op, interval, zone)? => {
                return Ok(time);
            }
            Some((interval, _)) => interval,
            None => distance,
        };
        let needs_time =
            Units::of(interval).has_hours && *self.typed(term.expr.clone())?.data_type() == DataType::Date32;
        let value = if needs_time { "to_local_time(CAST($1 AS TIMESTAMP))" } else { "$1" };
        template(&format!("{value} {op} $2"), &[&term.expr, interval])
    }

    fn bound(&self, bound: WindowFrameBound, in_rows: bool) -> Result<Bound, ExprError> {
        let (distance, precedes) = match bound {
            WindowFrameBound::CurrentRow => return Ok(if in_rows { Bound::Rows(0) } else { Bound::Peers }),
            WindowFrameBound::Preceding(None) | WindowFrameBound::Following(None) => {
                return Ok(Bound::Unbounded);
            }
            WindowFrameBound::Preceding(Some(distance)) => (distance, true),
            WindowFrameBound::Following(Some(distance)) => (distance, false),
        };
        if in_rows {
            return Ok(Bound::Rows(count(&distance, 0)? * if precedes { -1 } else { 1 }));
        }
        let length = zoned_distance(&distance).map_or(&*distance, |(interval, _)| interval);
        let text = length.to_string().to_lowercase();
        let ([term], false) =
            (self.terms, text.contains('-') || !self.typed(length.clone())?.columns().is_empty())
        else {
            return Err(refused(
                "a RANGE frame needs one term in its order, and a constant distance that is not negative",
                "use a ROWS frame",
            ));
        };
        let limit = self.typed(self.limit(term, &distance, precedes)?)?;
        // A month before 31 March at 1:00 is earlier than a month before 30 March at 2:00.
        let has_months = text
            .split(|c: char| !c.is_alphabetic())
            .any(|unit| ["mo", "y", "dec", "c"].iter().any(|start| unit.starts_with(start)));
        Ok(Bound::Value { limit, trails: precedes && !has_months })
    }
}
