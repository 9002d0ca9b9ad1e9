//! Validates text a buffer at a time. Arrow's reader validates each value, which costs more than receiving it.

use std::sync::Arc;

use arrow_array::cast::AsArray as _;
use arrow_array::{ArrayRef, BinaryViewArray, RecordBatch, StringViewArray};
use arrow_data::MAX_INLINE_VIEW_LEN;
use arrow_schema::{ArrowError, DataType, FieldRef, Schema, SchemaRef};
use conveyor_model::batch::record_batch;

/// The high bit of each byte that a view can hold.
const HIGH_BITS: u128 = u128::from_le_bytes([0x80; 16]) << 32;

/// The schema with which to read columns of text as bytes, which have the same layout.
pub(super) fn as_bytes(schema: &Schema) -> SchemaRef {
    let field = |field: &FieldRef| match field.data_type() {
        DataType::Utf8View => Arc::new(field.as_ref().clone().with_data_type(DataType::BinaryView)),
        _ => field.clone(),
    };
    Arc::new(Schema::new(Vec::from_iter(schema.fields().iter().map(field))))
}

/// Rows that were read with [`as_bytes`], in their own `schema`.
pub(super) fn validated(rows: &RecordBatch, schema: &SchemaRef) -> Result<RecordBatch, ArrowError> {
    let column = |(column, field): (&ArrayRef, &FieldRef)| match field.data_type() {
        DataType::Utf8View => texts(column.as_binary_view().clone()).map(|texts| Arc::new(texts) as ArrayRef),
        _ => Ok(column.clone()),
    };
    let columns = rows.columns().iter().zip(schema.fields()).map(column).collect::<Result<_, _>>()?;
    record_batch(schema.clone(), columns, rows.num_rows())
}

#[allow(unsafe_code, reason = "the safe conversion validates each view and each text again")]
fn texts(values: BinaryViewArray) -> Result<StringViewArray, ArrowError> {
    let inline = |view: &u128| if *view as u32 <= MAX_INLINE_VIEW_LEN { *view } else { 0 };
    let is_ascii = values.data_buffers().iter().all(|buffer| buffer.is_ascii())
        && values.views().iter().fold(0, |all, view| all | inline(view)) & HIGH_BITS == 0;
    if is_ascii || values.bytes_iter().all(|text| text.is_ascii() || str::from_utf8(text).is_ok()) {
        // SAFETY: every value, also under a null, is valid UTF-8.
        return Ok(unsafe { values.to_string_view_unchecked() });
    }
    values.to_string_view()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_accepts_what_arrow_accepts(
            values in prop::collection::vec(("[a-z]{0,20}|[a-zé€]{0,14}", any::<bool>()), 1..4),
            damaged in 0..30_usize,
        ) {
            let (mut values, valid): (Vec<_>, Vec<_>) = values.into_iter().map(|(text, valid)| (text.into_bytes(), valid)).unzip();
            if let Some(byte) = values[0].get_mut(damaged) {
                *byte ^= 0x80;
            }
            let (views, buffers, _) = BinaryViewArray::from_iter_values(values).into_parts();
            let values = BinaryViewArray::new(views, buffers, Some(valid.into()));
            prop_assert_eq!(texts(values.clone()).ok(), values.to_string_view().ok());
        }
    }
}
