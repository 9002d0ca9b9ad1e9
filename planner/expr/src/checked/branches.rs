//! The slow path of `CASE` and `coalesce`: each branch is evaluated only for the rows that take it.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, RecordBatch, UInt32Array, new_null_array};
use arrow::compute::{concat, take};
use arrow_schema::{DataType, Field, Schema, SchemaRef};
use conveyor_model::dead_letter::RowError;
use datafusion_expr::Operator;
use datafusion_physical_expr::PhysicalExpr;
use datafusion_physical_expr::expressions::{BinaryExpr, CaseExpr, Column};

use super::{Checked, Node, merge, without};
use crate::bisect::run;
use crate::bounded::TooMuch;

pub(crate) struct Case {
    base: Option<Box<Node>>,
    /// Compares the base with a WHEN value: columns 0 and 1.
    equal: Arc<dyn PhysicalExpr>,
    branches: Vec<(Node, Node)>,
    otherwise: Option<Box<Node>>,
    data_type: DataType,
}

impl Case {
    pub(super) fn new(case: &CaseExpr, schema: &SchemaRef, data_type: DataType) -> Self {
        let node = |e: &Arc<dyn PhysicalExpr>| Node::new(e, schema, false);
        let equal =
            BinaryExpr::new(Arc::new(Column::new("c0", 0)), Operator::Eq, Arc::new(Column::new("c1", 1)));
        Case {
            base: case.expr().map(|e| Box::new(node(e))),
            equal: Arc::new(equal),
            branches: case.when_then_expr().iter().map(|(when, then)| (node(when), node(then))).collect(),
            otherwise: case.else_expr().map(|e| Box::new(node(e))),
            data_type,
        }
    }

    pub(super) fn evaluate(&self, rows: &RecordBatch) -> Result<Checked, TooMuch> {
        let base = self.base.as_ref().map(|base| base.evaluate(rows)).transpose()?;
        let (base, mut failures) = match base {
            Some(checked) => (Some(checked.values), checked.failures),
            None => (None, Vec::new()),
        };
        let mut open = without(rows.num_rows(), &failures);
        let mut unmatched = Vec::new();
        if let Some(base) = &base {
            // Null equals nothing: such a row goes straight to ELSE, and no WHEN is evaluated for it.
            (unmatched, open) = open.into_iter().partition(|row| base.is_null(*row as usize));
        }
        let mut parts = Parts::new(rows.num_rows(), &self.data_type);
        for (when, then) in &self.branches {
            if open.is_empty() {
                break;
            }
            let tested = when.evaluate_some(rows, &open)?;
            let hit = match &base {
                Some(base) => self.matches(base, &open, tested.values),
                None => tested.values.as_boolean().clone(),
            };
            let failed: Vec<u32> = tested.failures.iter().map(|(row, _)| *row).collect();
            let is_hit = |place: usize| hit.is_valid(place) && hit.value(place);
            let taken: Vec<u32> =
                open.iter().enumerate().filter(|(place, _)| is_hit(*place)).map(|(_, row)| *row).collect();
            let rest = open.iter().enumerate().filter(|(place, _)| !is_hit(*place)).map(|(_, row)| *row);
            open = rest.filter(|row| failed.binary_search(row).is_err()).collect();
            failures = merge(failures, tested.failures);
            if !taken.is_empty() {
                failures = merge(failures, parts.add(then, rows, &taken)?);
            }
        }
        open.extend(unmatched);
        open.sort_unstable();
        if let Some(otherwise) = &self.otherwise
            && !open.is_empty()
        {
            failures = merge(failures, parts.add(otherwise, rows, &open)?);
        }
        Ok(Checked { values: parts.join(), failures })
    }

    /// Whether the base equals the WHEN values, for the rows `open`; a failed WHEN value is null and equals nothing.
    fn matches(&self, base: &ArrayRef, open: &[u32], when: ArrayRef) -> BooleanArray {
        let base = take(base, &UInt32Array::from(open.to_vec()), None).expect("row numbers are within");
        let fields = vec![
            Field::new("c0", base.data_type().clone(), true),
            Field::new("c1", when.data_type().clone(), true),
        ];
        let pairs = RecordBatch::try_new(Arc::new(Schema::new(fields)), vec![base, when])
            .expect("two columns of one length");
        let equal =
            run(&self.equal, &pairs, &DataType::Boolean).expect("planning made the two types comparable");
        equal.as_boolean().clone()
    }
}

/// Values of disjoint groups of rows, combined at the end.
struct Parts {
    arrays: Vec<ArrayRef>,
    /// Each row's index in the concatenated arrays.
    places: Vec<Option<u32>>,
    filled: u32,
    data_type: DataType,
}

impl Parts {
    fn new(rows: usize, data_type: &DataType) -> Self {
        Self { arrays: Vec::new(), places: vec![None; rows], filled: 0, data_type: data_type.clone() }
    }

    fn add(
        &mut self,
        node: &Node,
        rows: &RecordBatch,
        some: &[u32],
    ) -> Result<Vec<(u32, RowError)>, TooMuch> {
        let checked = node.evaluate_some(rows, some)?;
        let values = if checked.values.data_type() == &self.data_type {
            checked.values
        } else {
            arrow::compute::cast(&checked.values, &self.data_type)
                .expect("planning gave all branches one type")
        };
        for row in some {
            self.places[*row as usize] = Some(self.filled);
            self.filled += 1;
        }
        self.arrays.push(values);
        Ok(checked.failures)
    }

    fn join(self) -> ArrayRef {
        if self.arrays.is_empty() {
            return new_null_array(&self.data_type, self.places.len());
        }
        let arrays: Vec<_> = self.arrays.iter().map(AsRef::as_ref).collect();
        let all = concat(&arrays).expect("branches have one type");
        take(&all, &UInt32Array::from(self.places), None).expect("places are within")
    }
}

pub(super) fn coalesce(arguments: &[Node], of: &DataType, rows: &RecordBatch) -> Result<Checked, TooMuch> {
    let (mut parts, mut open, mut failures) =
        (Parts::new(rows.num_rows(), of), without(rows.num_rows(), &[]), Vec::new());
    for argument in arguments {
        if open.is_empty() {
            break;
        }
        failures = merge(failures, parts.add(argument, rows, &open)?);
        let nulls = parts.arrays.last().and_then(|values| values.logical_nulls());
        let is_open = |(place, row): &(usize, u32)| {
            nulls.as_ref().is_some_and(|nulls| nulls.is_null(*place))
                && failures.binary_search_by_key(row, |(row, _)| *row).is_err()
        };
        open = open.into_iter().enumerate().filter(is_open).map(|(_, row)| row).collect();
    }
    Ok(Checked { values: parts.join(), failures })
}
