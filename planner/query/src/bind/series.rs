//! Binds `range` and `generate_series` as tables.

use conveyor_sql::ast::Expr;
use conveyor_sql::tree::{call_of, integer, template};

use super::Binder;
use super::scope::Scope;
use crate::relation::{Named, Op};
use crate::trees::{Result, column};

/// A series is the elements of a list, whose size is limited. A longer one is made from several lists.
const MOST_ELEMENTS: i64 = 1 << 18;

/// The start, the end that is left out, and the step of a long series of constant integers.
fn long_series(name: &str, bounds: &[&Expr]) -> Option<[i64; 3]> {
    let [start, end, step] = match bounds.iter().map(|bound| integer(bound)).collect::<Option<Vec<_>>>()?[..]
    {
        [end] => [0, end, 1],
        [start, end] => [start, end, 1],
        [start, end, step] => [start, end, step],
        _ => return None,
    };
    let end = if name == "range" { end } else { end.checked_add(step.signum())? };
    (end.checked_sub(start)?.checked_div(step)? > 2 * MOST_ELEMENTS).then_some([start, end, step])
}

impl Binder<'_> {
    pub(super) fn series(&mut self, name: &str, bounds: &[&Expr], outer: &Scope<'_>) -> Result<Named> {
        let mut rel = self.one_row()?;
        let mut list = match long_series(name, bounds) {
            Some([start, end, step]) => {
                let (first, length) = (self.fresh(""), step * MOST_ELEMENTS);
                rel.push(Op::Unnest(
                    first,
                    Box::new(template(&format!("range({start}, {end}, {length})"), &[])?),
                ));
                let nearer = if step > 0 { "least" } else { "greatest" };
                template(&format!("range($1, {nearer}($1 + {length}, {end}), {step})"), &[&column(first)])?
            }
            None => self.expression(&call_of(name, bounds)?, outer)?,
        };
        let id = self.fresh(name);
        self.attach(&mut rel, &mut list)?;
        Ok(Named { rel: rel.then(Op::Unnest(id, Box::new(list))), columns: vec![(name.to_owned(), id)] })
    }
}
