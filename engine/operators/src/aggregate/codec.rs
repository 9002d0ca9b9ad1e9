//! The integers, byte strings and rows that stored accumulators are made of. Readers advance their input.

use arrow::array::ArrayRef;
use arrow::compute::{SortOptions, cast};
use arrow::datatypes::DataType;
use arrow_row::{RowConverter, Rows, SortField};
use conveyor_expr::AggregateCall;
use conveyor_model::floats::canonical;
use conveyor_model::{Error, Result};

use crate::codes;
use crate::layout::kernel;

/// The row encoding of a call's operands. Its bytes compare as the call orders the rows.
pub(super) struct Encoding {
    pub(super) types: Vec<DataType>,
    converter: RowConverter,
}

impl Encoding {
    pub(super) fn new(call: &AggregateCall) -> Result<Self> {
        let types: Vec<_> = call.operands().map(|operand| operand.data_type().clone()).collect();
        let options = call.order.iter().map(|(_, options)| *options).chain([SortOptions::new(false, false)]);
        let fields =
            types.iter().zip(options).map(|(of, options)| SortField::new_with_options(of.clone(), options));
        let converter = RowConverter::new(fields.collect()).map_err(|e| {
            Error::bad_input(codes::KEY_TYPE, format!("the values of {} cannot be compared", call.id))
                .because(e)
        })?;
        Ok(Self { types, converter })
    }

    pub(super) fn encode(&self, operands: &[ArrayRef]) -> Result<Rows> {
        self.converter.convert_columns(&operands.iter().map(canonical).collect::<Vec<_>>()).map_err(kernel)
    }

    /// Decodes the last operand.
    pub(super) fn arguments<'a>(&self, rows: impl Iterator<Item = &'a [u8]>) -> Result<ArrayRef> {
        let (parser, last) = (self.converter.parser(), self.types.len() - 1);
        let operands = self.converter.convert_rows(rows.map(|row| parser.parse(row))).map_err(kernel)?;
        cast(&operands[last], &self.types[last]).map_err(kernel)
    }
}

/// Writes LEB128.
#[inline]
pub(super) fn put_unsigned(number: impl Into<u128>, out: &mut Vec<u8>) {
    let mut number: u128 = number.into();
    while number > 0x7f {
        out.push(0x80 | number as u8);
        number >>= 7;
    }
    out.push(number as u8);
}

#[inline]
pub(super) fn unsigned<T: TryFrom<u128>>(input: &mut &[u8]) -> Option<T> {
    let (mut number, mut shift) = (0, 0);
    loop {
        let byte = *input.split_off_first()?;
        number |= u128::from(byte & 0x7f).checked_shl(shift)?;
        if byte <= 0x7f {
            return T::try_from(number).ok();
        }
        shift += 7;
    }
}

/// Writes LEB128 of the zigzag encoding.
#[inline]
pub(super) fn put_signed(number: impl Into<i128>, out: &mut Vec<u8>) {
    let number: i128 = number.into();
    put_unsigned(((number << 1) ^ (number >> 127)) as u128, out);
}

#[inline]
pub(super) fn signed<T: TryFrom<i128>>(input: &mut &[u8]) -> Option<T> {
    let number: u128 = unsigned(input)?;
    T::try_from((number >> 1) as i128 ^ -((number & 1) as i128)).ok()
}

/// Writes the length, then the bytes.
pub(super) fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    put_unsigned(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

pub(super) fn bytes<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length: usize = unsigned(input)?;
    input.split_off(..length)
}

/// The error for state that a reader refused.
pub(super) fn unreadable() -> Error {
    Error::corrupt(codes::STATE_DAMAGED, "the saved state of an aggregate cannot be decoded")
        .help("restore the pipeline's store from a backup, or reset the pipeline")
}
