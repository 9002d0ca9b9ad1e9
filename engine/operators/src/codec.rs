//! The integers and byte strings that stored values are made of. Readers advance their input.

use conveyor_formats::varint;
use conveyor_model::Error;

use crate::codes;

/// Splits off the length of a key or value in keyed state.
#[inline]
pub(crate) fn length(mut bytes: &[u8]) -> (usize, &[u8]) {
    varint::unsigned(&mut bytes).map_or((0, &[]), |length| (length as usize, bytes))
}

/// Writes LEB128. Unlike [`varint`], it takes the 128 bits of a sum of decimals.
#[inline]
pub(crate) fn put_unsigned(number: impl Into<u128>, out: &mut Vec<u8>) {
    let mut number: u128 = number.into();
    while number > 0x7f {
        out.push(0x80 | number as u8);
        number >>= 7;
    }
    out.push(number as u8);
}

#[inline]
pub(crate) fn unsigned<T: TryFrom<u128>>(input: &mut &[u8]) -> Option<T> {
    if let [small @ ..=0x7f, rest @ ..] = *input {
        *input = rest;
        return T::try_from((*small).into()).ok();
    }
    long_unsigned(input)
}

fn long_unsigned<T: TryFrom<u128>>(input: &mut &[u8]) -> Option<T> {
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
pub(crate) fn put_signed(number: impl Into<i128>, out: &mut Vec<u8>) {
    let number: i128 = number.into();
    put_unsigned(((number << 1) ^ (number >> 127)) as u128, out);
}

#[inline]
pub(crate) fn signed<T: TryFrom<i128>>(input: &mut &[u8]) -> Option<T> {
    let number: u128 = unsigned(input)?;
    T::try_from((number >> 1) as i128 ^ -((number & 1) as i128)).ok()
}

/// Writes the length, then the bytes.
pub(crate) fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    put_unsigned(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

pub(crate) fn bytes<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length: usize = unsigned(input)?;
    input.split_off(..length)
}

/// The error for state that a reader refused.
pub(crate) fn unreadable() -> Error {
    Error::corrupt(codes::STATE_DAMAGED, "the saved state of a step cannot be decoded")
        .help("restore the pipeline's store from a backup, or reset the pipeline")
}
