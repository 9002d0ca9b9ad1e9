//! Stable generated names.

/// Four hex digits of an FNV-1a hash. It must never change, because the names of stored state use it.
pub(crate) fn short_hash(parts: &[&str]) -> String {
    let bytes: Vec<u8> = parts.iter().flat_map(|part| part.bytes().chain([0xff])).collect();
    let hash = conveyor_model::hash::fnv1a(bytes);
    let folded = (hash ^ (hash >> 32)) as u32;
    format!("{:04x}", (folded ^ (folded >> 16)) & 0xffff)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_never_change() {
        assert_eq!(short_hash(&["filter", "a > 1"]), short_hash(&["filter", "a > 1"]));
        assert_ne!(short_hash(&["filter", "a > 1"]), short_hash(&["filtera", " > 1"]));
        expect_test::expect!["2d36"].assert_eq(&short_hash(&["dedupe", "id"]));
    }
}
