//! Writes DuckDB's implicit casts into comparisons, `CASE` and defaults.

use arrow_schema::DataType;
use conveyor_sql::ast::{BinaryOperator as Operator, Expr};
use conveyor_sql::tree::{arguments, bare, enclosed, name_of, operands, string, template, wrap};

use super::casts::equality_type;
use super::standard::mixed_operands;
use super::zone::TimeType;
use super::{Result, Translator};

impl Translator<'_> {
    /// Casts the text among the operands of a node.
    pub(super) fn cast_implicitly(&self, node: &mut Expr) -> Result<()> {
        match node {
            Expr::BinaryOp { left, op: Operator::Eq | Operator::NotEq, right }
            | Expr::IsDistinctFrom(left, right)
            | Expr::IsNotDistinctFrom(left, right) => self.make_equatable(vec![left, right]),
            Expr::InList { expr, list, .. } => {
                self.make_equatable([&mut **expr].into_iter().chain(list).collect())
            }
            Expr::Function(call) if name_of(call) == "nullif" => self.make_equatable(operands(node)),
            Expr::Function(call) if ["lag", "lead"].contains(&name_of(call).as_str()) => {
                self.cast_default(operands(node))
            }
            Expr::Case { .. } | Expr::Function(_) | Expr::Array(_) => {
                self.unquote_numbers(mixed_operands(node))
            }
            _ => Ok(()),
        }
    }

    /// The types of two times, if they differ.
    fn mixed_times(&self, both: [&Expr; 2]) -> Option<[TimeType; 2]> {
        let [first, second] = both.map(|one| TimeType::stored_as(&self.type_of(one).ok()?));
        Some([first?, second?]).filter(|[first, second]| first != second)
    }

    /// Gives the default of `lag` or `lead` the type of its time.
    fn cast_default(&self, mut all: Vec<&mut Expr>) -> Result<()> {
        let [value, _, default] = &mut all[..] else { return Ok(()) };
        let Some([to, _]) = self.mixed_times([value, default]) else { return Ok(()) };
        wrap(default, &format!("CAST($1 AS {})", to.name()))?;
        self.adapt(default).map(drop)
    }

    /// Rewrites a `nullif` of different times, so that only its comparison uses their common type. Returns whether it has.
    pub(super) fn keep_type_of_time(&self, node: &mut Expr) -> Result<bool> {
        let Expr::Function(call) = &*node else { return Ok(false) };
        let Some(&[value, other]) = arguments(call).filter(|_| name_of(call) == "nullif").as_deref() else {
            return Ok(false);
        };
        if self.mixed_times([value, other]).is_none_or(|[own, _]| own == TimeType::Instant) {
            return Ok(false);
        }
        let mut is_equal =
            Expr::BinaryOp { left: enclosed(value).into(), op: Operator::Eq, right: enclosed(other).into() };
        self.adapt(&mut is_equal)?;
        *node = template("CASE WHEN $1 IS NOT TRUE THEN $2 END", &[&is_equal, value])?;
        Ok(true)
    }

    /// Times are left to DataFusion, and so is a quoted number.
    fn make_equatable(&self, all: Vec<&mut Expr>) -> Result<()> {
        let Some([Ok(first), Ok(second)]) =
            all.first_chunk::<2>().map(|pair| pair.each_ref().map(|one| self.type_of(one)))
        else {
            return Ok(());
        };
        let Some(to) = equality_type(&first, &second).filter(|to| !to.is_temporal()) else { return Ok(()) };
        let name = match to {
            DataType::Boolean => "BOOLEAN",
            DataType::Float64 => "DOUBLE",
            _ => "DECIMAL(38, 12)",
        };
        for one in all {
            let is_text = match bare(one) {
                Expr::Value(_) => to == DataType::Boolean && string(one).is_some(),
                _ => self.type_of(one)?.is_string(),
            };
            if is_text {
                *one = template(&format!("CAST($1 AS {name})"), &[one])?;
            }
        }
        Ok(())
    }

    /// Makes numbers of quoted ones, if all other operands are numbers. As text, 9 would exceed 12.
    fn unquote_numbers(&self, all: Vec<&mut Expr>) -> Result<()> {
        let (quoted, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|one| string(one).is_some());
        let is_number = |text: &str| text.parse::<f64>().is_ok() && !text.contains(char::is_alphabetic);
        if quoted.is_empty() || !quoted.iter().filter_map(|one| string(one)).all(is_number) {
            return Ok(());
        }
        let typed = others.iter().filter(|one| !one.to_string().eq_ignore_ascii_case("null"));
        let types = Vec::from_iter(typed.map(|one| self.type_of(one)));
        if !types.is_empty() && types.iter().all(|of| of.as_ref().is_ok_and(DataType::is_numeric)) {
            for one in quoted {
                *one = template(string(one).unwrap_or_default(), &[])?;
            }
        }
        Ok(())
    }
}
