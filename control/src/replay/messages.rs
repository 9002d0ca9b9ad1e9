//! Applies the corrections of a row's columns to its message, which is what a JSON sink writes.

use std::sync::Arc;

use arrow::array::{AsArray as _, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::DataType;
use conveyor_formats::ndjson::patch::{Message, Messages, Place, Values};
use conveyor_model::Result;
use conveyor_model::message::{MESSAGE, is_hidden};
use conveyor_store::dlq::schema::ROW_JSON;
use conveyor_store::dlq::{json_rows, retype};

use super::derived::changed;
use super::sql_correction::{Unfit, with_column};
use crate::letters::fields::unbuilt;

/// Writes the corrected values of dead letters into their messages. A record that has never been a row has no earlier values, so
/// the fields count for which `is_assigned` holds.
pub(super) fn update(
    before: &RecordBatch,
    after: RecordBatch,
    is_assigned: impl Fn(&str) -> bool,
) -> Result<(RecordBatch, Unfit)> {
    let mut unfit = Unfit::new();
    if before[ROW_JSON].as_ref() == after[ROW_JSON].as_ref() {
        return Ok((after, unfit));
    }
    let Some(new) = retype(&after)? else { return Ok((after, unfit)) };
    let Some(texts) = new.column_by_name(MESSAGE).and_then(|texts| texts.as_string_view_opt()) else {
        return Ok((after, unfit));
    };
    let old = retype(before)?;
    let corrected_rows = |name: &str| match &old {
        Some(old) => Vec::from_iter((0..new.num_rows()).map(changed(old, &new, name))),
        None => vec![is_assigned(name); new.num_rows()],
    };
    let mut corrections = Vec::new();
    for (field, values) in new.schema_ref().fields().iter().zip(new.columns()) {
        let (name, rows) = (field.name(), corrected_rows(field.name()));
        if !is_hidden(name) && rows.contains(&true) {
            corrections.push((Place::new(std::slice::from_ref(name)), Values::new(name, values)?, rows));
        }
    }
    let (is_edited, mut messages) = (corrected_rows(MESSAGE), Messages::default());
    for (row, text) in texts.iter().map(Option::unwrap_or_default).enumerate() {
        let correct = |message: &mut Message<'_>| {
            let mut own = corrections.iter().filter(|(.., rows)| rows[row]);
            own.try_for_each(|(place, values, _)| message.set(place, values.get(row)?, false))
        };
        let refusal = match is_edited[row] {
            // Its columns would be outdated, and it could have values that a mask has hidden.
            true => Some(format!("`{MESSAGE}` cannot be corrected as a whole: correct its fields")),
            false => messages.push(text, correct).err().map(|error| error.message),
        };
        if let Some(why) = refusal {
            unfit.insert(row, why);
            messages.push(text, |_| Ok(())).expect("a copy cannot fail");
        }
    }
    let new = with_column(&new, MESSAGE, Arc::new(messages.finish()?))?;
    let objects = cast(&json_rows(&new)?, &DataType::Utf8View).map_err(unbuilt)?;
    Ok((with_column(&after, ROW_JSON, objects)?, unfit))
}
