//! Object names, verbatim and percent-encoded.

use object_store::path::{Path, PathPart};

/// The internal folder in output locations. Names in it are always percent-encoded in object stores.
pub const RESERVED: &str = "_conveyor";

/// Maximum length of a file name in bytes.
pub const MAX_NAME: usize = 255;

/// The key of a name under a prefix. Internal names stay percent-encoded for compatibility; all others are
/// used verbatim.
pub(crate) fn join(prefix: &Path, name: &str) -> Path {
    if name.split('/').next() == Some(RESERVED) {
        return encoded(prefix, name);
    }
    let parts = name.split('/').filter(|part| !part.is_empty());
    parts.fold(prefix.clone(), |path, part| match PathPart::parse(part) {
        Ok(part) => path.join(part),
        Err(_) => path.join(part),
    })
}

/// The key of a name with all characters encoded that some stores advise against.
pub(crate) fn encoded(prefix: &Path, name: &str) -> Path {
    name.split('/').filter(|part| !part.is_empty()).fold(prefix.clone(), |path, part| path.join(part))
}

/// Percent-encodes what would not round-trip as one URL path segment, above all `#`, which separates a
/// split's URL from its range.
pub(crate) fn escape(part: &str, out: &mut String) {
    use std::fmt::Write;
    for c in part.bytes() {
        match c {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' => out.push(char::from(c)),
            b'-' | b'_' | b'.' | b'~' | b'=' | b'+' | b',' | b'@' | b'(' | b')' | b':' | b'!' => {
                out.push(char::from(c))
            }
            _ => write!(out, "%{c:02X}").expect("a string takes all that is written to it"),
        }
    }
}

/// Undoes the percent-encoding of a URL.
pub fn unescape(text: &str) -> String {
    let bytes = text.as_bytes();
    let digit = |at: usize| bytes.get(at).and_then(|&b| char::from(b).to_digit(16));
    let mut out = Vec::with_capacity(bytes.len());
    let mut at = 0;
    while at < bytes.len() {
        match (bytes[at], digit(at + 1), digit(at + 2)) {
            (b'%', Some(high), Some(low)) => {
                out.extend(u8::try_from(high * 16 + low));
                at += 3;
            }
            (byte, ..) => {
                out.push(byte);
                at += 1;
            }
        }
    }
    String::from_utf8(out).unwrap_or_else(|_| text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_called_as_they_are_and_our_own_as_ever() {
        let prefix = Path::parse("Größe").unwrap();
        for name in ["a~b", "50%", "x#y", "[1]", "t=N%2FA", "ü/{x}^"] {
            assert_eq!(join(&prefix, name).as_ref(), format!("Größe/{name}"));
        }
        assert_eq!(join(&prefix, "_conveyor/a~b").as_ref(), "Größe/_conveyor/a%7Eb");
    }

    #[test]
    fn a_name_reads_back_from_its_url() {
        for name in ["a b", "50%", "x#1-2", "ü", "a+b", "%41"] {
            let mut url = String::new();
            escape(name, &mut url);
            assert!(!url.contains('#'), "{url}");
            assert_eq!(unescape(&url), name);
        }
    }
}
