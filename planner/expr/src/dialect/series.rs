//! `range` and `generate_series` of dates and times.

use arrow_schema::DataType;
use conveyor_sql::ast::Expr;
use conveyor_sql::tree::{arguments, name_of, template};

use super::{Result, Translator};
use crate::interval::Units;

impl Translator<'_> {
    /// Returns whether it has rewritten the node.
    pub(super) fn series_of_times(&self, node: &mut Expr) -> Result<bool> {
        let Expr::Function(call) = &*node else { return Ok(false) };
        let (name, all) = (name_of(call), arguments(call).unwrap_or_default());
        let ("range" | "generate_series", [start, end, step]) = (name.as_str(), &all[..]) else {
            return Ok(false);
        };
        let types = [self.type_of(start)?, self.type_of(end)?];
        let is_instant = |of: &DataType| matches!(of, DataType::Timestamp(_, Some(_)));
        let form = if types == [DataType::Date32, DataType::Date32] && !Units::of(step).has_hours {
            if name == "generate_series" {
                return Ok(false);
            }
            // DataFusion's `range` ends a whole step before its bound.
            "array_remove(generate_series($1, $2, $3), $2)".to_owned()
        } else if types.iter().any(is_instant) {
            let zone = &self.dialect.zone;
            let bound = |at: usize| match (format!("${}", at + 1), is_instant(&types[at])) {
                (instant, true) => instant,
                (local, false) => zone.instant(&local),
            };
            match [0, 1].map(|at| zone.local(&bound(at)).filter(|_| !Units::of(step).has_hours)) {
                // Days are those of the zone.
                [Some(start), Some(end)] => {
                    format!(
                        "array_transform({name}({start}, {end}, $3), lambda __time: {})",
                        zone.instant("__time")
                    )
                }
                _ if types.iter().all(is_instant) => return Ok(false),
                _ => format!("{name}({}, {}, $3)", bound(0), bound(1)),
            }
        } else if types.contains(&DataType::Date32) {
            format!("{name}(CAST($1 AS TIMESTAMP), CAST($2 AS TIMESTAMP), $3)")
        } else {
            return Ok(false);
        };
        template(&form, &all).map(|series| *node = series).map(|()| true)
    }
}
