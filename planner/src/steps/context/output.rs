//! Computes a step's output schema, both when names are checked and again after column pruning.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use arrow_schema::{DataType, Field, FieldRef, Schema, SchemaRef};
use conveyor_expr::ExprError;
use conveyor_model::Columns;
use conveyor_model::step::Op;
use conveyor_model::types::like;

use crate::codes;
use crate::steps::operation;

/// Schemas of lookup tables, by name.
pub(crate) type Tables = BTreeMap<String, SchemaRef>;

/// A schema error: the offending column if any, a code and a message.
#[derive(Debug)]
pub(crate) struct TypeError {
    pub(crate) code: &'static str,
    pub(crate) message: String,
}

impl From<ExprError> for TypeError {
    fn from(error: ExprError) -> Self {
        Self { code: error.code, message: error.message }
    }
}

pub(crate) fn type_error<T>(code: &'static str, message: String) -> Result<T, TypeError> {
    Err(TypeError { code, message })
}

/// A nullable column. All columns are nullable, since unions, lookup misses and masks can put nulls anywhere.
pub(crate) fn column(name: &str, data_type: DataType) -> FieldRef {
    Arc::new(Field::new(name, data_type, true))
}

/// Normalizes a schema: all columns nullable, and no metadata except the logical text type.
pub(crate) fn normal(schema: &Schema) -> SchemaRef {
    let fields = schema.fields().iter().map(|f| like(f.name(), f));
    Arc::new(Schema::new(fields.collect::<Vec<_>>()))
}

/// What the output schema of a step is computed from.
pub(crate) struct Input<'a> {
    pub(crate) schema: &'a SchemaRef,
    pub(crate) tables: &'a Tables,
    columns: Columns<'a>,
}

impl Input<'_> {
    pub(crate) fn field(&self, name: &str) -> Result<&FieldRef, TypeError> {
        match self.columns.get(name) {
            Some(field) => Ok(field),
            None => type_error(codes::UNKNOWN_COLUMN, format!("there is no column `{name}`")),
        }
    }

    /// All input columns, as the start of an output.
    pub(crate) fn fields(&self) -> Fields {
        let all = self.schema.fields().to_vec();
        let places = all.iter().enumerate().rev().map(|(place, field)| (field.name().clone(), place));
        Fields { places: places.collect(), all }
    }
}

/// A schema under construction.
#[derive(Default)]
pub(crate) struct Fields {
    all: Vec<FieldRef>,
    places: HashMap<String, usize>,
}

impl Fields {
    /// Replaces the column of this name in place, or appends it. Returns whether there was one.
    pub(crate) fn put(&mut self, field: FieldRef) -> bool {
        match self.places.get(field.name()) {
            Some(&place) => self.all[place] = field,
            None => {
                self.places.insert(field.name().clone(), self.all.len());
                self.all.push(field);
                return false;
            }
        }
        true
    }

    pub(crate) fn remove(&mut self, name: &str) {
        let Some(gone) = self.places.remove(name) else { return };
        self.all.remove(gone);
        self.places.values_mut().filter(|place| **place > gone).for_each(|place| *place -= 1);
    }

    pub(crate) fn into_vec(self) -> Vec<FieldRef> {
        self.all
    }

    pub(crate) fn finish(self) -> Result<SchemaRef, TypeError> {
        if self.all.is_empty() {
            return type_error(codes::NO_COLUMNS, "no column is left".into());
        }
        Ok(Arc::new(Schema::new(self.all)))
    }
}

/// The output schema of `op`.
pub(crate) fn output(op: &Op, schema: &SchemaRef, tables: &Tables) -> Result<SchemaRef, TypeError> {
    operation(op).output(&Input { schema, tables, columns: Columns::of(schema) })
}

/// The columns that an expression uses. Falls back to all if it does not compile, which typing rules out.
pub(crate) fn columns_of(sql: &str, input: &SchemaRef) -> BTreeSet<String> {
    match conveyor_expr::Expr::compile(sql, input) {
        Ok(expr) => expr.columns().clone(),
        Err(_) => input.fields().iter().map(|f| f.name().clone()).collect(),
    }
}
