//! Adds the steps of a relation. Only what is needed is computed, and a projection of columns costs no step.

mod as_of;
mod describe;
mod expression;
mod groups;
mod join;
mod join_times;
mod keyless;

use std::collections::{BTreeMap, BTreeSet};

use arrow::datatypes::SchemaRef;
use conveyor_expr::ExprError;
use conveyor_expr::dialect::cast;
use conveyor_model::advice::identifier;
use conveyor_model::relational::HEAD;
use conveyor_model::windows::{WINDOW_END, WINDOW_START};
use conveyor_sql::ast::{BinaryOperator, Expr};
use conveyor_sql::codes;
use serde_json::{Value, json};

use self::expression::unused_name;
use crate::relation::{Form, Named, Op, Rel, Values, Window};
use crate::steps::{REPORTED, Step, Steps, Table};
use crate::trees::{Id, Ids, Offset, Result, Text, chain, column, id_of, ids, refused};

/// The output of a step, which may have more columns than the relation.
#[derive(Clone, Default)]
struct Rows {
    step: usize,
    names: BTreeMap<Id, String>,
    /// The columns of the literal NULL, which take any type in a union.
    nulls: BTreeSet<String>,
    pending: Option<PendingWindows>,
    /// The fixed windows that `window_start` and `window_end` come from.
    window: Option<Value>,
    /// The columns that were the event time of a join's right input. The watermark follows the left one.
    right_times: BTreeSet<String>,
}

/// Windows that no step has applied yet.
#[derive(Clone)]
struct PendingWindows {
    window: Window,
    /// The name of the column with their time.
    time: Option<String>,
    bounds: Bounds,
}

/// Columns that are bounds of pending windows, each with the name that it will have once a step applies them.
type Bounds = BTreeMap<Id, String>;

const BOUNDS: [&str; 2] = [WINDOW_START, WINDOW_END];

struct Lowering<'a> {
    text: Text<'a>,
    form: Form,
    steps: &'a mut dyn Steps,
    shared: Vec<Rel>,
    done: BTreeMap<usize, Rows>,
    scope: Option<String>,
    /// The floats that are quotients or means of decimals.
    quotients: Ids,
}

pub(crate) fn lower(
    sql: &str,
    mut result: Named,
    form: Form,
    mut shared: Vec<Rel>,
    steps: &mut dyn Steps,
) -> Result<usize> {
    remove_sorts(&mut result.rel, form != Form::Summary);
    shared.iter_mut().for_each(|rel| remove_sorts(rel, false));
    let (done, scope, quotients) = Default::default();
    let mut lowering = Lowering { text: Text(sql), form, steps, shared, done, scope, quotients };
    let mut rows = lowering.settled(&result.rel, &result.columns.iter().map(|(_, id)| *id).collect())?;
    match form {
        Form::Rows => {}
        Form::Text => lowering.print_times(&mut rows)?,
        Form::Description => return lowering.describe(rows, &result.columns),
        Form::Summary => {
            result = lowering.summary(&rows, &result.columns)?;
            rows = lowering.settled(&result.rel, &result.columns.iter().map(|(_, id)| *id).collect())?;
        }
    }
    let columns = Vec::from_iter(result.columns.iter().map(|(name, id)| json!({name: rows.names[id]})));
    lowering.add(&mut rows, "select", columns.into(), None).map(|()| rows.step)
}

/// Only the order of the result matters.
fn remove_sorts(rel: &mut Rel, is_result: bool) {
    if let (Rel::Unary(input, Op::Sort(..)), false) = (&mut *rel, is_result) {
        *rel = std::mem::take(input);
        return remove_sorts(rel, false);
    }
    let keeps_order =
        is_result && matches!(rel, Rel::Unary(_, Op::Project(_) | Op::Filter(_) | Op::Named(_)));
    rel.inputs().into_iter().for_each(|input| remove_sorts(input, keeps_order));
}

fn ungrouped(at: Offset) -> ExprError {
    let help = "write window_start or window_end in GROUP BY, or in PARTITION BY of a rank with a limit; test them in HAVING";
    refused("using windows before they are grouped", at, help)
}

impl Rows {
    fn check_settled(&self) -> Result<()> {
        self.pending.as_ref().map_or(Ok(()), |pending| Err(ungrouped(pending.window.at)))
    }

    /// The future name of a tree that is a bound of the pending windows.
    fn pending_bound(&self, tree: &Expr) -> Option<&String> {
        self.pending.as_ref()?.bounds.get(&id_of(tree)?)
    }

    /// Separates the bounds of the pending windows from the values that can be computed now.
    fn split_bounds(&self, values: &Values) -> (Bounds, Values) {
        let mut bounds = Bounds::new();
        let mut others = Values::new();
        for (id, tree) in values {
            if let Some(name) = self.pending_bound(tree) {
                bounds.insert(*id, name.clone());
            } else {
                others.push((*id, tree.clone()));
            }
        }
        (bounds, others)
    }
}

impl Lowering<'_> {
    fn schema(&self, rows: &Rows) -> SchemaRef {
        self.steps.schema(rows.step)
    }

    fn taken_names(&self, rows: &Rows) -> BTreeSet<String> {
        self.schema(rows).fields().iter().map(|field| field.name().clone()).collect()
    }

    fn add(&mut self, rows: &mut Rows, keyword: &'static str, settings: Value, at: Offset) -> Result<()> {
        self.add_over(vec![rows.step], None, keyword, settings, at).map(|step| rows.step = step)
    }

    fn add_over(
        &mut self,
        inputs: Vec<usize>,
        right: Option<usize>,
        keyword: &'static str,
        settings: Value,
        offset: Offset,
    ) -> Result<usize> {
        self.steps
            .add(Step { scope: self.scope.clone(), keyword, settings, inputs, right, offset })
            .ok_or_else(|| ExprError::new(codes::UNSUPPORTED, REPORTED))
    }

    /// As [`Self::rel`], without windows that are still to be applied.
    fn settled(&mut self, rel: &Rel, needed: &Ids) -> Result<Rows> {
        self.rel(rel, needed).and_then(|rows| rows.check_settled().map(|()| rows))
    }

    /// Rows with those of the `needed` columns that the relation has.
    fn rel(&mut self, rel: &Rel, needed: &Ids) -> Result<Rows> {
        match rel {
            Rel::Scan(Table::Rows(step), columns, _) => {
                let mut rows =
                    Rows { step: *step, names: columns.iter().cloned().collect(), ..Rows::default() };
                if self.form == Form::Description {
                    self.add(&mut rows, HEAD, 0.into(), None)?;
                }
                Ok(rows)
            }
            Rel::Scan(Table::Lookup(..), _, at) => Err(join::misplaced_lookup(*at)),
            Rel::Shared(at, columns, _) => {
                if !self.done.contains_key(at) {
                    let rel = std::mem::take(&mut self.shared[*at]);
                    let rows = self.rel(&rel, columns)?;
                    self.done.insert(*at, rows);
                }
                Ok(self.done[at].clone())
            }
            Rel::Unary(input, op) => self.unary(input, op, needed),
            Rel::Join(join) => self.join(join, needed),
            Rel::Union(inputs, columns, at) => self.union(inputs, columns, needed, *at),
        }
    }

    fn unary(&mut self, input: &Rel, op: &Op, needed: &Ids) -> Result<Rows> {
        let mut rows;
        match op {
            Op::Aggregate { keys, calls } => return self.aggregate(input, keys, calls, needed),
            Op::Over(over) => return self.over(input, over, needed),
            Op::Sort(order, is_limited) => return self.sort(input, order, *is_limited, needed),
            Op::Named(name) => {
                let outer = self.scope.replace(name.clone());
                (rows, self.scope) = (self.rel(input, needed)?, outer);
            }
            Op::Filter(conditions) => {
                rows = self.rel(input, &(needed | &ids(conditions)))?;
                self.filter(&mut rows, conditions)?;
            }
            Op::Project(values) => {
                let values = Values::from_iter(values.iter().filter(|(id, _)| needed.contains(id)).cloned());
                rows = self.rel(input, &ids(values.iter().map(|(_, tree)| tree)))?;
                let (bounds, values) = rows.split_bounds(&values);
                let (columns, trees): (Vec<_>, Vec<_>) = values.into_iter().unzip();
                self.note_quotients(&rows, columns.iter().copied().zip(&trees));
                rows.names = columns.into_iter().zip(self.columns(&mut rows, &trees)?).collect();
                if let Some(pending) = &mut rows.pending {
                    pending.bounds = bounds;
                }
            }
            Op::Unnest(id, list) => {
                rows = self.rel(input, &(needed | &ids([&**list])))?;
                let (name, times) =
                    (unused_name("unnest", &mut self.taken_names(&rows)), self.steps.event_times(rows.step));
                let kept = rows.names.iter().filter(|(id, _)| needed.contains(id)).map(|(_, name)| name);
                let kept = kept
                    .chain(times.iter().map(|time| &time.column))
                    .chain(rows.pending.iter().flat_map(|pending| &pending.time));
                let kept = BTreeSet::from_iter(kept.map(|name| identifier(name) + ", "));
                let query = format!(
                    "SELECT {}UNNEST({}) AS {} FROM input",
                    String::from_iter(kept),
                    self.typed(&rows, list)?.0,
                    identifier(&name)
                );
                self.add(&mut rows, "sql", query.into(), self.text.place(list))?;
                rows.names.insert(*id, name);
            }
            Op::Window(window) => {
                // Any column may be the event time.
                rows = self.settled(
                    input,
                    &(needed | &window.time.map_or_else(|| input.columns(), |time| [time].into())),
                )?;
                rows.pending = Some(PendingWindows {
                    window: window.clone(),
                    time: self.window_time(&rows, window)?,
                    bounds: window.bounds.into_iter().zip(BOUNDS.map(str::to_owned)).collect(),
                });
            }
            Op::CheckScalar(count, at) => {
                rows = self.rel(input, &(needed | &[*count].into()))?;
                let rules = json!({"a subquery that is used as a value has at most one row": format!("{} <= 1", self.typed(&rows, &column(*count))?.0)});
                self.add(&mut rows, "validate", json!({"rules": rules, "onFail": "fail"}), *at)?;
            }
        }
        Ok(rows)
    }

    /// The column with the time of windows; `None` for the event time.
    fn window_time(&self, rows: &Rows, window: &Window) -> Result<Option<String>> {
        let is_visible = |name: &&String| rows.names.values().any(|other| other == *name);
        let has_event_time = self.steps.event_times(rows.step).iter().any(|time| is_visible(&&time.column));
        let time = match window.time {
            Some(time) => Some(&rows.names[&time]),
            None => rows.right_times.iter().find(is_visible).filter(|_| !has_event_time),
        };
        if self.steps.is_stream() && time.is_some_and(|time| rows.right_times.contains(time)) {
            return Err(refused(
                "a window over the time of a join's right table, in a stream,",
                window.at,
                "the watermark follows the left table: select its time, or swap the tables of the join",
            ));
        }
        Ok(time.cloned())
    }

    fn filter(&mut self, rows: &mut Rows, conditions: &[Expr]) -> Result<()> {
        // A step takes a limited number of operators.
        for some in conditions.chunks(16) {
            let all = chain(some, &BinaryOperator::And);
            self.add(rows, "filter", self.typed(rows, &all)?.0.into(), self.text.place(&all))?;
        }
        Ok(())
    }

    fn union(&mut self, inputs: &[(Rel, Vec<Id>)], columns: &[Id], needed: &Ids, at: Offset) -> Result<Rows> {
        let mut places = Vec::from_iter((0..columns.len()).filter(|at| needed.contains(&columns[*at])));
        // The last column is a constant.
        places.extend(places.is_empty().then_some(columns.len() - 1));
        let mut parts = Vec::new();
        for (rel, columns) in inputs {
            let rows = self.settled(rel, &places.iter().map(|at| columns[*at]).collect())?;
            let values = places.iter().map(|at| {
                let name = &rows.names[&columns[*at]];
                Ok((
                    name.clone(),
                    column(columns[*at]),
                    (!rows.nulls.contains(name)).then_some(self.typed(&rows, &column(columns[*at]))?.1),
                ))
            });
            parts.push((values.collect::<Result<Vec<_>>>()?, rows));
        }
        let (mut all, mut taken, mut names) = (Rows::default(), BTreeSet::new(), Vec::new());
        for (number, place) in places.iter().enumerate() {
            let mut types = parts.iter().filter_map(|(values, _)| values[number].2.clone());
            let mismatch = |why| {
                ExprError::new(codes::TYPE_MISMATCH, format!("column {} of the union is {why}", place + 1))
                    .at(at)
                    .help("CAST one of them")
            };
            let common = types
                .next()
                .map(|first| types.try_fold(first, |a, b| self.steps.dialect().united_type(&a, &b)))
                .transpose()
                .map_err(mismatch)?;
            let name = unused_name(&parts[0].0[number].0, &mut taken);
            for (_, value, of) in parts.iter_mut().map(|(values, _)| &mut values[number]) {
                if let Some(common) = common.as_ref().filter(|common| of.as_ref() != Some(common)) {
                    *value = of.as_ref().map_or_else(
                        || cast(None, common),
                        |of| self.steps.dialect().converted(value, of, common),
                    )?;
                }
            }
            all.nulls.extend(common.is_none().then(|| name.clone()));
            all.names.insert(columns[*place], name.clone());
            if inputs.iter().all(|(_, own)| self.quotients.contains(&own[*place])) {
                self.quotients.insert(columns[*place]);
            }
            names.push(name);
        }
        let mut steps = Vec::new();
        for (values, mut rows) in parts {
            let own =
                self.columns(&mut rows, &Vec::from_iter(values.into_iter().map(|(_, value, _)| value)))?;
            self.add(
                &mut rows,
                "select",
                names.iter().zip(own).map(|(new, old)| json!({new: old})).collect(),
                at,
            )?;
            steps.push(rows.step);
        }
        Ok(Rows { step: self.add_over(steps, None, "select", names.into(), at)?, ..all })
    }
}
