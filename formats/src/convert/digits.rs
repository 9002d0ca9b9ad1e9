//! Decimals with more digits than their type declares. Arrow does not check them, and prints other digits.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch, make_array};
use arrow::compute::cast;
use arrow::datatypes::{
    DECIMAL256_MAX_PRECISION, DataType, Decimal32Type, Decimal64Type, Decimal128Type, Decimal256Type,
    DecimalType, FieldRef, Schema,
};
use arrow::error::ArrowError;
use conveyor_model::simd::magnitude_bits;

use super::any_leaf;

/// Whether a decimal at any depth exceeds its precision.
pub(super) fn overflows(column: &ArrayRef) -> bool {
    any_leaf(column, &|leaf| match leaf.data_type() {
        DataType::Decimal32(precision, _) => exceeds::<Decimal32Type>(leaf, *precision),
        DataType::Decimal64(precision, _) => exceeds::<Decimal64Type>(leaf, *precision),
        DataType::Decimal128(precision, _) => {
            !is_small(leaf, *precision) && exceeds::<Decimal128Type>(leaf, *precision)
        }
        DataType::Decimal256(precision, _) => exceeds::<Decimal256Type>(leaf, *precision),
        DataType::Dictionary(..)
        | DataType::RunEndEncoded(..)
        | DataType::ListView(_)
        | DataType::LargeListView(_) => {
            leaf.to_data().child_data().iter().any(|child| overflows(&make_array(child.clone())))
        }
        _ => false,
    })
}

/// A fast test that is true for most decimals that fit.
fn is_small(leaf: &ArrayRef, precision: u8) -> bool {
    magnitude_bits(leaf.as_primitive::<Decimal128Type>().values())
        .is_some_and(|bits| 1 << bits < 10_u64.saturating_pow(precision.into()))
}

fn exceeds<T: DecimalType>(leaf: &ArrayRef, precision: u8) -> bool {
    let decimals = leaf.as_primitive::<T>();
    let bad = |value: T::Native| !T::is_valid_decimal_precision(value, precision);
    // One pass over the buffer rules out good data. The slot of a null may hold anything.
    decimals.values().iter().any(|value| bad(*value)) && decimals.iter().flatten().any(bad)
}

/// The rows with the widest decimal type in each column that exceeds its own, so that converting it to the planned
/// type finds the values that do not fit. `None` if no column does.
/// Fails if Arrow cannot convert the type.
pub(crate) fn widened(rows: &RecordBatch) -> Result<Option<RecordBatch>, ArrowError> {
    if !rows.columns().iter().any(overflows) {
        return Ok(None);
    }
    let (mut fields, mut columns) = (rows.schema_ref().fields().to_vec(), rows.columns().to_vec());
    for (field, column) in fields.iter_mut().zip(&mut columns).filter(|(_, column)| overflows(column)) {
        *field = wide_field(field);
        *column = cast(column, field.data_type())?;
    }
    RecordBatch::try_new(Arc::new(Schema::new(fields)), columns).map(Some)
}

fn wide_field(field: &FieldRef) -> FieldRef {
    Arc::new(field.as_ref().clone().with_data_type(wide(field.data_type())))
}

fn wide(kind: &DataType) -> DataType {
    match kind {
        DataType::Decimal32(_, scale)
        | DataType::Decimal64(_, scale)
        | DataType::Decimal128(_, scale)
        | DataType::Decimal256(_, scale) => DataType::Decimal256(DECIMAL256_MAX_PRECISION, *scale),
        DataType::Dictionary(_, values) => wide(values),
        DataType::RunEndEncoded(_, values) => wide(values.data_type()),
        DataType::List(item)
        | DataType::LargeList(item)
        | DataType::ListView(item)
        | DataType::LargeListView(item) => DataType::List(wide_field(item)),
        DataType::FixedSizeList(item, size) => DataType::FixedSizeList(wide_field(item), *size),
        DataType::Map(entries, sorted) => DataType::Map(wide_field(entries), *sorted),
        DataType::Struct(members) => DataType::Struct(members.iter().map(wide_field).collect()),
        other => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{Decimal64Array, Decimal128Array, ListArray, StructArray};
    use arrow::buffer::OffsetBuffer;
    use arrow::datatypes::Field;
    use conveyor_model::origin::RowIds;
    use conveyor_model::predicate::Predicate;

    use super::*;
    use crate::columnar::Columns;
    use crate::convert::{canonical, fit};
    use crate::read::{Piece, ReadRequest};
    use crate::text::testing::schema;

    fn read(rows: &RecordBatch, to: DataType) -> Piece {
        let schema = schema(&[("d", to)]);
        let wanted = ReadRequest {
            full_schema: schema.clone(),
            projection: vec!["d".into()],
            schema,
            predicate: Predicate::default(),
            batch_rows: 8,
            grows: false,
        };
        let ids = RowIds::Range { start: 0, len: rows.num_rows() };
        Columns::new(&wanted, Predicate::default()).piece(rows, &ids, 0).unwrap()
    }

    #[test]
    fn too_many_digits_are_never_cut() {
        let wide = Decimal128Array::from(vec![999, -123_456]).with_precision_and_scale(3, 2).unwrap();
        let narrow = Decimal64Array::from(vec![999, -123_456]).with_precision_and_scale(3, 2).unwrap();
        let wide: ArrayRef = Arc::new(wide);
        let item = Arc::new(Field::new("item", wide.data_type().clone(), true));
        let list = ListArray::new(item.clone(), OffsetBuffer::from_lengths([1, 1]), wide.clone(), None);
        let object = StructArray::from(vec![(item, wide.clone())]);
        for column in [wide.clone(), Arc::new(narrow), Arc::new(list), Arc::new(object)] {
            let rows = RecordBatch::try_from_iter([("d", column.clone())]).unwrap();
            let piece = read(&rows, canonical(column.data_type()));
            assert_eq!((piece.rows.num_rows(), piece.rejected.len()), (1, 1), "{column:?}");
            let letter = String::from_utf8_lossy(&piece.rejected[0].bytes);
            assert!(letter.contains("-1234.56"), "{letter}");
            assert_eq!(fit(&rows.schema(), &rows).unwrap_err().code(), "column-type");
            fit(&rows.schema(), &rows.slice(0, 1)).unwrap();
        }
        let rows = RecordBatch::try_from_iter([("d", wide.clone()), ("new", wide)]).unwrap();
        let declared = read(&rows, DataType::Decimal128(9, 2));
        assert_eq!(declared.rows.column(0).as_primitive::<Decimal128Type>().values(), &[999, -123_456]);
        assert_eq!(declared.unplanned.columns, 2);
    }
}
