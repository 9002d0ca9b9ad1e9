//! Exact arithmetic of literals, with each other and with decimals.

use arrow_schema::{DECIMAL128_MAX_PRECISION, DataType};
use datafusion_common::tree_node::Transformed;
use datafusion_expr::{BinaryExpr, Expr as Logical, Operator, binary_expr, cast};

use super::{Settling, compares, exact, integer};
use crate::exact::Number;

/// The kinds of operands that an expression has.
#[derive(Default)]
struct Operands {
    literal: bool,
    decimal: bool,
    integer: bool,
}

impl Settling<'_> {
    /// The value of a non-integer literal, or of arithmetic of literals that has one.
    pub(super) fn number(&self, expr: &Logical) -> Option<Number> {
        self.constant(expr).and_then(|(number, is_integer)| (!is_integer).then_some(number))
    }

    /// The value of arithmetic of literals, and whether all of them are integers.
    fn constant(&self, expr: &Logical) -> Option<(Number, bool)> {
        match expr {
            Logical::Placeholder(placeholder) => {
                let place: usize = placeholder.id.strip_prefix('$')?.parse().ok()?;
                Some((self.numbers.all.get(place.checked_sub(1)?)?.clone(), false))
            }
            Logical::Negative(inner) => {
                self.constant(inner).map(|(number, is_integer)| (number.negated(), is_integer))
            }
            Logical::BinaryExpr(BinaryExpr { left, op, right }) => {
                let (left, right) = (self.constant(left)?, self.constant(right)?);
                let is_integer = left.1 && right.1;
                // Integer division truncates.
                if is_integer && *op == Operator::Divide {
                    return None;
                }
                Some((left.0.combined(*op, &right.0)?, is_integer))
            }
            other => Some((integer(other)?, true)),
        }
    }

    /// Computes arithmetic of decimals and literals exactly. Its type is a float, to which it is rounded once, at the end.
    pub(super) fn in_decimals(&self, mut node: Logical) -> Transformed<Logical> {
        if self.numbers.all.is_empty() {
            return Transformed::no(node);
        }
        let is_float = match &mut node {
            Logical::Cast(to) if to.field.data_type().is_decimal() => {
                self.make_exact(&mut to.expr, true);
                false
            }
            Logical::ScalarFunction(call) if call.func.name() == "round" => {
                call.args.iter().skip(1).all(|digits| integer(digits).is_some())
                    && call.args.first_mut().is_some_and(|value| self.make_exact(value, true))
            }
            Logical::ScalarFunction(call) if ["ceil", "floor", "trunc"].contains(&call.func.name()) => {
                self.round_once(call.args.first_mut());
                false
            }
            Logical::BinaryExpr(BinaryExpr { left, op, right }) if compares(*op) => {
                self.round_once([&mut **left, right]);
                false
            }
            Logical::Between(between) => {
                self.round_once([&mut *between.expr, &mut between.low, &mut between.high]);
                false
            }
            other => self.make_exact(other, false),
        };
        Transformed::yes(if is_float { cast(node, DataType::Float64) } else { node })
    }

    /// The same for operands whose last bit can decide the result. Only there are integers worth the slower arithmetic.
    fn round_once<'e>(&self, operands: impl IntoIterator<Item = &'e mut Logical>) {
        for operand in operands {
            if self.make_exact(operand, true) {
                *operand = cast(std::mem::take(operand), DataType::Float64);
            }
        }
    }

    /// Whether it has turned the literals of such arithmetic into decimals. It does not if the result could overflow.
    fn make_exact(&self, expr: &mut Logical, with_integers: bool) -> bool {
        if !matches!(expr, Logical::BinaryExpr(binary) if is_exact(binary.op)) {
            return false;
        }
        let mut has = Operands::default();
        let made = self.with_decimals(expr, &mut has).filter(|made| {
            has.literal
                && (has.decimal || has.integer && with_integers)
                && matches!(self.type_of(made), DataType::Decimal128(digits, _) if digits < DECIMAL128_MAX_PRECISION)
        });
        let Some(made) = made else { return false };
        *expr = made;
        true
    }

    /// `None` if an operand is not exact.
    fn with_decimals(&self, expr: &Logical, has: &mut Operands) -> Option<Logical> {
        if let Some((number, is_integer)) = self.constant(expr) {
            has.literal |= !is_integer;
            return Some(number.decimal()).filter(|literal| self.type_of(literal).is_decimal());
        }
        match expr {
            Logical::BinaryExpr(BinaryExpr { left, op, right }) if is_exact(*op) => {
                Some(binary_expr(self.with_decimals(left, has)?, *op, self.with_decimals(right, has)?))
            }
            Logical::Case(case) if self.type_of(expr).is_floating() => {
                let mut case = case.clone();
                for result in case.when_then_expr.iter_mut().map(|(_, then)| then).chain(&mut case.else_expr)
                {
                    **result = self.with_decimals(result, has)?;
                }
                Some(Logical::Case(case))
            }
            other => {
                let of = self.type_of(other);
                has.decimal |= of.is_decimal();
                has.integer |= of.is_integer();
                exact(&of).then(|| other.clone())
            }
        }
    }
}

fn is_exact(op: Operator) -> bool {
    matches!(op, Operator::Plus | Operator::Minus | Operator::Multiply | Operator::Modulo)
}
