//! DuckDB's implicit casts between text and other types, for comparisons, `CASE`, keys and unions.

use arrow_schema::DataType;
use conveyor_sql::ast::{BinaryOperator as Operator, Expr};
use conveyor_sql::tree::{bare, name_of, operands, string, template};

use super::standard::mixed_operands;
use super::{Result, Translator};

/// The type in which text is tested for equality with a value of another type, or the reverse. `None` for other pairs.
pub fn equality_type<'t>(a: &'t DataType, b: &'t DataType) -> Option<&'t DataType> {
    let other = [(a, b), (b, a)].into_iter().find(|(text, _)| text.is_string())?.1;
    (other.is_numeric() || matches!(other, DataType::Boolean | DataType::Date32 | DataType::Timestamp(..)))
        .then_some(other)
}

/// The type in which a union holds text and another plain value, or a flag and an integer. `None` for other pairs.
pub fn union_type<'t>(a: &'t DataType, b: &'t DataType) -> Option<&'t DataType> {
    let holds = |wide: &DataType, other: &DataType| {
        wide.is_string() && equality_type(wide, other).is_some()
            || wide.is_integer() && *other == DataType::Boolean
    };
    [(a, b), (b, a)].into_iter().find(|(wide, other)| holds(wide, other)).map(|(wide, _)| wide)
}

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
            Expr::Case { .. } | Expr::Function(_) | Expr::Array(_) => {
                self.unquote_numbers(mixed_operands(node))
            }
            _ => Ok(()),
        }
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
            _ if to.is_floating() => "DOUBLE",
            _ => "DECIMAL(38, 12)",
        };
        for one in all {
            let is_text = match bare(one) {
                Expr::Value(_) => *to == DataType::Boolean && string(one).is_some(),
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
