//! The slow path: evaluates an expression so that every row gets either a value or an error.
//!
//! The tree mirrors the physical expression. Each node first runs its kernel strictly over its children's
//! arrays. If that fails, it reruns it in a way that identifies the rows (a safe cast, checked arithmetic or
//! bisection) and excludes them from then on. Branching nodes evaluate a branch only for the rows that take
//! it. Each error is thus found where it arises, and rows are evaluated singly only for opaque kernels.

mod branches;

use std::sync::Arc;

use self::branches::Case;
use arrow::array::{Array, ArrayRef, AsArray, RecordBatch, UInt32Array};
use arrow::compute::{and_kleene, or_kleene, take, take_record_batch};
use arrow_schema::{DataType, Field, Schema, SchemaRef};
use conveyor_model::batch::record_batch;
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::dead_letter::RowError;
use datafusion_expr::Operator;
use datafusion_physical_expr::expressions::{
    BinaryExpr, CaseExpr, CastExpr, Column, InListExpr, IsNotNullExpr, IsNullExpr, LikeExpr, Literal,
    NegativeExpr, NotExpr, TryCastExpr,
};
use datafusion_physical_expr::{PhysicalExpr, ScalarFunctionExpr};

use crate::arith::{integers, is_arithmetic};
use crate::bisect::{bisect, run, sentence};
use crate::bounded::{TooMuch, refused};
use crate::cast::lost;
use crate::coalesce::Coalesce;
use crate::compile::only_column;
use crate::expr::Evaluated;
use crate::{codes, narrow};

/// Values of all rows, null where a row failed, and the failures in ascending order.
pub(crate) struct Checked {
    pub(crate) values: ArrayRef,
    pub(crate) failures: Vec<(u32, RowError)>,
}

impl Checked {
    /// In the form that callers see.
    pub(crate) fn finish(self, data_type: &DataType) -> Evaluated {
        let failures = self.failures.into_iter().map(|(row, error)| (row as usize, error)).collect();
        debug_assert_eq!(self.values.data_type(), data_type, "the two passes agree on the type");
        Evaluated { values: self.values, failures }
    }
}

/// One node of the mirrored tree.
pub(crate) enum Node {
    /// A column or a constant: cannot fail.
    Leaf { kernel: Arc<dyn PhysicalExpr>, data_type: DataType },
    /// A kernel over the values of its arguments.
    Call(Call),
    /// AND or OR.
    Logic(Logic),
    /// CASE, which COALESCE, NVL and NVL2 have become too.
    Case(Case),
    /// The arguments and the type of a [`Coalesce`].
    Coalesce(Vec<Node>, DataType),
}

pub(crate) struct Call {
    /// Over columns `0..args.len()` of `schema`.
    kernel: Arc<dyn PhysicalExpr>,
    args: Vec<Node>,
    schema: SchemaRef,
    data_type: DataType,
    rule: Rule,
    /// The column to name in errors.
    column: Option<Arc<str>>,
    /// What it is called in messages.
    name: String,
}

/// How failing rows are found.
enum Rule {
    /// By the nulls that this safe cast makes of values.
    Cast(Arc<dyn PhysicalExpr>),
    /// By checked arithmetic.
    Arithmetic(Operator),
    /// By bisection.
    Opaque,
}

pub(crate) struct Logic {
    and: bool,
    /// A part of a condition: rows for which `left` is null do not fail on `right`.
    condition: bool,
    left: Box<Node>,
    right: Box<Node>,
}

impl Node {
    /// Mirrors an expression over `schema`. `condition`: it is a condition, see [`crate::Expr::compile_boolean`].
    pub(crate) fn new(expr: &Arc<dyn PhysicalExpr>, schema: &SchemaRef, condition: bool) -> Node {
        let data_type = expr.data_type(schema).expect("the expression was typed over this schema");
        if expr.is::<Column>() || expr.is::<Literal>() {
            return Node::Leaf { kernel: Arc::clone(expr), data_type };
        }
        if let Some(binary) = expr.downcast_ref::<BinaryExpr>()
            && matches!(binary.op(), Operator::And | Operator::Or)
        {
            let and = *binary.op() == Operator::And;
            let condition = condition && and;
            let side = |side| Box::new(Node::new(side, schema, condition));
            return Node::Logic(Logic {
                and,
                condition,
                left: side(binary.left()),
                right: side(binary.right()),
            });
        }
        if let Some(case) = expr.downcast_ref::<CaseExpr>() {
            return Node::Case(Case::new(case, schema, data_type));
        }
        if let Some(call) =
            expr.downcast_ref::<ScalarFunctionExpr>().filter(|call| call.fun().inner().is::<Coalesce>())
        {
            return Node::Coalesce(
                call.args().iter().map(|one| Node::new(one, schema, false)).collect(),
                data_type,
            );
        }
        Node::Call(Call::new(expr, schema, data_type))
    }

    /// Evaluates on all rows.
    pub(crate) fn evaluate(&self, rows: &RecordBatch) -> Result<Checked, TooMuch> {
        match self {
            Node::Leaf { kernel, data_type } => {
                let values = run(kernel, rows, data_type).expect("columns and constants do not fail");
                Ok(Checked { values, failures: Vec::new() })
            }
            Node::Call(call) => call.evaluate(rows),
            Node::Logic(logic) => logic.evaluate(rows),
            Node::Case(case) => case.evaluate(rows),
            Node::Coalesce(arguments, of) => branches::coalesce(arguments, of, rows),
        }
    }

    /// Evaluates on some rows, ascending; the failures carry the numbers of `rows`.
    fn evaluate_some(&self, rows: &RecordBatch, some: &[u32]) -> Result<Checked, TooMuch> {
        if some.len() == rows.num_rows() {
            return self.evaluate(rows);
        }
        let picked =
            take_record_batch(rows, &UInt32Array::from(some.to_vec())).expect("row numbers are within");
        let mut checked = self.evaluate(&picked)?;
        for (row, _) in &mut checked.failures {
            *row = some[*row as usize];
        }
        Ok(checked)
    }
}

impl Call {
    fn new(expr: &Arc<dyn PhysicalExpr>, schema: &SchemaRef, data_type: DataType) -> Self {
        let type_of = |e: &Arc<dyn PhysicalExpr>| e.data_type(schema).expect("typed over this schema");
        let (mut args, mut fields, mut children) = (Vec::new(), Vec::new(), Vec::new());
        let arithmetic = expr.downcast_ref::<BinaryExpr>().filter(|b| is_arithmetic(*b.op()));
        let transparent = is_transparent(expr);
        for child in expr.children() {
            // Constants stay inline: kernels are faster with them, and some functions require them.
            if !transparent || (child.is::<Literal>() && arithmetic.is_none()) {
                children.push(Arc::clone(child));
                continue;
            }
            let name = format!("c{}", args.len());
            children.push(Arc::new(Column::new(&name, args.len())));
            fields.push(Field::new(name, type_of(child), true));
            args.push(Node::new(child, schema, false));
        }
        let (kernel, schema) = if transparent {
            let kernel = Arc::clone(expr).with_new_children(children).expect("as many children as before");
            (kernel, Arc::new(Schema::new(fields)))
        } else {
            (Arc::clone(expr), Arc::clone(schema))
        };
        let narrowed = expr.downcast_ref::<ScalarFunctionExpr>().and_then(|call| narrow::strict(call.fun()));
        let (rule, blamed) = match (expr.downcast_ref::<CastExpr>(), arithmetic) {
            _ if let Some(to) = narrowed.filter(|_| !args.is_empty()) => {
                (Rule::Cast(narrow::kernel(Arc::new(Column::new("c0", 0)), to, true)), expr)
            }
            (Some(cast), _) if !args.is_empty() && !data_type.is_nested() => {
                let argument: Arc<dyn PhysicalExpr> = Arc::new(Column::new("c0", 0));
                (Rule::Cast(Arc::new(TryCastExpr::new(argument, cast.cast_type().clone()))), cast.expr())
            }
            (_, Some(binary)) => {
                let divides = matches!(binary.op(), Operator::Divide | Operator::Modulo);
                let divisor = divides && only_column(binary.right()).is_some();
                (Rule::Arithmetic(*binary.op()), if divisor { binary.right() } else { expr })
            }
            _ => (Rule::Opaque, expr),
        };
        let column = only_column(blamed);
        Call { kernel, args, schema, data_type, rule, column, name: called(expr) }
    }

    fn evaluate(&self, rows: &RecordBatch) -> Result<Checked, TooMuch> {
        if self.args.is_empty() {
            return self.apply(rows);
        }
        let (mut arrays, mut failures) = (Vec::with_capacity(self.args.len()), Vec::new());
        for arg in &self.args {
            let checked = arg.evaluate(rows)?;
            arrays.push(checked.values);
            failures = merge(failures, checked.failures);
        }
        let arguments = record_batch(Arc::clone(&self.schema), arrays, rows.num_rows())
            .expect("arguments have the types that the call was made for");
        if failures.is_empty() {
            return self.apply(&arguments);
        }
        let good = without(rows.num_rows(), &failures);
        let picked =
            take_record_batch(&arguments, &UInt32Array::from(good.clone())).expect("row numbers are within");
        let checked = self.apply(&picked)?;
        let values = scatter(&checked.values, &good, rows.num_rows());
        let here = checked.failures.into_iter().map(|(row, error)| (good[row as usize], error)).collect();
        Ok(Checked { values, failures: merge(failures, here) })
    }

    /// Runs the kernel on arguments that did not fail themselves.
    fn apply(&self, arguments: &RecordBatch) -> Result<Checked, TooMuch> {
        if let Ok(values) = run(&self.kernel, arguments, &self.data_type) {
            return Ok(Checked { values, failures: Vec::new() });
        }
        let found = match &self.rule {
            Rule::Cast(safe) => run(safe, arguments, &self.data_type)
                .ok()
                .map(|values| lost(arguments.column(0), values, self.column.as_ref())),
            Rule::Arithmetic(op) => {
                integers(*op, arguments.column(0), arguments.column(1), self.column.as_ref())
            }
            Rule::Opaque => None,
        };
        match found {
            Some(checked) if !checked.failures.is_empty() => Ok(checked),
            _ => self.search(arguments),
        }
    }

    fn search(&self, arguments: &RecordBatch) -> Result<Checked, TooMuch> {
        let (values, errors) = bisect(&self.kernel, arguments, &self.data_type)?;
        let code = match &self.rule {
            Rule::Cast(_) => codes::CAST_FAILED,
            Rule::Arithmetic(_) | Rule::Opaque => codes::EXPRESSION_FAILED,
        };
        let failures = errors.into_iter().map(|(row, error)| {
            let code = if refused(&error).is_some() { codes::VALUE_TOO_LARGE } else { code };
            let error = RowError::new(code, format!("{} failed: {}", self.name, sentence(&error)));
            (row, RowError { column: self.column.clone(), ..error })
        });
        Ok(Checked { values, failures: failures.collect() })
    }
}

impl Logic {
    fn evaluate(&self, rows: &RecordBatch) -> Result<Checked, TooMuch> {
        let left = self.left.evaluate(rows)?;
        let values = left.values.as_boolean();
        let failed: Vec<u32> = left.failures.iter().map(|(row, _)| *row).collect();
        let open: Vec<u32> = (0..rows.num_rows())
            .filter(|&row| values.is_null(row) || values.value(row) == self.and)
            .map(|row| u32::try_from(row).expect("batches have fewer than 2^32 rows"))
            .filter(|row| failed.binary_search(row).is_err())
            .collect();
        let right = self.right.evaluate_some(rows, &open)?;
        let full = scatter(&right.values, &open, rows.num_rows());
        let joined = if self.and {
            and_kleene(values, full.as_boolean())
        } else {
            or_kleene(values, full.as_boolean())
        };
        let mut failures = right.failures;
        if self.condition {
            failures.retain(|(row, _)| values.is_valid(*row as usize));
        }
        let values = joined.expect("both sides have one value a row");
        // A failed row is null: for AND and OR null and true, or null and false, could still have given a value.
        let failures = merge(left.failures, failures);
        Ok(Checked { values: blank(Arc::new(values), &failures), failures })
    }
}

/// Whether the children are plain arguments, all evaluated for each row. A kernel that we do not know (one with a lambda,
/// say) is taken whole, with its children.
fn is_transparent(expr: &Arc<dyn PhysicalExpr>) -> bool {
    expr.is::<BinaryExpr>()
        || expr.is::<CastExpr>()
        || expr.is::<TryCastExpr>()
        || expr.is::<ScalarFunctionExpr>()
        || expr.is::<NotExpr>()
        || expr.is::<IsNullExpr>()
        || expr.is::<IsNotNullExpr>()
        || expr.is::<NegativeExpr>()
        || expr.is::<LikeExpr>()
        || expr.is::<InListExpr>()
}

/// The kernel's name in messages.
fn called(expr: &Arc<dyn PhysicalExpr>) -> String {
    if let Some(function) = expr.downcast_ref::<ScalarFunctionExpr>() {
        return if function.name() == "||" { "`||`".to_owned() } else { format!("{}()", function.name()) };
    }
    if let Some(binary) = expr.downcast_ref::<BinaryExpr>() {
        return format!("`{}`", binary.op());
    }
    if expr.is::<CastExpr>() {
        return "CAST".to_owned();
    }
    "the expression".to_owned()
}

/// Merges failures; for a row that failed twice, the reason in `first` wins.
fn merge(first: Vec<(u32, RowError)>, second: Vec<(u32, RowError)>) -> Vec<(u32, RowError)> {
    if first.is_empty() {
        return second;
    }
    if second.is_empty() {
        return first;
    }
    let mut all = first;
    all.extend(second);
    // The sort is stable, so the first reason stays first.
    all.cold_sort_by_key(|(row, _)| *row);
    all.dedup_by_key(|(row, _)| *row);
    all
}

/// The rows that did not fail.
fn without(rows: usize, failures: &[(u32, RowError)]) -> Vec<u32> {
    let rows = u32::try_from(rows).expect("batches have fewer than 2^32 rows");
    let mut failed = failures.iter().map(|(row, _)| *row).peekable();
    (0..rows).filter(|row| failed.next_if_eq(row).is_none()).collect()
}

/// Puts the values of `some` rows at their places among `rows`; the others are null.
fn scatter(values: &ArrayRef, some: &[u32], rows: usize) -> ArrayRef {
    if some.len() == rows {
        return Arc::clone(values);
    }
    let mut places: Vec<Option<u32>> = vec![None; rows];
    for (place, row) in (0u32..).zip(some) {
        places[*row as usize] = Some(place);
    }
    take(values, &UInt32Array::from(places), None).expect("places are within")
}

/// The same values, null in the failed rows.
fn blank(values: ArrayRef, failures: &[(u32, RowError)]) -> ArrayRef {
    if failures.is_empty() {
        return values;
    }
    let good = without(values.len(), failures);
    let picked = take(&values, &UInt32Array::from(good.clone()), None).expect("row numbers are within");
    scatter(&picked, &good, values.len())
}
