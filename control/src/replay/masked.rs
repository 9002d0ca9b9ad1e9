//! Masks the corrected values of rows that re-enter after a `mask`. A row is refused if that cannot be done exactly once.

#[cfg(test)]
mod tests;
mod trace;

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::array::{Array as _, ArrayRef, AsArray as _, BooleanArray, RecordBatch};
use arrow::compute::cast;
use arrow::compute::kernels::zip::zip;
use arrow::datatypes::DataType;
use arrow::util::display::array_value_to_string;
use conveyor_engine::operators::{is_digest, mask_values};
use conveyor_model::Result;
use conveyor_model::mask::MaskTarget;
use conveyor_model::plan::Plan;
use conveyor_model::secret::Secrets;
use conveyor_model::step::MaskMethod;
use conveyor_store::dlq::schema::ROW_JSON;
use conveyor_store::dlq::{json_rows, retype};

use self::trace::{Columns, Masking, Rule};
use super::derived::changed;
use super::plan::Entry;
use super::sql_correction::{SqlCorrection, Unfit, with_column};
use crate::letters::fields::unbuilt;

/// The masks that rows have passed.
pub(super) struct Masked {
    columns: Columns,
    secrets: Arc<dyn Secrets>,
}

/// The correction of one masked column.
struct Edit<'a> {
    name: &'a str,
    /// The rows before the correction.
    old: &'a RecordBatch,
    given: &'a ArrayRef,
    /// The rows that have another value than before.
    rows: Vec<usize>,
    /// The columns that the given values were computed from.
    inputs: BTreeSet<String>,
}

/// What a corrected value is to one mask.
enum Given {
    Clear,
    Masked,
    Ambiguous,
}

impl Masked {
    /// `None` if the rows that re-enter here have no masked column.
    pub(super) fn at(plan: &Plan, entry: &Entry, secrets: Arc<dyn Secrets>) -> Option<Self> {
        let columns = trace::at(plan, entry);
        (!columns.is_empty()).then_some(Self { columns, secrets })
    }

    /// Masks the new values of corrected dead letters.
    pub(super) fn update(
        &self,
        before: &RecordBatch,
        after: RecordBatch,
        correction: Option<&SqlCorrection>,
    ) -> Result<(RecordBatch, Unfit)> {
        let mut unfit = Unfit::new();
        if before[ROW_JSON].as_ref() == after[ROW_JSON].as_ref() {
            return Ok((after, unfit));
        }
        let Some(old) = retype(before)? else { return Ok((after, unfit)) };
        let Some(mut new) = retype(&after)? else { return Ok((after, unfit)) };
        for name in self.columns.keys() {
            let Some(given) = new.column_by_name(name) else { continue };
            let is_changed = changed(&old, &new, name);
            let rows =
                Vec::from_iter((0..given.len()).filter(|row| is_changed(*row) && given.is_valid(*row)));
            let inputs = correction.map(|sql| sql.inputs_of(name)).unwrap_or_default();
            let values = self.column(&Edit { name, old: &old, given, rows, inputs }, &mut unfit)?;
            new = with_column(&new, name, values)?;
        }
        let objects = cast(&json_rows(&new)?, &DataType::Utf8View).map_err(unbuilt)?;
        Ok((with_column(&after, ROW_JSON, objects)?, unfit))
    }

    /// The column with its clear values masked. No reason in `unfit` quotes a value.
    fn column(&self, edit: &Edit<'_>, unfit: &mut Unfit) -> Result<ArrayRef> {
        let name = edit.name;
        let mut values = edit.given.clone();
        let mut refuse = |row: usize, why: &str| {
            unfit.entry(row).or_insert_with(|| format!("`{name}` is masked, and {why}"));
        };
        let Masking::Known(rules) = &self.columns[name] else {
            let why = "a replay cannot repeat the steps that made it: correct the column that it comes from, or the source's data";
            edit.rows.iter().for_each(|row| refuse(*row, why));
            return Ok(values);
        };
        for rule in rules {
            let clear = match &rule.clear_type {
                Some(of) if !of.is_nested() => cast(&values, of).map_err(unbuilt)?,
                _ => values.clone(),
            };
            let mut is_clear = vec![false; values.len()];
            for &row in &edit.rows {
                match self.classify(edit, rule, row) {
                    Given::Clear if clear.is_null(row) && values.is_valid(row) => {
                        refuse(row, "its new value does not fit the type that it had before the mask");
                    }
                    Given::Clear => is_clear[row] = true,
                    Given::Masked => {}
                    Given::Ambiguous => {
                        refuse(row, "its new value may be masked already: give the whole value in clear text")
                    }
                }
            }
            if is_clear.contains(&true) {
                let key = rule.key.as_ref().map(|key| self.secrets.resolve(key)).transpose()?;
                let target = MaskTarget {
                    column: name.to_owned(),
                    path: rule.path.clone(),
                    method: rule.method.clone(),
                };
                let masked = mask_values(&clear, &target, key.as_deref())?;
                let masked = cast(&masked, values.data_type()).map_err(unbuilt)?;
                values = zip(&BooleanArray::from(is_clear), &masked, &values).map_err(unbuilt)?;
            }
        }
        Ok(values)
    }

    fn classify(&self, edit: &Edit<'_>, rule: &Rule, row: usize) -> Given {
        let stored = |name: &str, path: &[String]| {
            edit.old.column_by_name(name).map(|values| texts(values, row, path)).unwrap_or_default()
        };
        let given = texts(edit.given, row, &rule.path);
        let alike = self.columns.iter().filter(|(_, masking)| **masking == self.columns[edit.name]);
        let masked = BTreeSet::from_iter(alike.flat_map(|(name, _)| stored(name, &rule.path)));
        if given.iter().all(|text| masked.contains(text)) {
            return Given::Masked;
        }
        // The other methods leave their own results as they are.
        if !matches!(rule.method, MaskMethod::Hash | MaskMethod::Tokenize) {
            return Given::Clear;
        }
        // An expression for a struct reads the old struct to keep its other members.
        let reads_masked = rule.path.is_empty()
            && edit
                .inputs
                .iter()
                .any(|name| self.columns.contains_key(name) && !stored(name, &[]).is_empty());
        if reads_masked || given.iter().any(|text| is_digest(text, &rule.method)) {
            Given::Ambiguous
        } else {
            Given::Clear
        }
    }
}

/// The values that one row has at a path, without nulls. Lists on the way are entered.
fn texts(values: &ArrayRef, row: usize, path: &[String]) -> Vec<String> {
    if values.is_null(row) {
        return Vec::new();
    }
    let items = match (values.data_type(), path) {
        (DataType::List(_), _) => values.as_list::<i32>().value(row),
        (DataType::LargeList(_), _) => values.as_list::<i64>().value(row),
        (DataType::FixedSizeList(..), _) => values.as_fixed_size_list().value(row),
        (DataType::Struct(_), [name, rest @ ..]) => {
            let member = values.as_struct().column_by_name(name);
            return member.map(|member| texts(member, row, rest)).unwrap_or_default();
        }
        _ => return vec![array_value_to_string(values, row).unwrap_or_default()],
    };
    (0..items.len()).flat_map(|item| texts(&items, item, path)).collect()
}
