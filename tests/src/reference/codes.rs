//! Reads the error codes of all crates. The doc comment of each is `/// Meaning. Remedy. (kind, kind)`.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};

use crate::workspace::{files, short};

/// The kinds and the description of each code.
///
/// # Errors
/// When a code has no such comment, or different ones in two crates.
pub fn codes() -> Result<BTreeMap<String, (String, String)>> {
    let mut all = BTreeMap::new();
    for path in files(&["rs"])?.iter().filter(|path| path.ends_with("src/codes.rs")) {
        let text = std::fs::read_to_string(path)?;
        for (comment, line) in text.lines().zip(text.lines().skip(1)) {
            let Some(code) = line.split_once(": &str = ").map(|(_, code)| code.trim_matches(['"', ';']))
            else {
                continue;
            };
            let parts =
                comment.strip_prefix("/// ").and_then(|text| text.strip_suffix(')')?.rsplit_once(" ("));
            let (text, kinds) =
                parts.with_context(|| format!("{}: `{code}` needs `/// Meaning. (kind)`", short(path)))?;
            let entry = (kinds.to_owned(), text.to_owned());
            ensure!(
                all.insert(code.to_owned(), entry.clone()).is_none_or(|other| other == entry),
                "`{code}` has two descriptions"
            );
        }
    }
    Ok(all)
}
