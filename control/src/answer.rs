//! Turns rows into the JSON of an answer, within a limit in bytes.

use arrow::array::{Array, AsArray, RecordBatch};
use arrow::datatypes::{DataType, Schema};
use arrow::util::display::array_value_to_string;
use conveyor_api::graph::Column;
use conveyor_api::rows::Rows;
use conveyor_model::types::type_name;
use serde::Serialize;
use serde_json::{Number, Value};

use crate::letters::readable::shown;

/// Maximum bytes of the rows in an answer. It shares a stream with the sidecar's heartbeats.
pub(crate) const MAX_BYTES: usize = 1 << 20;
/// The largest integer up to which a double holds them all.
const MAX_EXACT: u64 = (1 << 53) - 1;

/// An answer that is being filled.
pub(crate) struct Table {
    pub(crate) answer: Rows,
    limit: usize,
    bytes: usize,
}

impl Table {
    pub(crate) fn new(schema: &Schema, limit: usize) -> Self {
        Self { answer: Rows { columns: columns(schema), ..Rows::default() }, limit, bytes: 0 }
    }

    /// Adds rows, except those that no answer can hold. Returns false once the answer is full.
    pub(crate) fn add(&mut self, batch: &RecordBatch) -> bool {
        for index in 0..batch.num_rows() {
            let Some((values, bytes)) = row(batch, index) else {
                self.answer.truncated = true;
                continue;
            };
            self.bytes += bytes;
            if self.answer.rows.len() == self.limit || self.bytes > MAX_BYTES {
                self.answer.truncated = true;
                return false;
            }
            self.answer.rows.push(values);
        }
        true
    }
}

pub(crate) fn json(answer: impl Serialize) -> Vec<u8> {
    serde_json::to_vec(&answer).expect("answers are JSON with text keys")
}

pub(crate) fn columns(schema: &Schema) -> Vec<Column> {
    let fields = schema.fields().iter();
    fields.map(|f| Column { name: f.name().clone(), type_name: type_name(f.data_type()) }).collect()
}

/// The values of a row and their size as JSON; `None` if that exceeds [`MAX_BYTES`].
pub(crate) fn row(batch: &RecordBatch, index: usize) -> Option<(Vec<Value>, usize)> {
    let mut room = MAX_BYTES;
    let values =
        batch.columns().iter().map(|column| value(column, index, &mut room)).collect::<Option<Vec<_>>>()?;
    let bytes = json(&values).len() + 1;
    (bytes <= MAX_BYTES).then_some((values, bytes))
}

/// One value, whose minimum size is taken from `room`; `None` if that does not suffice.
pub(crate) fn value(array: &dyn Array, at: usize, room: &mut usize) -> Option<Value> {
    *room = room.checked_sub(1)?;
    let mut list =
        |items: &dyn Array| (0..items.len()).map(|item| value(items, item, room)).collect::<Option<Value>>();
    let kind = array.data_type();
    let text = match kind {
        _ if kind.is_null() || array.is_null(at) => return Some(Value::Null),
        DataType::Boolean => return Some(array.as_boolean().value(at).into()),
        DataType::List(_) => return list(&array.as_list::<i32>().value(at)),
        DataType::LargeList(_) => return list(&array.as_list::<i64>().value(at)),
        DataType::FixedSizeList(..) => return list(&array.as_fixed_size_list().value(at)),
        DataType::Map(..) => return list(&array.as_map().value(at)),
        DataType::Struct(fields) => {
            let members = fields.iter().zip(array.as_struct().columns()).map(|(field, member)| {
                *room = room.checked_sub(field.name().len())?;
                Some((field.name().clone(), value(member, at, room)?))
            });
            return members.collect();
        }
        DataType::Binary => shown(array.as_binary::<i32>().value(at)).into_owned(),
        DataType::LargeBinary => shown(array.as_binary::<i64>().value(at)).into_owned(),
        DataType::BinaryView => shown(array.as_binary_view().value(at)).into_owned(),
        _ => array_value_to_string(array, at).unwrap_or_else(|error| error.to_string()),
    };
    *room = room.checked_sub(text.len())?;
    let number = match kind {
        _ if kind.is_integer() => {
            text.parse::<i64>().ok().filter(|n| n.unsigned_abs() <= MAX_EXACT).map(Number::from)
        }
        _ if kind.is_floating() => text.parse().ok().and_then(Number::from_f64),
        _ => None,
    };
    Some(number.map_or(Value::String(text), Value::Number))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{
        ArrayRef, BinaryArray, Decimal128Array, Float64Array, Int64Array, ListArray, StringArray,
    };
    use arrow::datatypes::Int64Type;
    use serde_json::json;

    use super::*;

    fn answer(columns: Vec<ArrayRef>) -> Rows {
        let batch = RecordBatch::try_from_iter(columns.into_iter().map(|column| ("c", column))).unwrap();
        let mut table = Table::new(&batch.schema(), 10);
        table.add(&batch);
        table.answer
    }

    #[test]
    fn what_a_double_cannot_hold_is_text() {
        let rows = answer(vec![
            Arc::new(Int64Array::from(vec![-7, 1 << 53])),
            Arc::new(Float64Array::from(vec![0.5, f64::NAN])),
            Arc::new(Decimal128Array::from(vec![Some(150), None]).with_precision_and_scale(5, 2).unwrap()),
            Arc::new(BinaryArray::from(vec![&b"a"[..], b"\xff"])),
            Arc::new(ListArray::from_iter_primitive::<Int64Type, _, _>([Some([Some(1), None]), None])),
        ]);
        let expected =
            json!([[-7, 0.5, "1.50", "a", [1, null]], ["9007199254740992", "NaN", null, "ff", null]]);
        assert_eq!((json!(rows.rows), rows.truncated), (expected, false));
    }

    #[test]
    fn a_row_that_is_too_large_does_not_hide_the_others() {
        let texts = [MAX_BYTES, 1, MAX_BYTES / 2, MAX_BYTES / 2, 2].map(|length| "x".repeat(length));
        let rows = answer(vec![Arc::new(StringArray::from_iter_values(texts))]);
        let lengths: Vec<_> = rows.rows.iter().map(|row| row[0].as_str().unwrap().len()).collect();
        assert_eq!((lengths, rows.truncated), (vec![1, MAX_BYTES / 2], true));
    }
}
