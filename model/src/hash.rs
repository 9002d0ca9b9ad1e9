//! Hashes that are the same in every process and release, unlike the standard library's. Stored positions and names depend on them.

/// The increment of SplitMix64: 2^64 divided by the golden ratio.
pub const GOLDEN_GAMMA: u64 = 0x9e37_79b9_7f4a_7c15;

/// FNV-1a with 64 bits. Its upper half is mixed better than its lower one.
pub fn fnv1a(bytes: impl AsRef<[u8]>) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    bytes.as_ref().iter().fold(0xcbf2_9ce4_8422_2325, step)
}

/// The output of SplitMix64 (Steele et al. 2014) that follows this state.
#[inline]
pub fn splitmix64(state: u64) -> u64 {
    mix64(state.wrapping_add(GOLDEN_GAMMA))
}

/// The finalizer of SplitMix64, which spreads the bits of a number.
#[inline]
pub fn mix64(z: u64) -> u64 {
    let z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

#[cfg(test)]
mod tests {
    #[test]
    fn hashes_match_the_published_vectors() {
        assert_eq!(super::fnv1a("foobar"), 0x8594_4171_f739_67e8);
        assert_eq!(super::splitmix64(0), 0xe220_a839_7b1d_cdaf);
    }
}
