//! Lowers GROUP BY, window functions and ORDER BY.

use std::collections::BTreeSet;

use conveyor_expr::Aggregates;
use conveyor_expr::dialect::Translator;
use conveyor_model::relational::HEAD;
use conveyor_model::step::NamedExpr;
use conveyor_sql::ast::{Expr, OrderByExpr};
use conveyor_sql::tree::{template, text};
use serde_json::{Map, Value, json};

use super::expression::unused_name;
use super::{BOUNDS, Lowering, PendingWindows, Rows, ungrouped};
use crate::relation::{Over, Rel, Values};
use crate::trees::{Ids, Result, id_of, ids, is_call_without_columns, refused};

/// The greatest `limit` of a `top`.
const MAX_TOP: u64 = 1_000_000;

fn terms(order: &[OrderByExpr]) -> impl Iterator<Item = &Expr> {
    order.iter().map(|term| &term.expr)
}

/// The settings of a step that groups by these columns. It applies the pending windows, so it must group by one of their bounds too.
fn grouping(rows: &mut Rows, columns: &[String], has_bound: bool) -> Result<Value> {
    let mut seen = BTreeSet::new();
    let mut key = columns.to_vec();
    // Only its end closes a group with its window.
    key.extend(
        (rows.window.is_some() && key.iter().any(|name| name == BOUNDS[0])).then(|| BOUNDS[1].to_owned()),
    );
    key.retain(|name| seen.insert(name.clone()));
    let Some(PendingWindows { window, time, bounds }) = rows.pending.take() else {
        return Ok(json!({"key": key}));
    };
    if !has_bound {
        return Err(ungrouped(window.at));
    }
    rows.names.extend(bounds);
    rows.window = Some(window.settings.clone()).filter(|settings| settings["gap"].is_null());
    Ok(json!({"key": key, "window": window.settings, "eventTime": time}))
}

impl Lowering<'_> {
    pub(super) fn aggregate(
        &mut self,
        input: &Rel,
        keys: &Values,
        calls: &Values,
        needed: &Ids,
    ) -> Result<Rows> {
        let calls = Vec::from_iter(calls.iter().filter(|(id, _)| needed.contains(id)));
        let all = || keys.iter().chain(calls.iter().copied()).map(|(_, tree)| tree);
        let mut rows = self.rel(input, &ids(all()))?;
        self.note_quotients(&rows, keys.iter().chain(calls.iter().copied()).map(|(id, tree)| (*id, tree)));
        let (bounds, others) = rows.split_bounds(keys);
        let (mut columns, trees): (Vec<_>, Vec<_>) = others.into_iter().unzip();
        let mut names = self.columns(&mut rows, &trees)?;
        // The calls see the rows before their windows are applied.
        let before = rows.clone();
        let mut settings = grouping(&mut rows, &names, !bounds.is_empty())?;
        let schema = self.schema(&rows);
        let mut taken = BTreeSet::from_iter(names.iter().cloned());
        let mut compute = Map::new();
        for (id, call) in &calls {
            let call = self.named(&before, &schema, call)?;
            let entry = NamedExpr { name: unused_name(&text(&call), &mut taken), expr: text(&call) };
            Aggregates::compile(std::slice::from_ref(&entry), &schema, &[])
                .map_err(|(_, error)| self.located(error, &call, &schema))?;
            compute.insert(entry.name.clone(), entry.expr.into());
            columns.push(*id);
            names.push(entry.name);
        }
        columns.extend(bounds.keys().copied());
        names.extend(bounds.into_values());
        settings["compute"] = if names.is_empty() { json!({"rows": "count(*)"}) } else { compute.into() };
        self.add(&mut rows, "aggregate", settings, all().find_map(|tree| self.text.place(tree)))?;
        rows.window.take_if(|_| !names.iter().any(|name| name == BOUNDS[0]));
        rows.names = columns.into_iter().zip(names).collect();
        Ok(rows)
    }

    /// Without constants. `top` always has nulls last, so for it a further term puts them first.
    fn order(&self, rows: &Rows, order: &[OrderByExpr], for_top: bool) -> Result<Vec<String>> {
        for term in terms(order).filter(|term| is_call_without_columns(term)) {
            self.typed(rows, term)?;
        }
        let mut all = Vec::new();
        for OrderByExpr { expr, options, .. } in order.iter().filter(|term| !ids([&term.expr]).is_empty()) {
            let (direction, nulls_first) =
                (if options.asc == Some(false) { " DESC" } else { "" }, options.nulls_first == Some(true));
            if nulls_first && for_top {
                all.push(self.typed(rows, &template("$1 IS NOT NULL", &[expr])?)?.0);
            }
            all.push(format!(
                "{}{direction}{}",
                self.typed(rows, expr)?.0,
                if nulls_first && !for_top { " NULLS FIRST" } else { "" }
            ));
        }
        Ok(all)
    }

    pub(super) fn over(&mut self, input: &Rel, over: &Over, needed: &Ids) -> Result<Rows> {
        let calls = Vec::from_iter(over.calls.iter().filter(|(id, _)| needed.contains(id)));
        if calls.is_empty() {
            return self.rel(input, needed);
        }
        let all = || calls.iter().map(|(_, call)| call).chain(&over.partition).chain(terms(&over.order));
        let (mut rows, at) =
            (self.rel(input, &(needed | &ids(all())))?, all().find_map(|tree| self.text.place(tree)));
        let (bounds, partition): (Vec<_>, Vec<_>) =
            over.partition.iter().cloned().partition(|tree| rows.pending_bound(tree).is_some());
        let key = self.columns(&mut rows, &partition)?;
        let mut taken = self.taken_names(&rows);
        if let Some((limit @ ..=MAX_TOP, ties)) =
            over.limit.filter(|_| !ids(terms(&over.order)).is_empty() && !self.is_by_arrival(&rows, over))
        {
            let order = self.order(&rows, &over.order, true)?;
            let mut settings = grouping(&mut rows, &key, !bounds.is_empty())?;
            let rank = unused_name("rank", &mut taken);
            settings["orderBy"] = order.into();
            settings["limit"] = limit.into();
            settings["ties"] = ties.into();
            settings["as"] = json!(rank);
            rows.names.insert(calls[0].0, rank);
            return self.add(&mut rows, "top", settings, at).map(|()| rows);
        }
        rows.check_settled()?;
        self.note_quotients(&rows, calls.iter().map(|(id, call)| (*id, call)));
        if let Some((limit, false)) = over.limit.filter(|_| over.order.is_empty() && key.is_empty()) {
            self.add(&mut rows, HEAD, limit.into(), at)?;
        }
        let (order, schema, mut compute) =
            (self.order(&rows, &over.order, false)?, self.schema(&rows), Map::new());
        for (id, call) in &calls {
            let mut call = self.named(&rows, &schema, call)?;
            Translator::new(self.steps.dialect(), &schema).frames(&mut call, &order)?;
            let expr = text(&call);
            let entry = NamedExpr { name: unused_name(expr.trim_end_matches(" OVER ()"), &mut taken), expr };
            conveyor_expr::over::Over::compile(&order, std::slice::from_ref(&entry), &schema)
                .map_err(|error| self.located(error, &call, &schema))?;
            rows.names.insert(*id, entry.name.clone());
            compute.insert(entry.name, entry.expr.into());
        }
        let is_first_by_arrival = over.limit == Some((1, false)) && self.is_by_arrival(&rows, over);
        let settings = json!({"key": BTreeSet::from_iter(key), "orderBy": order, "compute": compute});
        self.add(&mut rows, "over", settings, at)?;
        if is_first_by_arrival {
            self.steps.set_first_only(rows.step);
        }
        Ok(rows)
    }

    /// Whether a rank counts the rows of a stream in the order of their event time, so that none is ever retracted.
    fn is_by_arrival(&self, rows: &Rows, over: &Over) -> bool {
        let first = over
            .order
            .first()
            .filter(|term| term.options.asc != Some(false))
            .and_then(|term| rows.names.get(&id_of(&term.expr)?));
        self.steps.is_stream()
            && rows.pending.is_none()
            && self.steps.event_times(rows.step).iter().any(|time| Some(&time.column) == first)
    }

    pub(super) fn sort(
        &mut self,
        input: &Rel,
        order: &[OrderByExpr],
        is_limited: bool,
        needed: &Ids,
    ) -> Result<Rows> {
        let (mut rows, at) = (
            self.settled(input, &(needed | &ids(terms(order))))?,
            terms(order).find_map(|term| self.text.place(term)),
        );
        let (order, is_endless) =
            (self.order(&rows, order, false)?, self.steps.is_stream() || self.steps.has_changes(rows.step));
        // The table that gets a result has no order.
        if is_endless && !is_limited && !self.steps.has_changes(rows.step) {
            return Err(refused(
                "ORDER BY without LIMIT, in a stream,",
                at,
                "remove it, and order the rows when you read the target",
            ));
        }
        if !is_endless && !order.is_empty() && !input.is_single() {
            self.add(&mut rows, "sort", order.into(), at)?;
        }
        Ok(rows)
    }
}
