//! Decodes values in the plain encoding.

use std::sync::Arc;

use arrow::array::{ArrayData, ArrayRef, MAX_INLINE_VIEW_LEN, StringViewArray, make_array};
use arrow::buffer::Buffer;
use arrow::datatypes::{ArrowNativeType, DataType};
use bytes::{Buf as _, Bytes};
use parquet::basic::Type;
use parquet::schema::types::ColumnDescriptor;

pub(super) enum Plain {
    /// The bytes of a stored value, and how such values become Arrow's.
    Fixed(usize, fn(&[u8], usize) -> Buffer),
    Text,
    /// They are read as codes.
    Booleans,
}

impl Plain {
    pub(super) fn new(column: &ColumnDescriptor, to: &DataType) -> Option<Self> {
        use DataType::{
            Boolean, Date32, Decimal128, Float32, Float64, Int8, Int16, Int32, Int64, Timestamp, UInt32,
            UInt64, Utf8View,
        };
        Some(match (column.physical_type(), to) {
            (Type::INT32, Int8) => Self::Fixed(4, |all, _| each(all, |one| i32::from_le_bytes(one) as i8)),
            (Type::INT32, Int16) => Self::Fixed(4, |all, _| each(all, |one| i32::from_le_bytes(one) as i16)),
            (Type::INT32, Int32 | UInt32 | Date32) | (Type::FLOAT, Float32) => {
                Self::Fixed(4, |all, _| each(all, u32::from_le_bytes))
            }
            (Type::INT64, Int64 | UInt64 | Timestamp(..) | Decimal128(..)) | (Type::DOUBLE, Float64) => {
                Self::Fixed(8, |all, _| each(all, u64::from_le_bytes))
            }
            (Type::INT32, Decimal128(..)) => {
                Self::Fixed(4, |all, _| each(all, |one| i128::from(i32::from_le_bytes(one))))
            }
            (Type::FIXED_LEN_BYTE_ARRAY, Decimal128(..)) if (1..=16).contains(&column.type_length()) => {
                Self::Fixed(column.type_length() as usize, big_endian)
            }
            (Type::BYTE_ARRAY, Utf8View) => Self::Text,
            (Type::BOOLEAN, Boolean) => Self::Booleans,
            _ => return None,
        })
    }

    /// Takes so many values from the start of `bytes`, and returns those at the `chosen` places, still encoded.
    pub(super) fn choose(&self, bytes: &mut Bytes, count: usize, chosen: &[u32]) -> Option<Bytes> {
        fn fixed<const N: usize>(all: &[u8], chosen: &[u32]) -> Vec<u8> {
            let all = all.as_chunks::<N>().0;
            Vec::from_iter(chosen.iter().map(|at| all[*at as usize])).into_flattened()
        }
        let (all, mut out, mut end) = (&bytes[..], Vec::new(), 0);
        if let Self::Fixed(width, _) = *self {
            end = width * count;
            match (all.get(..end)?, width) {
                (all, 4) => out = fixed::<4>(all, chosen),
                (all, 8) => out = fixed::<8>(all, chosen),
                (all, _) => {
                    chosen.iter().for_each(|at| out.extend_from_slice(&all[*at as usize * width..][..width]))
                }
            }
        } else {
            let mut chosen = chosen.iter().peekable();
            for at in 0..count as u32 {
                let start = end;
                end += 4 + u32::from_le_bytes(*all.get(start..)?.first_chunk()?) as usize;
                if chosen.next_if_eq(&&at).is_some() {
                    out.extend_from_slice(all.get(start..end)?);
                }
            }
        }
        (end <= bytes.len()).then(|| bytes.advance(end)).map(|()| out.into())
    }

    /// Takes so many values from the start of `bytes`.
    pub(super) fn read(&self, bytes: &mut Bytes, count: usize, to: &DataType) -> Option<ArrayRef> {
        match *self {
            Self::Fixed(width, convert) => {
                let values = convert(bytes.get(..width * count)?, width);
                bytes.advance(width * count);
                ArrayData::builder(to.clone()).len(count).add_buffer(values).build().ok().map(make_array)
            }
            Self::Text => Some(Arc::new(texts(bytes, count)?)),
            Self::Booleans => None,
        }
    }
}

fn each<const N: usize, T: ArrowNativeType>(bytes: &[u8], convert: impl Fn([u8; N]) -> T) -> Buffer {
    Buffer::from_vec(bytes.as_chunks().0.iter().map(|one| convert(*one)).collect())
}

/// The first bytes, with zeros where they end.
#[inline(always)]
pub(super) fn leading<const N: usize>(bytes: &[u8]) -> [u8; N] {
    bytes.first_chunk().copied().unwrap_or_else(|| {
        std::hint::cold_path();
        let mut padded = [0; N];
        padded[..bytes.len()].copy_from_slice(bytes);
        padded
    })
}

fn big_endian(bytes: &[u8], width: usize) -> Buffer {
    Buffer::from_vec(
        (0..bytes.len() / width)
            .map(|at| i128::from_be_bytes(leading(&bytes[at * width..])) >> (128 - 8 * width))
            .collect(),
    )
}

/// A text is stored as its length and its bytes, which is also how its view begins.
#[allow(unsafe_code, reason = "Arrow validates each text on its own, which takes longer than decoding it")]
fn texts(bytes: &mut Bytes, count: usize) -> Option<StringViewArray> {
    let all = bytes.get(..bytes.len().min(i32::MAX as usize)).filter(|all| count <= all.len() / 4)?;
    let (mut views, mut at, mut checked, mut has_long) = (Vec::with_capacity(count), 0, 0, false);
    for _ in 0..count {
        let head = u128::from_le_bytes(leading(all.get(at..)?));
        let length = head as u32;
        // A smaller length is ASCII, which no character can span, so it is validated with the texts around it.
        if length > 0x7f {
            simdutf8::basic::from_utf8(&all[checked..at]).ok()?;
            checked = at + 4;
        }
        has_long |= length > MAX_INLINE_VIEW_LEN;
        views.push(match length > MAX_INLINE_VIEW_LEN {
            true => u128::from(head as u64) | (at as u128 + 4) << 96,
            false => head & u128::MAX >> (8 * (MAX_INLINE_VIEW_LEN - length)),
        });
        at += 4 + length as usize;
    }
    simdutf8::basic::from_utf8(all.get(checked..at)?).ok()?;
    // A slice would keep the whole page in memory, and not report that.
    let buffers = Vec::from_iter(has_long.then(|| Buffer::from_vec(all[..at].to_vec())));
    bytes.advance(at);
    // SAFETY: each text is valid UTF-8 and lies in the buffer. A short view is padded with zeros; a long one has its prefix.
    Some(unsafe { StringViewArray::new_unchecked(views.into(), buffers, None) })
}
