//! Lowers the comparison of an `ASOF` join.
//!
//! The step finds the newest right row at or before a time. A job maps any other comparison to that one: it turns each side into an
//! integer of the same order, negates both to look forwards, and subtracts 1 from the left one to leave out equal values.

use arrow::datatypes::DataType;
use conveyor_expr::dialect::Zone;
use conveyor_expr::dialect::common_type;
use conveyor_sql::ast::{BinaryOperator as Operator, Expr};
use conveyor_sql::tree::{bare, template};
use serde_json::{Value, json};

use super::join_times::inequalities;
use super::{Lowering, Rows};
use crate::relation::{Join, Kind};
use crate::trees::{Result, ids, refused};

struct Comparison<'t> {
    /// That of the left input first.
    sides: [&'t Expr; 2],
    is_forward: bool,
    is_strict: bool,
}

fn comparison<'t>(join: &Join, conditions: &'t [Expr]) -> Option<Comparison<'t>> {
    let [only] = conditions else { return None };
    let is_strict = match bare(only) {
        Expr::BinaryOp { op: Operator::Lt | Operator::Gt, .. } => true,
        Expr::BinaryOp { op: Operator::LtEq | Operator::GtEq, .. } => false,
        _ => return None,
    };
    let [less, greater] = inequalities(only).pop()?;
    [([greater, less], false), ([less, greater], true)]
        .into_iter()
        .find(|([left, right], _)| {
            ids([*left]).is_subset(&join.left.columns()) && ids([*right]).is_subset(&join.right.columns())
        })
        .map(|(sides, is_forward)| Comparison { sides, is_forward, is_strict })
}

impl Lowering<'_> {
    /// The settings of the step. `conditions` are those that are not its key.
    pub(super) fn as_of(
        &mut self,
        join: &Join,
        [left, right]: [&mut Rows; 2],
        conditions: &[Expr],
    ) -> Result<Value> {
        let help = "write equalities, and one comparison such as left.time >= right.time";
        let found = comparison(join, conditions)
            .ok_or_else(|| refused("this condition of an ASOF join", join.at, help))?;
        let [newer, older] = self.as_times(join, [left, right], &found)?;
        let mut column = |rows: &mut Rows, time: &Expr, keeps_nulls: bool| {
            if !keeps_nulls {
                self.filter(rows, &[template("$1 IS NOT NULL", &[time])?])?;
            }
            Result::Ok(self.columns(rows, std::slice::from_ref(time))?.remove(0))
        };
        let (ours, theirs) = (column(left, &newer, join.kind == Kind::Left)?, column(right, &older, false)?);
        Ok(json!({"asOf": true, "eventTime": {ours: theirs}}))
    }

    /// The times that the step compares.
    fn as_times(&self, join: &Join, inputs: [&Rows; 2], found: &Comparison<'_>) -> Result<[Expr; 2]> {
        let types = [self.typed(inputs[0], found.sides[0])?.1, self.typed(inputs[1], found.sides[1])?.1];
        let is_time = |of: &DataType| matches!(of, DataType::Date32 | DataType::Timestamp(..));
        let is_native = !found.is_forward && !found.is_strict && types.iter().all(is_time);
        if is_native && (self.steps.is_stream() || self.steps.dialect().zone == Zone::Utc) {
            return Ok(found.sides.map(Expr::clone));
        }
        if self.steps.is_stream() {
            let help =
                "a stream finds the newest row at or before an event time: write left.time >= right.time";
            return Err(refused("this comparison of an ASOF join, in a stream,", join.at, help));
        }
        let common = common_type(&types[0], &types[1]).ok().filter(|of| of.is_numeric() || of.is_temporal());
        let common = common.ok_or_else(|| {
            refused("an ASOF join on values of these types", join.at, "compare two numbers or two times")
        })?;
        let sign = if found.is_forward { "-" } else { "" };
        let [left, right] = [0, 1].map(|side| {
            let value = found.sides[side];
            let value = if types[side] == common {
                value.clone()
            } else {
                self.steps.dialect().converted(value, &types[side], &common)?
            };
            let less = if found.is_strict && side == 0 { " - 1" } else { "" };
            if is_native {
                Ok(value)
            } else {
                template(&format!("to_timestamp_micros({sign}order_key($1){less})"), &[&value])
            }
        });
        Ok([left?, right?])
    }
}
