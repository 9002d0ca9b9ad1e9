//! Binds UNION, INTERSECT, EXCEPT and VALUES.

use conveyor_expr::ExprError;
use conveyor_sql::ast::{self, Expr, SetExpr, SetOperator, SetQuantifier as Quantifier, Value};
use conveyor_sql::tree::template;
use conveyor_sql::{codes, parse};

use super::Binder;
use super::scope::Scope;
use crate::relation::{Named, Op, Rel};
use crate::trees::{Offset, Result, column, refused, truth};

fn uneven(counts: [usize; 2], at: Offset) -> ExprError {
    let why = format!("this has {} columns, and the rows before it have {}", counts[1], counts[0]);
    ExprError::new(codes::TYPE_MISMATCH, why).at(at).help("add NULL for the missing ones")
}

impl Binder<'_> {
    pub(super) fn set(&mut self, body: &SetExpr, outer: &Scope<'_>) -> Result<Named> {
        self.count_part()?;
        match body {
            SetExpr::Select(select) => {
                self.select(select, None, outer).map(|all| self.project(all.rel, all.items))
            }
            SetExpr::Query(query) => self.query(query, outer),
            SetExpr::Values(values) => self.values(values, outer),
            SetExpr::SetOperation { left, op, set_quantifier, right } => {
                let both = [self.set(left, outer)?, self.set(right, outer)?];
                self.combine(both, *op, *set_quantifier, self.start_of(right))
            }
            _ => Err(refused("a statement inside a query", None, "write a SELECT")),
        }
    }

    /// The place of its first SELECT.
    pub(super) fn start_of(&self, body: &SetExpr) -> Offset {
        match body {
            SetExpr::Select(select) => parse::offset(self.text.0, &select.select_token.0),
            SetExpr::Query(query) => self.start_of(&query.body),
            SetExpr::SetOperation { left, .. } => self.start_of(left),
            _ => None,
        }
    }

    /// All but UNION ALL group the rows of both inputs, so that nulls are equal, and count those of each.
    ///
    /// ```text
    /// before: SELECT k FROM a EXCEPT ALL SELECT k FROM b
    /// after:  Unnest(range(n), Filter(n > 0, Aggregate(by k, n = rows of a - rows of b, Union(a, b))))
    /// ```
    fn combine(
        &mut self,
        both: [Named; 2],
        op: SetOperator,
        quantifier: Quantifier,
        at: Offset,
    ) -> Result<Named> {
        let by_name =
            matches!(quantifier, Quantifier::ByName | Quantifier::AllByName | Quantifier::DistinctByName);
        let find = |side: &Named, name: &str| {
            side.columns.iter().position(|(own, _)| own.eq_ignore_ascii_case(name))
        };
        let more = both[1].columns.iter().filter(|(name, _)| by_name && find(&both[0], name).is_none());
        let columns = Vec::from_iter(
            both[0].columns.iter().chain(more).map(|(name, _)| (name.clone(), self.fresh(name))),
        );
        if !by_name && both[1].columns.len() != columns.len() {
            return Err(uneven([columns.len(), both[1].columns.len()], at));
        }
        for (at, (_, id)) in columns.iter().enumerate().filter(|_| !by_name) {
            self.definitions.insert(*id, column(both[0].columns[at].1));
            let [left, right] = both.each_ref().map(|side| self.types.get(&side.columns[at].1).cloned());
            if let Some(common) = left.filter(|left| Some(left) == right.as_ref()) {
                self.types.insert(*id, common);
                self.uncast.insert(*id);
            }
        }
        let inputs = both.into_iter().zip([true, false]).map(|(side, is_left)| {
            let places = columns
                .iter()
                .enumerate()
                .map(|(at, (name, _))| if by_name { find(&side, name) } else { Some(at) });
            let values =
                places.map(|at| at.map_or(Expr::value(Value::Null), |at| column(side.columns[at].1)));
            let values = Vec::from_iter(values.chain([truth(is_left)]).map(|value| (self.fresh(""), value)));
            let ids = values.iter().map(|(id, _)| *id).collect();
            (side.rel.then(Op::Project(values)), ids)
        });
        let (inputs, [is_left, copies, copy]) = (inputs.collect(), [""; 3].map(|name| self.fresh(name)));
        let mut rel = Rel::Union(inputs, columns.iter().map(|(_, id)| *id).chain([is_left]).collect(), at);
        let keeps_all = matches!(quantifier, Quantifier::All | Quantifier::AllByName);
        let count = match (op, keeps_all) {
            (SetOperator::Union, true) => return Ok(Named { rel, columns }),
            (SetOperator::Union, false) => "count(*)",
            (SetOperator::Intersect, _) => {
                "least(count(*) FILTER (WHERE $1), count(*) FILTER (WHERE NOT $1))"
            }
            (_, true) => "count(*) FILTER (WHERE $1) - count(*) FILTER (WHERE NOT $1)",
            (_, false) => "1 - count(*) FILTER (WHERE NOT $1)",
        };
        let keys = columns.iter().map(|(_, id)| (*id, column(*id))).collect();
        rel.push(Op::Aggregate { keys, calls: vec![(copies, template(count, &[&column(is_left)])?)] });
        if op != SetOperator::Union {
            rel.push(Op::Filter(vec![template("$1 > 0", &[&column(copies)])?]));
        }
        if keeps_all {
            rel.push(Op::Unnest(copy, Box::new(template("range($1)", &[&column(copies)])?)));
        }
        Ok(Named { rel, columns })
    }

    /// Each column is a list that is indexed by the number of the row.
    fn values(&mut self, values: &ast::Values, outer: &Scope<'_>) -> Result<Named> {
        let (width, row, mut items) = (values.rows[0].len(), self.fresh(""), Vec::new());
        if let Some(other) = values.rows.iter().find(|other| other.len() != width) {
            return Err(uneven([width, other.len()], other.first().and_then(|first| self.text.place(first))));
        }
        for at in 0..width {
            let list = Expr::Array(ast::Array {
                elem: values.rows.iter().map(|row| row[at].clone()).collect(),
                named: false,
            });
            items.push((
                format!("col{at}"),
                template("array_element($1, $2)", &[&self.expression(&list, outer)?, &column(row)])?,
            ));
        }
        let numbers = template(&format!("range(1, {})", values.rows.len() + 1), &[])?;
        let rel = self.one_row()?.then(Op::Unnest(row, Box::new(numbers)));
        Ok(self.project(rel, items))
    }
}
