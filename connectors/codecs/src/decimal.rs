//! Decimals as Avro and Kafka Connect store them: the unscaled number in two's complement, big-endian.

use arrow::datatypes::i256;

/// The number with all its digits.
pub(super) fn text(bytes: &[u8], scale: i64) -> Result<String, &'static str> {
    let zeros = scale.unsigned_abs() as usize;
    if bytes.len() > 32 || zeros > 1000 {
        return Err("a decimal has more than 32 bytes, or a scale beyond 1000");
    }
    let negative = bytes.first().is_some_and(|byte| *byte >= 0x80);
    let mut wide = [if negative { 0xff } else { 0 }; 32];
    wide[32 - bytes.len()..].copy_from_slice(bytes);
    let number = i256::from_be_bytes(wide).to_string();
    if scale <= 0 {
        return Ok(if number == "0" { number } else { number + &"0".repeat(zeros) });
    }
    let (sign, digits) = number.split_at(negative.into());
    let digits = format!("{digits:0>width$}", width = zeros + 1);
    let (whole, fraction) = digits.split_at(digits.len() - zeros);
    Ok(format!("{sign}{whole}.{fraction}"))
}

/// The fewest bytes that hold the number.
pub(super) fn bytes(unscaled: i128) -> Vec<u8> {
    let sign_bits = unscaled.leading_zeros().max(unscaled.leading_ones());
    unscaled.to_be_bytes()[(sign_bits as usize - 1) / 8..].to_vec()
}
