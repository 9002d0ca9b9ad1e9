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

/// A name made from the last part of a path that has letters or digits before its extension.
pub(crate) fn name_of_path(path: &str) -> String {
    let name = |part: &str| {
        let stem = part.rsplit_once('.').map_or(part, |(stem, _)| stem).to_ascii_lowercase();
        let mut name =
            Vec::from_iter(stem.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty()))
                .join("-");
        name.truncate(48);
        name.trim_end_matches('-').to_owned()
    };
    path.rsplit(['/', '\\']).map(name).find(|name| !name.is_empty()).unwrap_or_else(|| "files".to_owned())
}

/// The name of the source that reads these files for a script.
pub(crate) fn source_name(paths: &[String], settings: &serde_json::Value) -> String {
    format!(
        "{}-{}",
        name_of_path(&paths[0]),
        short_hash(&Vec::from_iter(paths.iter().map(String::as_str).chain([settings.to_string().as_str()])))
    )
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
