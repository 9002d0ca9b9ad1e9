//! One call of an aggregate function: its parts, its type and its normalised text.

use std::ops::ControlFlow;

use arrow_schema::{DECIMAL128_MAX_PRECISION, DataType, SchemaRef, SortOptions};
use conveyor_model::types::type_name;
use conveyor_sql::walk::{self, change_each};
use datafusion_sql::sqlparser::ast::{
    self, DuplicateTreatment, FunctionArg, FunctionArgExpr, FunctionArgumentClause, FunctionArguments,
    NullTreatment, ObjectNamePart,
};

use super::offset;
use crate::codes;
use crate::compile::logical;
use crate::error::ExprError;
use crate::expr::Expr;
use crate::functions::OVER_ROWS;

/// An aggregate function. All skip null arguments, unless the call [respects them](AggregateCall::respects_nulls).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AggregateFunction {
    /// `count(*)` or `count(x)`.
    Count,
    /// `count(DISTINCT x)`.
    CountDistinct,
    /// An estimate of `count(DISTINCT x)`.
    ApproxDistinct,
    /// The sum.
    Sum,
    /// The arithmetic mean.
    Avg,
    /// The least value.
    Min,
    /// The greatest value.
    Max,
    /// Whether all values are true.
    BoolAnd,
    /// Whether any value is true.
    BoolOr,
    /// The value of the first row in an order; of equal rows the least.
    FirstValue,
    /// The value of the last row in an order; of equal rows the greatest.
    LastValue,
}

use AggregateFunction::{
    ApproxDistinct, Avg, BoolAnd, BoolOr, Count, CountDistinct, FirstValue, LastValue, Max, Min, Sum,
};

const FUNCTIONS: [(&str, AggregateFunction); 10] = [
    ("count", Count),
    ("sum", Sum),
    ("avg", Avg),
    ("min", Min),
    ("max", Max),
    ("bool_and", BoolAnd),
    ("bool_or", BoolOr),
    ("approx_distinct", ApproxDistinct),
    ("first_value", FirstValue),
    ("last_value", LastValue),
];

/// Ends the id of such a call. Any other id ends with a parenthesis.
const RESPECT_NULLS: &str = " RESPECT NULLS";

/// A call of an aggregate function, with expressions over the input.
#[derive(Clone)]
pub struct AggregateCall {
    /// Its text, independent of spacing, of needless quotes and of the case of keywords and functions.
    pub id: String,
    /// The function, unless the call is [extended](super::Aggregates::extended).
    pub function: AggregateFunction,
    /// `None` for `count(*)`.
    pub argument: Option<Expr>,
    /// The condition of `FILTER`.
    pub filter: Option<Expr>,
    /// The terms of `ORDER BY`.
    pub order: Vec<(Expr, SortOptions)>,
    /// The type of its value.
    pub data_type: DataType,
}

impl AggregateCall {
    /// The name under which its state is stored: the text, and the types of its operands.
    pub fn state_name(&self) -> String {
        let types: Vec<_> = self.operands().map(|operand| type_name(operand.data_type())).collect();
        format!("{} [{}]", self.id, types.join(", "))
    }

    /// Whether rows with a null argument count.
    pub fn respects_nulls(&self) -> bool {
        self.id.ends_with(RESPECT_NULLS)
    }

    /// The terms of the order, then the argument.
    pub fn operands(&self) -> impl Iterator<Item = &Expr> {
        self.order.iter().map(|(term, _)| term).chain(&self.argument)
    }

    /// The filter, then the operands.
    pub fn expressions(&self) -> impl Iterator<Item = &Expr> {
        self.filter.iter().chain(self.operands())
    }

    pub(super) fn plan(call: &ast::Function, sql: &str, input: &SchemaRef) -> Result<Self, ExprError> {
        let ident = name_of(call).expect("an aggregate has a simple name");
        let name = ident.value.to_lowercase();
        let located = |error: ExprError| error.at(offset(sql, ident));
        let (function, argument, terms) = parts(call, &name).map_err(located)?;
        let compile = |tree: &ast::Expr, boolean| {
            refuse_nested(tree, sql)?;
            Expr::typed(logical(tree.clone(), sql, input)?, sql, input, boolean)
        };
        let mut id = format!("{name}({}", if function == CountDistinct { "DISTINCT " } else { "" });
        id += &argument.map_or_else(|| "*".to_owned(), normalised);
        let argument = argument.map(|tree| compile(tree, false)).transpose()?;
        let mut order = Vec::new();
        for term in terms {
            let options =
                SortOptions::new(term.options.asc == Some(false), term.options.nulls_first == Some(true));
            id += if order.is_empty() { " ORDER BY " } else { ", " };
            id += &normalised(&term.expr);
            id += if options.descending { " DESC" } else { "" };
            id += if options.nulls_first { " NULLS FIRST" } else { "" };
            order.push((compile(&term.expr, false)?, options));
        }
        id += ")";
        if let Some(filter) = &call.filter {
            id += &format!(" FILTER (WHERE {})", normalised(filter));
        }
        id += if respects_nulls(call) { RESPECT_NULLS } else { "" };
        let filter = call.filter.as_ref().map(|tree| compile(tree, true)).transpose()?;
        let data_type = match &argument {
            Some(argument) => value_type(function, &name, argument.data_type()).map_err(located)?,
            None => DataType::Int64,
        };
        Ok(Self { id, function, argument, filter, order, data_type })
    }
}

/// Whether a call works on many rows, even if it is not supported.
pub(crate) fn is_aggregate(call: &ast::Function) -> bool {
    name_of(call).is_some_and(|name| OVER_ROWS.contains(&name.value.to_lowercase()))
}

/// The names of the supported functions.
pub(super) fn names<'a>() -> impl Iterator<Item = &'a str> {
    FUNCTIONS.iter().map(|(name, _)| *name).chain(super::extended::NAMES.split(' '))
}

fn name_of(call: &ast::Function) -> Option<&ast::Ident> {
    match call.name.0.as_slice() {
        [ObjectNamePart::Identifier(name)] => Some(name),
        _ => None,
    }
}

/// The clause can be inside the parentheses or after them.
fn respects_nulls(call: &ast::Function) -> bool {
    let inside = FunctionArgumentClause::IgnoreOrRespectNulls(NullTreatment::RespectNulls);
    call.null_treatment == Some(NullTreatment::RespectNulls)
        || matches!(&call.args, FunctionArguments::List(list) if list.clauses.contains(&inside))
}

/// The function, argument and order of a call.
fn parts<'a>(
    call: &'a ast::Function,
    name: &str,
) -> Result<(AggregateFunction, Option<&'a ast::Expr>, &'a [ast::OrderByExpr]), ExprError> {
    let unsupported = |what: &str| ExprError::new(codes::UNSUPPORTED, format!("{what} is not supported"));
    if call.over.is_some() {
        return Err(unsupported("OVER")
            .help("use the step's `key` and `window`, an `over` step, or a `top` step for ranks"));
    }
    let Some(&(_, function)) = FUNCTIONS.iter().find(|(known, _)| *known == name) else {
        let help = format!("the aggregates are {}", names().collect::<Vec<_>>().join(", "));
        let form = if names().any(|known| known.starts_with(name)) { " in this form" } else { "" };
        return Err(unsupported(&format!("`{name}`{form}")).help(help));
    };
    let ordered = matches!(function, FirstValue | LastValue);
    let form = format!("write {name}(x{})", if ordered { " ORDER BY y" } else { "" });
    let wrong = |why: &str| ExprError::new(codes::AGGREGATE, format!("`{name}` {why}")).help(&form);
    let (FunctionArguments::List(list), FunctionArguments::None) = (&call.args, &call.parameters) else {
        return Err(wrong("takes one argument"));
    };
    let function = match (list.duplicate_treatment, function) {
        (Some(DuplicateTreatment::Distinct), Count) => CountDistinct,
        (Some(DuplicateTreatment::Distinct), Sum | Avg) => {
            let help = "group by the value in an earlier `aggregate` step";
            return Err(unsupported(&format!("`{name}` with DISTINCT")).help(help));
        }
        // Repeated values do not change the other functions.
        _ => function,
    };
    let argument = match list.args.as_slice() {
        [FunctionArg::Unnamed(FunctionArgExpr::Expr(argument))] => {
            Some(argument).filter(|argument| function != Count || !is_constant(argument))
        }
        [] | [FunctionArg::Unnamed(FunctionArgExpr::Wildcard)] if function == Count => None,
        _ => return Err(wrong("takes one argument")),
    };
    if respects_nulls(call) && !ordered {
        return Err(wrong("does not take RESPECT NULLS"));
    }
    if !call.within_group.is_empty() {
        return Err(wrong("does not take WITHIN GROUP"));
    }
    let mut order: &[_] = &[];
    for clause in &list.clauses {
        match clause {
            FunctionArgumentClause::OrderBy(terms) if ordered => order = terms,
            FunctionArgumentClause::IgnoreOrRespectNulls(_) => {}
            other => return Err(wrong(&format!("does not take {other}"))),
        }
    }
    if ordered && order.is_empty() {
        return Err(wrong("needs ORDER BY, because rows arrive in no fixed order"));
    }
    Ok((function, argument, order))
}

/// Whether it is a literal other than null, so that counting it is `count(*)`.
fn is_constant(tree: &ast::Expr) -> bool {
    use ast::Value::{Boolean, Number, SingleQuotedString};
    match tree {
        ast::Expr::Nested(inner) => is_constant(inner),
        ast::Expr::Value(literal) => matches!(literal.value, Number(..) | Boolean(_) | SingleQuotedString(_)),
        _ => false,
    }
}

fn refuse_nested(tree: &ast::Expr, sql: &str) -> Result<(), ExprError> {
    let found = walk::find(tree, |node| match node {
        ast::Expr::Function(inner) if is_aggregate(inner) => {
            ControlFlow::Break(name_of(inner).and_then(|name| offset(sql, name)))
        }
        _ => ControlFlow::Continue(()),
    });
    let Some(at) = found.break_value() else { return Ok(()) };
    Err(ExprError::new(codes::AGGREGATE, "an aggregate cannot be inside another")
        .at(at)
        .help("compute the inner one in an earlier `aggregate` step"))
}

pub(super) fn value_type(
    function: AggregateFunction,
    name: &str,
    argument: &DataType,
) -> Result<DataType, ExprError> {
    use DataType::{Boolean, Decimal32, Decimal64, Decimal128, Float64, Int64};
    let mismatch = |wanted: &str| {
        ExprError::new(codes::TYPE_MISMATCH, format!("`{name}` takes {wanted}, not {}", type_name(argument)))
    };
    match (function, argument) {
        (Count | CountDistinct | ApproxDistinct, _) => Ok(Int64),
        (Min | Max | FirstValue | LastValue, _) | (BoolAnd | BoolOr, Boolean) => Ok(argument.clone()),
        (BoolAnd | BoolOr, _) => Err(mismatch("a condition").help("compare it with something")),
        (Sum, _) if argument.is_integer() => Ok(Int64),
        (Sum, Decimal32(_, scale) | Decimal64(_, scale) | Decimal128(_, scale)) => {
            Ok(Decimal128(DECIMAL128_MAX_PRECISION, *scale))
        }
        (Avg, Decimal32(..) | Decimal64(..) | Decimal128(..)) => Ok(Float64),
        (Sum | Avg, _) if argument.is_integer() || argument.is_floating() => Ok(Float64),
        (Sum | Avg, _) => Err(mismatch("an integer, a float or a decimal of at most 38 digits")
            .help("write CAST(… AS BIGINT) or CAST(… AS DOUBLE)")),
    }
}

fn normalised(tree: &ast::Expr) -> String {
    if let ast::Expr::Nested(inner) = tree {
        return normalised(inner);
    }
    let requote = |name: &mut ast::Ident| {
        let plain = name.value.starts_with(|c: char| c.is_ascii_alphabetic())
            && name.value.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
            && !["true", "false", "NULL"].contains(&name.value.as_str());
        name.quote_style = (!plain).then_some('"');
    };
    let mut tree = tree.clone();
    change_each(&mut tree, |node| match node {
        ast::Expr::Identifier(name) => requote(name),
        ast::Expr::CompoundIdentifier(names) => names.iter_mut().for_each(requote),
        ast::Expr::Function(call) => {
            call.name = vec![ast::Ident::new(call.name.to_string().to_lowercase())].into();
        }
        _ => {}
    });
    crate::spaces::without_spaces(&tree.to_string())
}
