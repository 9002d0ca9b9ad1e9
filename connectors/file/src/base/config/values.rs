//! Checks the values of text settings.

use conveyor_model::{Error, Result};

use crate::codes;

/// The encoding that a label names.
///
/// # Errors
/// `BadInput` for an unknown label.
pub(super) fn encoding(label: &str) -> Result<&'static encoding_rs::Encoding> {
    let known = match label.to_ascii_lowercase().as_str() {
        // Here both mean UTF-16 as Windows writes it.
        "utf-16" | "utf16" | "unicode" => Some(encoding_rs::UTF_16LE),
        label => encoding_rs::Encoding::for_label(label.as_bytes()),
    };
    known.filter(|encoding| *encoding != encoding_rs::REPLACEMENT).ok_or_else(|| {
        Error::bad_input(codes::SETTINGS_INVALID, format!("`encoding` is {label:?}, which is not a known encoding"))
            .help("set `utf-8`, `utf-16le`, `utf-16be`, `windows-1252`, `iso-8859-2`, `shift_jis` or another WHATWG encoding label")
    })
}

/// A setting that is one ASCII character.
///
/// # Errors
/// `BadInput` otherwise.
pub(crate) fn one_byte(setting: &str, text: &str) -> Result<u8> {
    match text.as_bytes() {
        b"\\t" => Ok(b'\t'),
        [byte] if byte.is_ascii() => Ok(*byte),
        _ => Err(Error::bad_input(
            codes::SETTINGS_INVALID,
            format!("`{setting}` must be one ASCII character, not {text:?}"),
        )),
    }
}
