//! Compiles a syntax tree into a typed, coerced and simplified physical expression over the used columns.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow_schema::{DataType, SchemaRef, TimeUnit};
use conveyor_model::batch::record_batch;
use conveyor_model::types::type_name;
use datafusion_common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion_common::{Column, DFSchema, DataFusionError, ExprSchema, ScalarValue};
use datafusion_expr::execution_props::ExecutionProps;
use datafusion_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion_expr::simplify::SimplifyContext;
use datafusion_expr::utils::{conjunction, split_conjunction_owned};
use datafusion_expr::{Cast, Expr as Logical, ExprSchemable, Operator, lit};
use datafusion_optimizer::simplify_expressions::ExprSimplifier;
use datafusion_physical_expr::expressions::{self, BinaryExpr, Literal, NegativeExpr};
use datafusion_physical_expr::{PhysicalExpr, create_physical_expr};
use datafusion_sql::sqlparser::ast;

use crate::error::ExprError;
use crate::functions::{CONFIG, check_stable, planner};
use crate::numbers::Numbers;
use crate::{bounded, codes, fast, fence, lints, pattern, workarounds, zones};

pub(crate) struct Compiled {
    /// Typed and simplified, over the whole input.
    pub(crate) logical: Logical,
    /// Over the columns of `schema`, in their order.
    pub(crate) physical: Arc<dyn PhysicalExpr>,
    /// The same with faster kernels, for batches in which no row fails.
    pub(crate) fast: Arc<dyn PhysicalExpr>,
    /// The columns that its value depends on, a projection of the input.
    pub(crate) schema: SchemaRef,
    /// Their indices in the input.
    pub(crate) indices: Vec<usize>,
    /// All columns named in the text, even those that do not affect the value. The text compiles to the same
    /// expression over just these.
    pub(crate) columns: BTreeSet<String>,
    pub(crate) data_type: DataType,
    pub(crate) nullable: bool,
    /// Bytes of the largest constant.
    pub(crate) constant: u64,
    /// A lint for a suspicious comparison.
    pub(crate) lint: Option<ExprError>,
}

/// Types a syntax tree over the columns of `input`.
pub(crate) fn logical(mut tree: ast::Expr, sql: &str, input: &SchemaRef) -> Result<Logical, ExprError> {
    let functions = planner(input);
    crate::synonyms::resolve(&mut tree, sql)?;
    let numbers = Numbers::take(&mut tree)?;
    let schema = df_schema(input, sql)?;
    let planned = functions.expression(tree, &schema, &mut numbers.context()).map_err(|e| {
        functions.unknown_function(sql).unwrap_or_else(|| ExprError::planning(&e, sql, input))
    })?;
    settled(planned, &numbers, sql, input)
}

/// Gives the number literals of a planned expression their types; rejects anything but a single-row
/// expression.
pub(crate) fn settled(
    planned: Logical,
    numbers: &Numbers,
    sql: &str,
    input: &SchemaRef,
) -> Result<Logical, ExprError> {
    let plan_error = |e: DataFusionError| ExprError::planning(&e, sql, input);
    let planned = unqualified(check(planned, sql)?).map_err(plan_error)?;
    let (_, narrow) = used(input, &names(&planned)).map_err(plan_error)?;
    let schema = Arc::new(df_schema(&narrow, sql)?);
    let mut refused = None;
    let walked = planned.apply(|node| {
        refused = lints::check(node, &schema).err();
        Ok(if refused.is_some() { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    });
    walked.map_err(plan_error)?;
    match refused {
        Some(error) => Err(error),
        None => {
            let settled = numbers.settle(planned.clone(), &schema);
            settled.map_err(|e| lints::lint(&planned, &schema, sql).unwrap_or_else(|| plan_error(e)))
        }
    }
}

/// Rejects anything but a single-row expression.
fn check(logical: Logical, sql: &str) -> Result<Logical, ExprError> {
    let mut refused = None;
    let walked = logical.apply(|node| {
        let found = match node {
            Logical::ScalarFunction(call) if call.name() != crate::kernels::RUN_START => {
                check_stable(&call.func, sql).err()
            }
            Logical::AggregateFunction(_) | Logical::WindowFunction(_) | Logical::GroupingSet(_) => {
                Some(ExprError::new(
                    codes::AGGREGATE,
                    "aggregates and window functions cannot be used in row expressions",
                ))
            }
            Logical::ScalarSubquery(_)
            | Logical::Exists(_)
            | Logical::InSubquery(_)
            | Logical::SetComparison(_) => Some(ExprError::new(
                codes::SUBQUERY,
                "an expression works on one row and cannot contain a query",
            )),
            Logical::Unnest(_) => Some(
                ExprError::new(
                    codes::UNNEST,
                    "UNNEST turns one row into many and cannot be used in a row expression",
                )
                .help("use a `flatten` step, or UNNEST as a whole column of a `sql` step"),
            ),
            Logical::ScalarVariable(..) | Logical::OuterReferenceColumn(..) => {
                Some(ExprError::new(codes::UNSUPPORTED, "variables are not supported"))
            }
            _ => None,
        };
        refused = found.or_else(|| pattern::check(node, sql).err());
        Ok(if refused.is_some() { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    });
    match (refused, walked) {
        (Some(error), _) => Err(error),
        (None, Err(error)) => Err(ExprError::planning(&error, sql, &arrow_schema::Schema::empty())),
        (None, Ok(_)) => Ok(logical),
    }
}

/// Coerces, simplifies and makes a checked expression physical.
pub(crate) fn finish(
    logical: Logical,
    sql: &str,
    input: &SchemaRef,
    boolean: bool,
) -> Result<Compiled, ExprError> {
    let plan_error = |e: DataFusionError| ExprError::planning(&e, sql, input);
    // From here on only the used columns matter, however wide the input is.
    let columns = names(&logical);
    let (places, narrow) = used(input, &columns).map_err(plan_error)?;
    let whole = Arc::new(df_schema(&narrow, sql)?);
    let context =
        SimplifyContext::builder().with_schema(Arc::clone(&whole)).with_config_options(Arc::clone(&CONFIG));
    let simplifier = ExprSimplifier::new(context.build());
    let lint = lints::lint(&logical, &whole, sql);
    // If planning fails, the lint is the better explanation.
    let plan_error = |e: DataFusionError| lint.clone().unwrap_or_else(|| plan_error(e));
    let logical = workarounds::similar_to(logical).map_err(plan_error)?;
    let logical = simplifier.coerce(logical, &whole).map_err(plan_error)?;
    let unusable = crate::constants::check(&logical, &whole, sql);
    let logical = workarounds::rewrite(logical, &whole).map_err(plan_error)?;
    let logical = bounded::bound(logical, &whole).map_err(plan_error)?;
    bounded::check(&logical)?;
    let logical = fold_integers(logical).map_err(plan_error)?;
    let logical = canonical(logical, &whole, boolean).map_err(plan_error)?;
    let simplify = || {
        let logical = workarounds::patterns(logical, &simplifier)?;
        if boolean { simplify_parts(logical, &simplifier) } else { simplifier.simplify(logical) }
    };
    let logical = bounded::constants(simplify).and_then(fence::removed).map_err(plan_error)?;
    let logical = logical.resolve_lambda_variables(&whole).data().map_err(plan_error)?;
    // Simplification may have turned functions into casts.
    bounded::check(&logical)?;

    let found = logical.get_type(&whole).map_err(plan_error)?;
    if boolean && found != DataType::Boolean {
        return Err(ExprError::new(
            codes::NOT_BOOLEAN,
            format!("a condition must be true or false, but this is {}", type_name(&found)),
        )
        .help(if sql.contains("||") {
            "`||` concatenates text: write OR between conditions"
        } else {
            "compare it with something"
        }));
    }
    let (indices, schema) = used(&narrow, &names(&logical)).map_err(plan_error)?;
    let indices = indices.into_iter().map(|place| places[place]).collect();
    let typed = df_schema(&schema, sql)?;
    let physical =
        create_physical_expr(&logical, &typed, &ExecutionProps::new(), &PhysicalPlanningContext::default())
            .and_then(|physical| overflow_fails(physical, &schema))
            .and_then(|physical| bounded::bound_physical(physical, &schema))
            .map_err(plan_error)?;
    let data_type = physical.data_type(&schema).map_err(plan_error)?;
    let nullable = physical.nullable(&schema).map_err(plan_error)?;
    let constant = bounded::largest_constant(&physical);
    let fast = fast::with_fast_kernels(Arc::clone(&physical), &schema).map_err(plan_error)?;
    Ok(Compiled {
        logical,
        physical,
        fast,
        schema,
        indices,
        columns,
        data_type,
        nullable,
        constant,
        lint: lint.or(unusable),
    })
}

/// The names of the columns in an expression.
fn names(logical: &Logical) -> BTreeSet<String> {
    logical.column_refs().into_iter().map(|column| column.name.clone()).collect()
}

/// The indices of the named columns, and a schema of just those, in the same order.
fn used(input: &SchemaRef, names: &BTreeSet<String>) -> Result<(Vec<usize>, SchemaRef), DataFusionError> {
    let mut places = Vec::with_capacity(names.len());
    for (place, field) in input.fields().iter().enumerate() {
        if !names.is_empty() && names.contains(field.name()) {
            places.push(place);
        }
    }
    let schema = Arc::new(input.project(&places)?);
    Ok((places, schema))
}

/// Simplifies each conjunct separately. Otherwise one could eliminate another along with its failures (`ok
/// AND (x OR ok)`), and the pushed-down part would no longer agree with the whole.
fn simplify_parts(condition: Logical, simplifier: &ExprSimplifier) -> Result<Logical, DataFusionError> {
    let mut parts = Vec::new();
    for part in split_conjunction_owned(condition) {
        let part = simplifier.simplify(part)?;
        if part != lit(true) {
            parts.push(part);
        }
    }
    Ok(conjunction(parts).unwrap_or_else(|| lit(true)))
}

fn df_schema(schema: &SchemaRef, sql: &str) -> Result<DFSchema, ExprError> {
    DFSchema::try_from(Arc::clone(schema)).map_err(|e| ExprError::planning(&e, sql, schema))
}

/// A SELECT names its columns `input.x`.
fn unqualified(logical: Logical) -> Result<Logical, DataFusionError> {
    let strip = |node| {
        Ok(match node {
            Logical::Column(c) if c.relation.is_some() => {
                Transformed::yes(Logical::Column(Column::new_unqualified(c.name)))
            }
            other => Transformed::no(other),
        })
    };
    logical.transform_up(strip).data()
}

/// Folds integer constants with overflow checks, because the simplifier would silently wrap around.
fn fold_integers(logical: Logical) -> Result<Logical, DataFusionError> {
    let empty: SchemaRef = Arc::new(arrow_schema::Schema::empty());
    let no_columns = DFSchema::empty();
    let fold = |node: Logical| {
        let Logical::BinaryExpr(binary) = &node else { return Ok(Transformed::no(node)) };
        let checked = matches!(binary.op, Operator::Plus | Operator::Minus | Operator::Multiply);
        let constant = |e: &Logical| matches!(e, Logical::Literal(v, _) if v.data_type().is_integer());
        if !checked || !constant(&binary.left) || !constant(&binary.right) {
            return Ok(Transformed::no(node));
        }
        let context = PhysicalPlanningContext::default();
        let physical = create_physical_expr(&node, &no_columns, &ExecutionProps::new(), &context)?;
        let one_row = record_batch(Arc::clone(&empty), Vec::new(), 1)?;
        let value = overflow_fails(physical, &empty)?.evaluate(&one_row)?.into_array(1)?;
        Ok(Transformed::yes(lit(ScalarValue::try_from_array(&value, 0)?)))
    };
    logical.transform_up(fold).data()
}

/// Casts the result to the canonical type that plans use.
///
/// Timestamps become `Timestamp(Microsecond, "UTC")`, even if a function returns nanoseconds or drops the
/// zone. Local times, from a zoneless column or `AT TIME ZONE`, and those from a nanosecond column keep their type.
fn canonical(logical: Logical, schema: &DFSchema, boolean: bool) -> Result<Logical, DataFusionError> {
    let found = logical.get_type(schema)?;
    let wanted = match &found {
        DataType::Null if boolean => DataType::Boolean,
        DataType::Null | DataType::Utf8 | DataType::LargeUtf8 => DataType::Utf8View,
        DataType::Timestamp(..) if is_null(&logical) => return Ok(logical),
        DataType::Timestamp(unit, zone) => {
            let columns = logical.column_refs();
            let mut columns = columns.iter().filter_map(|column| schema.data_type(column).ok());
            let fine = |one: &DataType| matches!(one, DataType::Timestamp(TimeUnit::Nanosecond, _));
            let fine = *unit == TimeUnit::Nanosecond && columns.clone().any(fine);
            let converted = zones::makes_local(&logical) && !zones::are_labels(schema);
            let local = zone.is_none()
                && (converted || columns.any(|one| matches!(one, DataType::Timestamp(_, None))));
            let unit = if fine { TimeUnit::Nanosecond } else { TimeUnit::Microsecond };
            DataType::Timestamp(unit, (!local).then(|| "UTC".into()))
        }
        _ => return Ok(logical),
    };
    if wanted == found { Ok(logical) } else { Ok(Logical::Cast(Cast::new(Box::new(logical), wanted))) }
}

/// Whether it is null whatever the row, in a type that was asked for.
fn is_null(logical: &Logical) -> bool {
    match logical {
        Logical::Literal(value, _) => value.is_null(),
        Logical::ScalarFunction(call) if call.func.name() == "arrow_cast" => {
            call.args.first().is_some_and(is_null)
        }
        _ => false,
    }
}

/// Makes integer arithmetic fail on overflow, where DataFusion by itself wraps around.
fn overflow_fails(
    physical: Arc<dyn PhysicalExpr>,
    schema: &SchemaRef,
) -> Result<Arc<dyn PhysicalExpr>, DataFusionError> {
    let check = |node: Arc<dyn PhysicalExpr>| {
        let data_type = node.data_type(schema)?;
        if !data_type.is_integer() {
            return Ok(Transformed::no(node));
        }
        let checked = |left, op, right| {
            let checked = BinaryExpr::new(left, op, right).with_fail_on_overflow(true);
            Ok(Transformed::yes(Arc::new(checked) as Arc<dyn PhysicalExpr>))
        };
        if let Some(negative) = node.downcast_ref::<NegativeExpr>() {
            let zero = Arc::new(Literal::new(ScalarValue::new_zero(&data_type)?));
            return checked(zero, Operator::Minus, Arc::clone(negative.arg()));
        }
        match node.downcast_ref::<BinaryExpr>() {
            Some(binary) if matches!(binary.op(), Operator::Plus | Operator::Minus | Operator::Multiply) => {
                checked(Arc::clone(binary.left()), *binary.op(), Arc::clone(binary.right()))
            }
            _ => Ok(Transformed::no(node)),
        }
    };
    physical.transform_up(check).data()
}

/// The one column of `schema` that an expression reads, if it is exactly one.
pub(crate) fn only_column(physical: &Arc<dyn PhysicalExpr>) -> Option<Arc<str>> {
    let mut columns = datafusion_physical_expr::utils::collect_columns(physical).into_iter();
    let first: expressions::Column = columns.next()?;
    columns.next().is_none().then(|| first.name().into())
}
