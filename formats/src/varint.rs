//! Varints, as used by Avro, Parquet, Protobuf, Kafka records and keyed state.

/// Most bytes of a varint.
pub const MAX_BYTES: usize = 10;

/// Reads an unsigned varint from the front of `bytes`; `None` if it is cut off or has over 64 bits.
#[inline]
pub fn unsigned(bytes: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for (at, &byte) in bytes.iter().enumerate().take(MAX_BYTES) {
        value |= u64::from(byte & 0x7f) << (7 * at);
        if byte < 0x80 {
            *bytes = &bytes[at + 1..];
            return (at < MAX_BYTES - 1 || byte <= 1).then_some(value);
        }
    }
    None
}

/// Reads a zigzag-encoded varint.
#[inline]
pub fn signed(bytes: &mut &[u8]) -> Option<i64> {
    unsigned(bytes).map(unzigzag)
}

/// Decodes a zigzag-encoded number.
#[inline]
pub fn unzigzag(value: u64) -> i64 {
    (value >> 1) as i64 ^ -((value & 1) as i64)
}

/// Appends an unsigned varint.
#[inline]
pub fn put_unsigned(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Appends a zigzag-encoded varint.
#[inline]
pub fn put_signed(out: &mut Vec<u8>, value: i64) {
    put_unsigned(out, zigzag(value));
}

/// Bytes that [`put_signed`] writes.
#[inline]
pub fn signed_len(value: i64) -> usize {
    (zigzag(value) | 1).ilog2() as usize / 7 + 1
}

#[inline]
fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}
