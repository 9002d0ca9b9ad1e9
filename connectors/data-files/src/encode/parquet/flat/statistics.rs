//! The least and the greatest value of a page or a column, as Parquet defines them.

use parquet::basic::Type;
use parquet::file::statistics::{Statistics, ValueStatistics};

/// Longer texts are shortened.
const TEXT_BYTES: usize = 64;

#[derive(Clone, PartialEq, PartialOrd)]
pub(super) enum Bound {
    Int(i32),
    Long(i64),
    Double(f64),
    /// With whether it is a value, and not just a bound.
    Text(String, bool),
}

#[derive(Clone)]
pub(super) struct Bounds(pub(super) Bound, pub(super) Bound);

impl Bound {
    pub(super) fn bytes(&self) -> Vec<u8> {
        match self {
            Self::Int(number) => number.to_le_bytes().into(),
            Self::Long(number) => number.to_le_bytes().into(),
            Self::Double(number) => number.to_le_bytes().into(),
            Self::Text(text, _) => text.as_bytes().into(),
        }
    }

    fn below(text: &str) -> Self {
        Self::Text(text[..text.floor_char_boundary(TEXT_BYTES)].to_owned(), text.len() <= TEXT_BYTES)
    }

    /// A long text is cut after a character that can be raised by one.
    fn above(text: &str) -> Self {
        let raised =
            text[..text.floor_char_boundary(TEXT_BYTES)].char_indices().rev().find_map(|(at, last)| {
                let next =
                    char::from_u32(last as u32 + 1).filter(|next| next.len_utf8() == last.len_utf8())?;
                Some(Self::Text(format!("{}{next}", &text[..at]), false))
            });
        raised.filter(|_| text.len() > TEXT_BYTES).unwrap_or_else(|| Self::Text(text.to_owned(), true))
    }
}

#[inline]
fn extremes<T: Copy + PartialOrd>(mut values: impl Iterator<Item = T>) -> Option<(T, T)> {
    let first = values.next()?;
    Some(values.fold((first, first), |(min, max), one| {
        (if one < min { one } else { min }, if one > max { one } else { max })
    }))
}

impl Bounds {
    /// Of values in their plain bytes; `None` if there are none but NaN.
    #[inline]
    pub(super) fn of<'v>(physical: Type, values: impl Iterator<Item = &'v [u8]>) -> Option<Self> {
        match physical {
            Type::INT32 => extremes(values.flat_map(TryInto::try_into).map(i32::from_le_bytes))
                .map(|(min, max)| Self(Bound::Int(min), Bound::Int(max))),
            Type::INT64 => extremes(values.flat_map(TryInto::try_into).map(i64::from_le_bytes))
                .map(|(min, max)| Self(Bound::Long(min), Bound::Long(max))),
            Type::DOUBLE => {
                let (min, max) = extremes(
                    values.flat_map(TryInto::try_into).map(f64::from_le_bytes).filter(|one| !one.is_nan()),
                )?;
                Some(Self(
                    Bound::Double(if min == 0.0 { -0.0 } else { min }),
                    Bound::Double(if max == 0.0 { 0.0 } else { max }),
                ))
            }
            _ => {
                let text = |bytes| str::from_utf8(bytes).expect("it comes from a text column");
                extremes(values).map(|(min, max)| Self(Bound::below(text(min)), Bound::above(text(max))))
            }
        }
    }

    pub(super) fn union(self, other: Self) -> Self {
        Self(if other.0 < self.0 { other.0 } else { self.0 }, if other.1 > self.1 { other.1 } else { self.1 })
    }
}

/// The statistics of a column.
pub(super) fn of_column(physical: Type, bounds: Option<Bounds>, nulls: u64) -> Statistics {
    fn new<T>(bounds: Option<(T, T)>, nulls: u64, is_signed: bool) -> ValueStatistics<T> {
        let (min, max) = bounds.unzip();
        ValueStatistics::new(min, max, None, Some(nulls), false).with_backwards_compatible_min_max(is_signed)
    }
    match (bounds, physical) {
        (Some(Bounds(Bound::Int(min), Bound::Int(max))), _) => {
            Statistics::Int32(new(Some((min, max)), nulls, true))
        }
        (Some(Bounds(Bound::Long(min), Bound::Long(max))), _) => {
            Statistics::Int64(new(Some((min, max)), nulls, true))
        }
        (Some(Bounds(Bound::Double(min), Bound::Double(max))), _) => {
            Statistics::Double(new(Some((min, max)), nulls, true))
        }
        (Some(Bounds(Bound::Text(min, is_min), Bound::Text(max, is_max))), _) => Statistics::ByteArray(
            new(Some((min.as_str().into(), max.as_str().into())), nulls, false)
                .with_min_is_exact(is_min)
                .with_max_is_exact(is_max),
        ),
        (_, Type::INT32) => Statistics::Int32(new(None, nulls, true)),
        (_, Type::INT64) => Statistics::Int64(new(None, nulls, true)),
        (_, Type::DOUBLE) => Statistics::Double(new(None, nulls, true)),
        _ => Statistics::ByteArray(new(None, nulls, false)),
    }
}
