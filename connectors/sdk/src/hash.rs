//! A hash that is the same in every process and in every version, unlike the standard library's: positions depend on it.

/// FNV-1a.
pub fn hash(bytes: impl AsRef<[u8]>) -> u64 {
    let mix = |h: u64, b: &u8| (h ^ u64::from(*b)).wrapping_mul(0x0100_0000_01b3);
    bytes.as_ref().iter().fold(0xcbf2_9ce4_8422_2325, mix)
}
