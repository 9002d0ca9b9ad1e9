//! Valid names of objects, and stable generated names.

/// Four hex digits of an FNV-1a hash. It must never change, because the names of stored state use it.
pub(crate) fn short_hash(parts: &[&str]) -> String {
    let bytes: Vec<u8> = parts.iter().flat_map(|part| part.bytes().chain([0xff])).collect();
    let hash = conveyor_model::hash::fnv1a(bytes);
    let folded = (hash ^ (hash >> 32)) as u32;
    format!("{:04x}", (folded ^ (folded >> 16)) & 0xffff)
}

/// Whether `text` can name a namespace, a pipeline or another object: an RFC 1123 label.
pub fn is_name(text: &str) -> bool {
    let edge = |c: Option<char>| c.is_some_and(|c| c.is_ascii_lowercase() || c.is_ascii_digit());
    (1..=63).contains(&text.len())
        && edge(text.chars().next())
        && edge(text.chars().last())
        && text.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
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
