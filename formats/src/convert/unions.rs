//! Finds a common type, if there is one, for union columns such as Avro's.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, new_null_array};
use arrow::compute::interleave;
use arrow::datatypes::{DataType, Field, FieldRef, Fields, Schema, UnionFields};
use arrow::error::ArrowError;
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::types::MEANING;

use super::canonical::canonical_field;
use super::types::common;

/// Marks a union whose members are alternative types for one value, rather than deliberately distinct.
pub(super) const CHOICE: &str = "choice";

/// The type that holds every value of these members; `None` if the distinction between them matters.
pub(super) fn widest(members: &UnionFields) -> Option<DataType> {
    let mut kinds: Vec<DataType> = members.iter().map(|(_, field)| canonical_field(field)).collect();
    kinds.retain(|kind| *kind != DataType::Null);
    if kinds.len() > 1 && kinds.iter().any(|kind| kind.is_nested() || kind.is_binary()) {
        return None;
    }
    // Text can represent all the others.
    kinds.cold_sort_by_key(|kind| *kind != DataType::Utf8View);
    let mut kinds = kinds.into_iter();
    let first = kinds.next().unwrap_or(DataType::Null);
    kinds.try_fold(first, |sum, kind| common(&sum, &kind))
}

/// Converts a union's values to the common type; a lossy conversion gives null.
pub(super) fn flatten_union(
    column: &ArrayRef,
    members: &UnionFields,
    to: &DataType,
) -> Result<ArrayRef, ArrowError> {
    let union = column.as_union();
    let wanted = Field::new("value", to.clone(), true);
    let mut parts = vec![new_null_array(to, 1)];
    let mut part_of = HashMap::new();
    for (id, field) in members.iter() {
        part_of.insert(id, parts.len());
        let part = super::convert(union.child(id), field, &wanted);
        parts.push(part.map_err(|e| ArrowError::CastError(e.to_string()))?);
    }
    let places = (0..union.len()).map(|row| match part_of.get(&union.type_id(row)) {
        Some(part) => (*part, union.value_offset(row)),
        None => (0, 0),
    });
    let parts: Vec<&dyn Array> = parts.iter().map(AsRef::as_ref).collect();
    interleave(&parts, &places.collect::<Vec<_>>())
}

/// Marks every union in a schema as a choice.
#[cfg_attr(not(feature = "avro"), expect(dead_code, reason = "only Avro has choices"))]
pub(crate) fn marked(schema: &Schema) -> Schema {
    Schema::new_with_metadata(schema.fields().iter().map(mark).collect::<Fields>(), schema.metadata().clone())
}

fn mark(field: &FieldRef) -> FieldRef {
    let mut marked = field.as_ref().clone();
    let kind = match field.data_type() {
        DataType::Union(..) => {
            marked.metadata_mut().insert(MEANING.to_owned(), CHOICE.to_owned());
            return Arc::new(marked);
        }
        DataType::List(item) => DataType::List(mark(item)),
        DataType::Map(entries, sorted) => DataType::Map(mark(entries), *sorted),
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(mark).collect()),
        other => other.clone(),
    };
    Arc::new(marked.with_data_type(kind))
}

#[cfg(test)]
mod tests {
    use arrow::array::{Int64Array, NullArray, StructArray, UnionArray};

    use super::*;

    #[test]
    fn the_null_branch_of_a_union_is_null_as_text() {
        let numbers: ArrayRef = Arc::new(Int64Array::from(vec![7]));
        let record: ArrayRef = Arc::new(StructArray::try_from(vec![("id", numbers)]).unwrap());
        let fields = [("null", DataType::Null), ("Placed", record.data_type().clone())];
        let fields = UnionFields::from_fields(fields.map(|(name, kind)| Field::new(name, kind, true)));
        let children: Vec<ArrayRef> = vec![Arc::new(NullArray::new(1)), record];
        let union = UnionArray::try_new(fields, vec![1, 0].into(), Some(vec![0, 0].into()), children);
        let texts = crate::ndjson::texts(&(Arc::new(union.unwrap()) as ArrayRef)).unwrap();
        assert_eq!(texts.iter().collect::<Vec<_>>(), [Some(r#"{"Placed":{"id":7}}"#), None]);
    }

    #[test]
    fn a_choice_has_the_type_that_takes_all_of_it() {
        use DataType::{Binary, Boolean, Date32, Float64, Int32, Int64, Null, Utf8, Utf8View};
        let record = DataType::Struct(Fields::from(vec![Field::new("a", Int64, true)]));
        for (kinds, wanted) in [
            (vec![Null, Int32, Int64], Some(Int64)),
            (vec![Int64], Some(Int64)),
            (vec![Null, Int32, Float64], Some(Float64)),
            (vec![Boolean, Int32, Utf8], Some(Utf8View)),
            (vec![Date32, Utf8], Some(Utf8View)),
            (vec![Null, record.clone()], Some(record.clone())),
            (vec![Null], Some(Null)),
            (vec![Boolean, Int32], None),
            (vec![Binary, Utf8], None),
            (vec![record, Utf8], None),
        ] {
            let fields =
                kinds.iter().enumerate().map(|(n, kind)| Field::new(n.to_string(), kind.clone(), true));
            assert_eq!(widest(&UnionFields::from_fields(fields)), wanted, "{kinds:?}");
        }
    }
}
