//! Types numeric literals: exact when used with a decimal or integer, floats otherwise.
//!
//! DataFusion parses every number with a point as a float and converts that to a decimal, so `17.69` becomes
//! 17.690000000000002, which matches no decimal value. Such literals therefore go through planning as
//! placeholders and are typed here from what they are compared or unified with. A decimal compared with a
//! non-constant float becomes a float. Result types are unchanged, because stored data and its readers depend
//! on them.

mod arithmetic;
mod lambdas;
mod types;

use std::cell::RefCell;
use std::collections::HashMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use arrow_schema::{DataType, Field};
use conveyor_sql::walk::Walk;
use datafusion_common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion_common::{DFSchema, Result, ScalarValue};
use datafusion_expr::expr::{Between, InList, ScalarFunction};
use datafusion_expr::simplify::SimplifyContext;
use datafusion_expr::utils::{conjunction, disjunction};
use datafusion_expr::{BinaryExpr, Case, Cast, Expr as Logical, Operator, binary_expr};
use datafusion_optimizer::simplify_expressions::ExprSimplifier;
use datafusion_sql::planner::PlannerContext;
use datafusion_sql::sqlparser::ast::{Expr as SqlExpr, Value, VisitorMut};

use crate::error::ExprError;
use crate::exact::{Number, always, never};
use crate::{codes, times, zones};

/// The type that DataFusion gives a float when unifying it with a decimal.
const UNITED: DataType = DataType::Decimal128(30, 15);
/// Maximum number of tuples, and of members in each, that are expanded into comparisons.
const TUPLES: usize = 32;
/// Functions, other than list functions, that unify their argument types.
const UNITING: &[&str] = &["coalesce", "greatest", "least", "make_array", "nullif", "nvl", "nvl2"];

/// The non-integer literals of an expression.
#[derive(Debug, Default)]
pub(crate) struct Numbers {
    all: Vec<Number>,
}

/// Replaces literals with placeholders.
#[derive(Default)]
struct Taking {
    numbers: Numbers,
    /// Intervals around the expression: their numbers are part of them.
    intervals: usize,
}

impl VisitorMut for Taking {
    type Break = ExprError;

    fn pre_visit_expr(&mut self, tree: &mut SqlExpr) -> ControlFlow<ExprError> {
        self.intervals += usize::from(matches!(tree, SqlExpr::Interval(_)));
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, tree: &mut SqlExpr) -> ControlFlow<ExprError> {
        match tree {
            SqlExpr::Interval(_) => self.intervals -= 1,
            SqlExpr::Value(value) => match &value.value {
                Value::Placeholder(name) => {
                    let message = format!("the placeholder `{name}` has no value here");
                    return ControlFlow::Break(ExprError::new(codes::PLACEHOLDER, message));
                }
                Value::Number(text, _) if self.intervals == 0 && text.parse::<u64>().is_err() => {
                    if let Some(number) = Number::parse(text) {
                        self.numbers.all.push(number);
                        value.value = Value::Placeholder(format!("${}", self.numbers.all.len()));
                    }
                }
                _ => {}
            },
            _ => {}
        }
        ControlFlow::Continue(())
    }
}

impl Numbers {
    /// Takes the numbers out of a syntax tree.
    pub(crate) fn take(tree: &mut impl Walk) -> std::result::Result<Numbers, ExprError> {
        let mut taking = Taking::default();
        match tree.rewrite(&mut taking) {
            ControlFlow::Break(error) => Err(error),
            ControlFlow::Continue(()) => Ok(taking.numbers),
        }
    }

    /// The planner context, in which placeholders are provisionally floats.
    pub(crate) fn context(&self) -> PlannerContext {
        let float = Arc::new(Field::new("number", DataType::Float64, false));
        PlannerContext::new().with_prepare_param_data_types(vec![Some(float); self.all.len()])
    }

    /// Puts the numbers back, each in its type.
    pub(crate) fn settle(&self, logical: Logical, schema: &Arc<DFSchema>) -> Result<Logical> {
        let context = SimplifyContext::builder().with_schema(Arc::clone(schema)).build();
        let settling = Settling {
            numbers: self,
            schema,
            simplifier: ExprSimplifier::new(context),
            types: RefCell::default(),
        };
        let logical = logical.transform_up(|node| Ok(settling.by_members(node))).data()?;
        let logical = logical.transform_down(|node| Ok(settling.in_decimals(node))).data()?;
        settling.tree(logical)
    }
}

struct Settling<'a> {
    numbers: &'a Numbers,
    schema: &'a DFSchema,
    simplifier: ExprSimplifier,
    /// The types that have been found.
    types: RefCell<HashMap<Logical, DataType>>,
}

impl Settling<'_> {
    /// Settles each node, the inner ones first.
    fn tree(&self, logical: Logical) -> Result<Logical> {
        let settled = logical.transform_down_up(|node| self.with_lambda(node), |node| self.node(node));
        Ok(self.float(settled.data()?))
    }

    /// Types the literals that are direct children of `node`.
    fn node(&self, node: Logical) -> Result<Transformed<Logical>> {
        if self.number(&node).is_some() {
            // Its type depends on the parent node.
            return Ok(Transformed::no(node));
        }
        let type_of = |expr: &Logical| self.type_of(expr);
        let node = if zones::are_labels(self.schema) { node } else { zones::rewrite(node, &type_of) };
        let node = match times::rewrite(crate::length::rewrite(node, type_of), type_of) {
            Logical::BinaryExpr(BinaryExpr { left, op, right }) if compares(op) => {
                self.compare(*left, op, *right)
            }
            Logical::Between(between) => self.between(between),
            Logical::InList(list) => self.in_list(list),
            Logical::Case(case) => self.case(case),
            Logical::ScalarFunction(ScalarFunction { func, args }) if unites(func.name()) => {
                Logical::ScalarFunction(ScalarFunction { args: self.unite(args), func })
            }
            Logical::ScalarFunction(mut call) if call.func.name() == "round" => {
                if let Some(digits) = call.args.get_mut(1)
                    && let Some(constant) = self.small_constant(digits)
                {
                    *digits = constant;
                }
                Logical::ScalarFunction(call)
            }
            Logical::Cast(mut cast) if cast.field.data_type().is_decimal() => {
                cast.expr = self.number(&cast.expr).map_or(cast.expr, |number| Box::new(number.decimal()));
                Logical::Cast(cast)
            }
            other => other,
        };
        Ok(Transformed::yes(node.map_children(|child| Ok(Transformed::yes(self.float(child)))).data()?))
    }

    /// Folds integer arithmetic to a 32-bit literal. `round` only reports its final type for such an
    /// argument.
    fn small_constant(&self, expr: &Logical) -> Option<Logical> {
        let is_other = |node: &Logical| {
            Ok(integer(node).is_none()
                && !matches!(node, Logical::Negative(_) | Logical::BinaryExpr(_) | Logical::Cast(_)))
        };
        if expr.exists(is_other).ok()? || !self.type_of(expr).is_integer() {
            return None;
        }
        let narrow =
            self.simplifier.coerce(self.widened(expr.clone(), Some(&DataType::Int32)), self.schema).ok()?;
        self.simplifier.simplify(narrow).ok().filter(|constant| constant.as_literal().is_some())
    }

    /// Expands `(a, b) = (1.5, 2)` and `(a, b) IN (…)` by member, so that each literal is typed by its
    /// column.
    fn by_members(&self, node: Logical) -> Transformed<Logical> {
        let (left, others, negated) = match &node {
            Logical::BinaryExpr(BinaryExpr { left, op: op @ (Operator::Eq | Operator::NotEq), right }) => {
                (left, std::slice::from_ref(&**right), *op == Operator::NotEq)
            }
            Logical::InList(InList { expr, list, negated }) if list.len() <= TUPLES => {
                (expr, &list[..], *negated)
            }
            _ => return Transformed::no(node),
        };
        if !others
            .iter()
            .chain([&**left])
            .filter_map(members)
            .flatten()
            .any(|member| self.number(member).is_some())
        {
            return Transformed::no(node);
        }
        let equal = |other| {
            let (left, right) =
                members(left).zip(members(other)).filter(|(left, right)| left.len() == right.len())?;
            conjunction(left.iter().zip(right).map(|(left, right)| left.clone().eq(right.clone())))
        };
        match others.iter().map(equal).collect::<Option<Vec<_>>>().and_then(disjunction) {
            Some(any) => Transformed::yes(if negated { Logical::Not(Box::new(any)) } else { any }),
            None => Transformed::no(node),
        }
    }

    /// Makes a still untyped literal a float.
    fn float(&self, expr: Logical) -> Logical {
        self.number(&expr).map_or(expr, |number| number.float())
    }

    /// Builds a comparison. A literal compared with an exact type gets that type.
    fn compare(&self, left: Logical, op: Operator, right: Logical) -> Logical {
        let number = match (self.number(&left), self.number(&right)) {
            (Some(left), Some(right)) => return binary_expr(left.float(), op, right.float()),
            (Some(_), None) => return self.turned(left, op, right),
            (None, number) => number,
        };
        let of = self.type_of(&left);
        if let Some(number) = number {
            let other = || if of.is_decimal() { number.decimal() } else { number.float_of(&of) };
            let typed = number.compared(&left, op, &of);
            return typed.unwrap_or_else(|| binary_expr(left, op, number.of(&of).unwrap_or_else(other)));
        }
        let to = self.type_of(&right);
        if integer(&left).is_some() && (to.is_decimal() || to.is_string()) && integer(&right).is_none() {
            return self.turned(left, op, right);
        }
        let typed = integer(&right).filter(|_| of.is_decimal());
        if let Some(typed) = typed.and_then(|number| number.compared(&left, op, &of)) {
            return typed;
        }
        if let Some(number) = integer(&right).filter(|_| of.is_string()) {
            return binary_expr(left, op, beside_text(&number, right));
        }
        let common = common(&[&of, &to]);
        binary_expr(self.widened(left, common.as_ref()), op, self.widened(right, common.as_ref()))
    }

    /// An expression in a type, if there is one to bring it to.
    fn widened(&self, expr: Logical, to: Option<&DataType>) -> Logical {
        match to.filter(|to| self.type_of(&expr) != **to) {
            Some(to) => Logical::Cast(Cast::new(Box::new(expr), to.clone())),
            None => expr,
        }
    }

    /// The same comparison with its sides exchanged.
    fn turned(&self, left: Logical, op: Operator, right: Logical) -> Logical {
        self.compare(right, op.swap().expect("every comparison can be turned"), left)
    }

    /// Expands BETWEEN into two comparisons if one of them needs typing here.
    fn between(&self, between: Between) -> Logical {
        let Between { expr, negated, low, high } = between;
        let ours = |part: &Logical| {
            let of = self.type_of(part);
            self.number(part).is_some() || of.is_decimal() || of.is_string() || of.is_temporal()
        };
        if ![&*expr, &*low, &*high].into_iter().any(ours) {
            return Logical::Between(Between { expr, negated, low, high });
        }
        if negated {
            let below = self.compare((*expr).clone(), Operator::Lt, *low);
            return below.or(self.compare(*expr, Operator::Gt, *high));
        }
        let above = self.compare((*expr).clone(), Operator::GtEq, *low);
        above.and(self.compare(*expr, Operator::LtEq, *high))
    }

    fn in_list(&self, list: InList) -> Logical {
        let InList { expr, list, negated } = list;
        let op = if negated { Operator::NotEq } else { Operator::Eq };
        if self.number(&expr).is_some() {
            // Each of the others has its own type.
            let each = list.into_iter().map(|one| self.compare((*expr).clone(), op, one));
            let joined = each.reduce(|all, one| if negated { all.and(one) } else { all.or(one) });
            return joined.expect("the parser refuses an empty list");
        }
        let of = self.type_of(&expr);
        let others = list.iter().filter(|one| self.number(one).is_none() && integer(one).is_none());
        let others: Vec<_> = others.map(|one| self.type_of(one)).collect();
        let wide = common(&std::iter::once(&of).chain(&others).collect::<Vec<_>>());
        let to = wide.as_ref().unwrap_or(&of);
        let typed = |one: Logical| match self.meets(&one, to) {
            // A number that the type does not have is equal to none of its values.
            Some(number) if exact(to) => number.of(to),
            Some(number) if others.is_empty() => Some(number.float_of(to)),
            Some(number) => Some(number.float()),
            None => Some(match integer(&one).filter(|_| to.is_string()) {
                Some(number) => beside_text(&number, one),
                None => self.widened(one, wide.as_ref()),
            }),
        };
        let list: Vec<_> = list.into_iter().filter_map(typed).collect();
        let expr = self.widened(*expr, wide.as_ref());
        match (list.is_empty(), negated) {
            (true, true) => always(expr),
            (true, false) => never(expr),
            (false, _) => Logical::InList(InList::new(Box::new(expr), list, negated)),
        }
    }

    /// The literal in `expr`, if it should take the type `of`. Integer literals do so next to decimals.
    fn meets(&self, expr: &Logical, of: &DataType) -> Option<Number> {
        self.number(expr).or_else(|| integer(expr).filter(|_| of.is_decimal()))
    }

    fn case(&self, case: Case) -> Logical {
        let Case { expr, when_then_expr, else_expr } = case;
        let (mut whens, mut results): (Vec<_>, Vec<_>) =
            when_then_expr.into_iter().map(|(when, then)| (*when, *then)).unzip();
        let expr = expr.map(|base| {
            let (base, typed) = self.switch(*base, std::mem::take(&mut whens));
            whens = typed;
            Box::new(base)
        });
        let otherwise = else_expr.is_some();
        results.extend(else_expr.map(|otherwise| *otherwise));
        let mut results = self.unite(results);
        let else_expr = otherwise.then(|| results.pop()).flatten().map(Box::new);
        let branches = whens.into_iter().zip(results).map(|(when, then)| (Box::new(when), Box::new(then)));
        Logical::Case(Case { expr, when_then_expr: branches.collect(), else_expr })
    }

    /// The value of a CASE and those that it is compared with.
    fn switch(&self, base: Logical, whens: Vec<Logical>) -> (Logical, Vec<Logical>) {
        let all = std::iter::once(&base).chain(&whens);
        let others = all.filter(|one| self.number(one).is_none() && integer(one).is_none());
        let types: Vec<_> = others.map(|one| self.type_of(one)).collect();
        let wide = common(&types.iter().collect::<Vec<_>>());
        if let Some(number) = self.number(&base) {
            let exact = types.iter().any(DataType::is_decimal) && wide != Some(DataType::Float64);
            let whens = whens.into_iter().map(|one| self.float(one)).collect();
            return (if exact { number.decimal() } else { number.float() }, whens);
        }
        let to = wide.clone().unwrap_or_else(|| self.type_of(&base));
        let typed = |one: Logical| match self.meets(&one, &to) {
            // Null equals nothing, and so does a number that the type does not have.
            Some(number) if exact(&to) => number.of(&to).unwrap_or_else(|| null(&to)),
            Some(number) => number.float(),
            None => self.widened(one, wide.as_ref()),
        };
        let whens = whens.into_iter().map(typed).collect();
        (self.widened(base, wide.as_ref()), whens)
    }

    /// Unifies values. With a decimal among them, literals become the decimals that their floats would; with
    /// a timestamp, dates and quoted text get its type.
    fn unite(&self, all: Vec<Logical>) -> Vec<Logical> {
        let types: Vec<_> = all.iter().map(|one| self.type_of(one)).collect();
        let time = types.iter().find(|one| matches!(one, DataType::Timestamp(..)));
        let is_day = |one: &Logical, of: &DataType| {
            *of == DataType::Date32 || of.is_string() && one.as_literal().is_some()
        };
        if time.is_some() && all.iter().zip(&types).any(|(one, of)| is_day(one, of)) {
            let day = |(one, of)| if is_day(&one, of) { self.widened(one, time) } else { one };
            return all.into_iter().zip(&types).map(day).collect();
        }
        let exact =
            all.iter().any(|one| self.number(one).is_none() && element(&self.type_of(one)).is_decimal());
        let typed = |one: Logical| match self.number(&one) {
            Some(number) if exact => number.of(&UNITED).unwrap_or_else(|| number.float()),
            _ => one,
        };
        all.into_iter().map(typed).collect()
    }
}

pub(crate) fn compares(op: Operator) -> bool {
    use Operator::{Eq, Gt, GtEq, IsDistinctFrom, IsNotDistinctFrom, Lt, LtEq, NotEq};
    matches!(op, Eq | NotEq | Lt | LtEq | Gt | GtEq | IsDistinctFrom | IsNotDistinctFrom)
}

/// The members of a short tuple of columns and constants: these can be repeated at no cost.
fn members(expr: &Logical) -> Option<&[Logical]> {
    let Logical::ScalarFunction(ScalarFunction { func, args }) = expr else { return None };
    let is_leaf =
        |arg: &Logical| matches!(arg, Logical::Column(_) | Logical::Literal(..) | Logical::Placeholder(_));
    let is_plain = |arg: &Logical| is_leaf(if let Logical::Negative(inner) = arg { inner } else { arg });
    (func.name() == "struct" && args.len() <= TUPLES && args.iter().all(is_plain)).then_some(args)
}

fn unites(function: &str) -> bool {
    UNITING.contains(&function) || function.starts_with("array_")
}

fn exact(data_type: &DataType) -> bool {
    data_type.is_decimal() || data_type.is_integer()
}

/// What a list is made of, or the type itself.
fn element(data_type: &DataType) -> &DataType {
    match data_type {
        DataType::List(field) | DataType::LargeList(field) | DataType::FixedSizeList(field, _) => {
            field.data_type()
        }
        other => other,
    }
}

/// An integer literal.
fn integer(expr: &Logical) -> Option<Number> {
    match expr {
        Logical::Literal(value @ (ScalarValue::Int64(Some(_)) | ScalarValue::UInt64(Some(_))), _) => {
            let text = value.to_string();
            match text.strip_prefix('-') {
                Some(rest) => Number::parse(rest).map(|number| number.negated()),
                None => Number::parse(&text),
            }
        }
        _ => None,
    }
}

/// The comparison type where DataFusion's choice could not hold the values: a timestamp's type if there is
/// one, a float for floats with decimals, otherwise a wide enough decimal. `None` if its choice is fine.
fn common(types: &[&DataType]) -> Option<DataType> {
    if let Some(time) = types.iter().find(|one| matches!(one, DataType::Timestamp(..))) {
        let day_or_text = |one: &&DataType| **one == DataType::Date32 || one.is_string();
        return types.iter().any(day_or_text).then(|| (**time).clone());
    }
    if !types.iter().any(|one| one.is_decimal()) {
        return None;
    }
    if types.iter().any(|one| one.is_floating()) {
        return Some(DataType::Float64);
    }
    let digits = |one: &DataType| match one {
        DataType::Decimal32(precision, scale)
        | DataType::Decimal64(precision, scale)
        | DataType::Decimal128(precision, scale)
        | DataType::Decimal256(precision, scale) => {
            (i16::from(*precision) - i16::from(*scale), i16::from(*scale))
        }
        integer if integer.is_integer() => (20, 0),
        _ => (0, 0),
    };
    let whole = types.iter().map(|one| digits(one).0).max()?;
    let scale = types.iter().map(|one| digits(one).1).max()?;
    let precision = u8::try_from(whole + scale).ok().filter(|precision| (39..=76).contains(precision))?;
    Some(DataType::Decimal256(precision, i8::try_from(scale).ok()?))
}

/// An integer that text is compared with. The text may be any number, so it is a float, unless that would lose digits.
fn beside_text(number: &Number, integer: Logical) -> Logical {
    if number.fits_float() { number.float() } else { integer }
}

fn null(data_type: &DataType) -> Logical {
    datafusion_expr::lit(ScalarValue::try_from(data_type).unwrap_or(ScalarValue::Null))
}
