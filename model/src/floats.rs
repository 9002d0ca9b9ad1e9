//! Float canonicalization: -0.0 becomes 0.0, and every NaN becomes one NaN that sorts after all numbers.
//!
//! This is SQL's ordering. Arrow's comparisons and row encoding use the bit pattern, where zero has two forms
//! and NaN many: a computed NaN may sort before all numbers and a parsed one after them. Canonicalize floats
//! before comparing them, hashing them or using them as keys.

use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::{ArrowPrimitiveType, Float32Type, Float64Type};
use arrow_array::{Array, ArrayRef, make_array};
use arrow_schema::DataType;

/// A float type in which equal values can have different bits.
trait Form: Copy {
    /// 0 if the value is canonical, non-zero otherwise.
    fn other(self) -> u64;
    /// The canonical value.
    fn one(self) -> Self;
}

/// The NaN is spelled out: it is part of stored keys and hashes, and a compiler's could change.
macro_rules! form {
    ($float:ty, $nan:literal) => {
        impl Form for $float {
            fn other(self) -> u64 {
                // Branch-free, so that it vectorizes.
                let bits = self.to_bits();
                let zero = if self == 0.0 { bits } else { 0 };
                let nan = if self.is_nan() { bits ^ $nan } else { 0 };
                u64::from(zero | nan)
            }

            fn one(self) -> Self {
                // -0.0 + 0.0 is 0.0.
                if self.is_nan() { <$float>::from_bits($nan) } else { self + 0.0 }
            }
        }
    };
}
form!(f32, 0x7fc0_0000);
form!(f64, 0x7ff8_0000_0000_0000);

/// Canonicalizes all floats, including those inside lists and structs.
///
/// Columns that have no floats or are already canonical are returned unchanged.
pub fn canonical(values: &ArrayRef) -> ArrayRef {
    match values.data_type() {
        DataType::Float32 => primitive::<Float32Type>(values),
        DataType::Float64 => primitive::<Float64Type>(values),
        other if within(other) => nested(values),
        _ => Arc::clone(values),
    }
}

/// Whether this type is or contains a float.
pub fn within(data_type: &DataType) -> bool {
    match data_type {
        DataType::Float32 | DataType::Float64 => true,
        DataType::List(field)
        | DataType::LargeList(field)
        | DataType::FixedSizeList(field, _)
        | DataType::ListView(field)
        | DataType::LargeListView(field)
        | DataType::Map(field, _) => within(field.data_type()),
        DataType::Struct(fields) => fields.iter().any(|field| within(field.data_type())),
        DataType::Dictionary(_, values) => within(values),
        DataType::RunEndEncoded(_, values) => within(values.data_type()),
        _ => false,
    }
}

fn primitive<T: ArrowPrimitiveType<Native: Form>>(values: &ArrayRef) -> ArrayRef {
    let floats = values.as_primitive::<T>();
    if floats.values().iter().fold(0, |any, value| any | value.other()) == 0 {
        return Arc::clone(values);
    }
    Arc::new(floats.unary::<_, T>(Form::one))
}

fn nested(values: &ArrayRef) -> ArrayRef {
    let data = values.to_data();
    let before: Vec<ArrayRef> = data.child_data().iter().map(|child| make_array(child.clone())).collect();
    let after: Vec<ArrayRef> = before.iter().map(canonical).collect();
    if before.iter().zip(&after).all(|(before, after)| Arc::ptr_eq(before, after)) {
        return Arc::clone(values);
    }
    let children = after.iter().map(|child| child.to_data()).collect();
    let made = data.into_builder().child_data(children).build();
    make_array(made.expect("children of the same types and lengths as before"))
}

#[cfg(test)]
mod tests {
    use arrow_array::{Float64Array, Int64Array, ListArray, StructArray};
    use arrow_schema::{Field, Fields};

    use super::*;

    /// The results of 0/0 on different processors (with and without sign), and a NaN with a payload.
    const NANS: [u64; 3] = [0xfff8_0000_0000_0000, 0x7ff8_0000_0000_0000, 0x7ff8_0000_0000_0007];

    fn odd() -> ArrayRef {
        let nans = NANS.map(|bits| Some(f64::from_bits(bits)));
        let all = [Some(-0.0), Some(0.0), None, Some(-1.5), Some(f64::NEG_INFINITY)];
        Arc::new(all.into_iter().chain(nans).collect::<Float64Array>())
    }

    fn bits(values: &ArrayRef) -> Vec<Option<u64>> {
        values.as_primitive::<Float64Type>().iter().map(|value| value.map(f64::to_bits)).collect()
    }

    fn expected() -> Vec<Option<u64>> {
        let all = [Some(0.0), Some(0.0), None, Some(-1.5), Some(f64::NEG_INFINITY)];
        all.map(|value| value.map(f64::to_bits)).into_iter().chain([Some(NANS[1]); 3]).collect()
    }

    #[test]
    fn equal_floats_have_one_form() {
        let once = canonical(&odd());
        assert_eq!(bits(&once), expected());
        assert!(Arc::ptr_eq(&once, &canonical(&once)), "nothing is copied where nothing is to do");
        let small: ArrayRef = Arc::new(arrow_array::Float32Array::from(vec![-0.0, f32::NAN, -f32::NAN, 1.0]));
        let small = canonical(&small);
        let small: Vec<u32> =
            small.as_primitive::<Float32Type>().values().iter().map(|v| v.to_bits()).collect();
        assert_eq!(small, [0.0, f32::NAN, f32::NAN, 1.0].map(f32::to_bits));
    }

    #[test]
    fn floats_within_lists_and_structs_count_too() {
        let floats = odd();
        let field = Arc::new(Field::new("item", DataType::Float64, true));
        let offsets = arrow_buffer::OffsetBuffer::new(vec![0, 2, 2, 8].into());
        let list: ArrayRef = Arc::new(ListArray::new(field, offsets, floats, None));
        let fields = Fields::from(vec![Field::new("l", list.data_type().clone(), true)]);
        let row: ArrayRef = Arc::new(StructArray::new(fields, vec![list], None));
        let made = canonical(&row.slice(1, 2));
        assert_eq!(made.len(), 2);
        let list = made.as_struct().column(0).as_list::<i32>().clone();
        assert_eq!((list.value(0).len(), bits(&list.value(1))), (0, expected()[2..].to_vec()));
        assert!(Arc::ptr_eq(&made, &canonical(&made)));
    }

    #[test]
    fn other_columns_are_left_alone() {
        let numbers: ArrayRef = Arc::new(Int64Array::from(vec![1, -1]));
        assert!(Arc::ptr_eq(&numbers, &canonical(&numbers)));
    }
}
