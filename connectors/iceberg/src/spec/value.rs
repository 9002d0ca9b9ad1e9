//! Single values of partitions and bounds, and their binary forms.

use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray as _, BinaryArray, BooleanArray, Decimal128Array, Float64Array, Int32Array,
    Int64Array, new_null_array,
};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Decimal128Type, Float64Type, Int64Type};
use arrow::error::ArrowError;
use conveyor_data_files::avro::by_id::Datum;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::types::Type;

/// Values of one type have the order that bounds use. A value stays the same when its type is widened.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Value {
    Null,
    Bool(bool),
    /// Also dates and times.
    Int(i64),
    /// The bits of a double, after [`ordered`].
    Float(i64),
    /// Without its scale.
    Decimal(i128),
    /// Also text and UUIDs.
    Bytes(Vec<u8>),
}

/// Makes the bits of doubles compare as the doubles do, with -0 before 0. It is its own inverse.
fn ordered(bits: i64) -> i64 {
    bits ^ ((bits >> 63) as u64 >> 1) as i64
}

fn double(bits: i64) -> f64 {
    f64::from_bits(ordered(bits) as u64)
}

/// The bytes that hold any decimal of so many digits.
fn decimal_bytes(digits: u8) -> usize {
    (1..16).find(|bytes| 1_u128 << (8 * bytes - 1) > 10_u128.pow(digits.into())).unwrap_or(16)
}

impl Value {
    pub(crate) fn float(number: f64) -> Self {
        Self::Float(ordered(if number.is_nan() { f64::NAN } else { number }.to_bits() as i64))
    }

    pub(crate) fn is_nan(&self) -> bool {
        matches!(self, Self::Float(bits) if double(*bits).is_nan())
    }

    /// The values of a column with the type [`Type::arrow`].
    pub(crate) fn all(column: &ArrayRef) -> Result<Vec<Self>, ArrowError> {
        fn each<T>(values: impl IntoIterator<Item = Option<T>>, value: impl Fn(T) -> Value) -> Vec<Value> {
            values.into_iter().map(|one| one.map_or(Value::Null, &value)).collect()
        }
        Ok(match column.data_type() {
            DataType::Boolean => each(column.as_boolean(), Self::Bool),
            DataType::Decimal128(..) => each(column.as_primitive::<Decimal128Type>(), Self::Decimal),
            DataType::Float32 | DataType::Float64 => {
                each(cast(column, &DataType::Float64)?.as_primitive::<Float64Type>(), Self::float)
            }
            DataType::Utf8View => each(column.as_string_view(), |text| Self::Bytes(text.into())),
            DataType::Binary => each(column.as_binary::<i32>(), |bytes| Self::Bytes(bytes.into())),
            DataType::FixedSizeBinary(_) => {
                each(column.as_fixed_size_binary(), |bytes| Self::Bytes(bytes.into()))
            }
            _ => each(cast(column, &DataType::Int64)?.as_primitive::<Int64Type>(), Self::Int),
        })
    }

    /// A column with this one value.
    pub(crate) fn column(&self, kind: &Type) -> Result<ArrayRef, ArrowError> {
        let plain: ArrayRef = match (self, kind) {
            (Self::Null, _) => return Ok(new_null_array(&kind.arrow(), 1)),
            (Self::Bool(value), _) => Arc::new(BooleanArray::from(vec![*value])),
            (Self::Int(days), Type::Date) => Arc::new(Int32Array::from(vec![*days as i32])),
            (Self::Int(number), _) => Arc::new(Int64Array::from(vec![*number])),
            (Self::Float(bits), _) => Arc::new(Float64Array::from(vec![double(*bits)])),
            (Self::Decimal(number), Type::Decimal(digits, scale)) => {
                Arc::new(Decimal128Array::from(vec![*number]).with_precision_and_scale(*digits, *scale)?)
            }
            _ => Arc::new(BinaryArray::from_vec(vec![&self.to_bytes(kind)])),
        };
        cast(&plain, &kind.arrow())
    }

    /// The specification's binary form of a single value.
    pub(crate) fn to_bytes(&self, kind: &Type) -> Vec<u8> {
        match (self, kind) {
            (Self::Null, _) => Vec::new(),
            (Self::Bool(value), _) => vec![u8::from(*value)],
            (Self::Int(number), Type::Int | Type::Date) => (*number as i32).to_le_bytes().into(),
            (Self::Int(number), _) => number.to_le_bytes().into(),
            (Self::Float(bits), Type::Float) => (double(*bits) as f32).to_le_bytes().into(),
            (Self::Float(bits), _) => double(*bits).to_le_bytes().into(),
            (Self::Decimal(number), _) => {
                let repeated_signs = (number ^ (number >> 127)).leading_zeros() as usize - 1;
                number.to_be_bytes()[repeated_signs / 8..].into()
            }
            (Self::Bytes(bytes), _) => bytes.clone(),
        }
    }

    /// The inverse, also for bytes from before the type was widened. `None` if they mean nothing in this type.
    pub(crate) fn from_bytes(bytes: &[u8], kind: &Type) -> Option<Self> {
        Some(match (kind, bytes.len()) {
            (Type::Boolean, 1) => Self::Bool(bytes[0] != 0),
            (Type::Int | Type::Long | Type::Date, 4) => {
                Self::Int(i32::from_le_bytes(bytes.try_into().ok()?).into())
            }
            (Type::Long | Type::Time | Type::Timestamp { .. }, 8) => {
                Self::Int(i64::from_le_bytes(bytes.try_into().ok()?))
            }
            (Type::Float | Type::Double, 4) => Self::float(f32::from_le_bytes(bytes.try_into().ok()?).into()),
            (Type::Double, 8) => Self::float(f64::from_le_bytes(bytes.try_into().ok()?)),
            (Type::Decimal(..), 1..=16) => Self::Decimal(
                bytes[1..]
                    .iter()
                    .fold(i128::from(bytes[0] as i8), |number, byte| number << 8 | i128::from(*byte)),
            ),
            (Type::String | Type::Uuid | Type::Fixed(_) | Type::Binary, _) => Self::Bytes(bytes.into()),
            _ => return None,
        })
    }

    /// For the schema [`avro_type`].
    pub(crate) fn to_avro(&self, kind: &Type) -> Datum {
        match (self, kind) {
            (Self::Null, _) => Datum::Null,
            (Self::Bool(value), _) => Datum::Bool(*value),
            (Self::Int(number), _) => Datum::Long(*number),
            (Self::Float(bits), _) => Datum::Float(double(*bits)),
            (Self::Decimal(number), Type::Decimal(digits, _)) => {
                Datum::Bytes(number.to_be_bytes()[16 - decimal_bytes(*digits)..].into())
            }
            _ => Datum::Bytes(self.to_bytes(kind)),
        }
    }

    pub(crate) fn from_avro(datum: &Datum, kind: &Type) -> Option<Self> {
        Some(match datum {
            Datum::Null => Self::Null,
            Datum::Bool(value) => Self::Bool(*value),
            Datum::Long(number) => Self::Int(*number),
            Datum::Float(number) => Self::float(*number),
            Datum::Bytes(bytes) if matches!(kind, Type::Decimal(..)) => Self::from_bytes(bytes, kind)?,
            other => Self::Bytes(other.bytes()?.into()),
        })
    }
}

/// The Avro schema of a partition field.
pub(crate) fn avro_type(kind: &Type, id: i32) -> Json {
    let name = format!("fixed_{id}");
    match kind {
        Type::Date => json!({"type": "int", "logicalType": "date"}),
        Type::Time => json!({"type": "long", "logicalType": "time-micros"}),
        Type::Timestamp { zoned, nanos } => {
            let logical = if *nanos { "timestamp-nanos" } else { "timestamp-micros" };
            json!({"type": "long", "logicalType": logical, "adjust-to-utc": zoned})
        }
        Type::Decimal(digits, scale) => json!({
            "type": "fixed", "name": name, "size": decimal_bytes(*digits),
            "logicalType": "decimal", "precision": digits, "scale": scale,
        }),
        Type::Uuid => json!({"type": "fixed", "name": name, "size": 16, "logicalType": "uuid"}),
        Type::Fixed(size) => json!({"type": "fixed", "name": name, "size": size}),
        Type::Binary => json!("bytes"),
        other => json!(other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decimals_take_the_fewest_bytes_and_floats_keep_their_order() {
        let kind = Type::Decimal(38, 2);
        for (number, bytes) in
            [(0, &[0_u8][..]), (127, &[127]), (128, &[0, 128]), (-128, &[128]), (-129, &[255, 127])]
        {
            assert_eq!(Value::Decimal(number).to_bytes(&kind), bytes);
            assert_eq!(Value::from_bytes(bytes, &kind), Some(Value::Decimal(number)));
        }
        assert_eq!([1, 2, 3, 9, 10, 18, 19, 38].map(decimal_bytes), [1, 1, 2, 4, 5, 8, 9, 16]);
        assert!([f64::NEG_INFINITY, -1.5, -0.0, 0.0, 2.0].map(Value::float).is_sorted_by(|a, b| a < b));
    }
}
