//! Keeps secrets out of messages and stored URLs, in whatever encoding a server repeats them.

use conveyor_model::hash::fnv1a;
use percent_encoding::{percent_decode_str, percent_encode};

use super::template::ESCAPED;

/// A value of this many bytes is recognized anywhere. A shorter one must be a whole word.
pub(super) const LONG: usize = 8;
/// Characters of a label.
const LABEL: usize = 8;

/// The values to hide.
#[derive(Default)]
pub(super) struct Hidden(Vec<Part>);

struct Part {
    /// Hash of the value's role, which stays when the value is renewed.
    role: u64,
    /// What must come before the value.
    prefix: String,
    /// The value as a URL has it.
    written: String,
    value: Vec<u8>,
    /// It is hidden in stored URLs, too.
    is_stored: bool,
}

impl Hidden {
    /// Hides a percent-encoded value wherever it follows `prefix`.
    pub(super) fn add(&mut self, role: &str, prefix: &str, written: &str, is_stored: bool) {
        let value: Vec<u8> = percent_decode_str(written).collect();
        // A short word alone may be in a URL by chance, and must not change there when the secret does.
        let is_stored = is_stored && (value.len() >= LONG || !prefix.is_empty());
        let mut role = fnv1a(role) >> 32;
        while self.0.iter().any(|part| part.role == role) {
            role = (role + 1) & u64::from(u32::MAX);
        }
        self.0.push(Part { role, prefix: prefix.to_owned(), written: written.to_owned(), value, is_stored });
    }

    /// Hides a secret, and what a server may quote of it: the key in `Token KEY` or `id=ID, key=KEY`.
    pub(super) fn add_secret(&mut self, role: &str, secret: &str, is_stored: bool) {
        let words = secret.split([' ', ',', ';', ':', '=', '"']).filter(|word| word.len() >= LONG);
        for part in [secret].into_iter().chain(secret.rsplit(' ').next()).chain(words) {
            self.add(role, "", &encoded(part.as_bytes()), is_stored);
        }
    }

    /// Text for a message, cut soon after `limit` bytes.
    pub(super) fn redact(&self, text: &[u8], limit: usize) -> String {
        self.replace(text, limit, |_| true, |_, _| "***".to_owned())
    }

    /// A URL to store, with `<label>` in place of each secret. No URL contains `<`.
    pub(super) fn conceal(&self, url: &str) -> String {
        let label = |part: &Part, found: &[u8]| {
            let encoding = if found == part.written.as_bytes() {
                ""
            } else if found == part.value {
                "="
            } else if memchr::memmem::find(found, b"%25").is_some() && !part.value.contains(&b'%') {
                "%%"
            } else {
                "%"
            };
            format!("<{:08x}{encoding}>", part.role)
        };
        self.replace(url.as_bytes(), usize::MAX, |part| part.is_stored, label)
    }

    /// Puts the current secrets into a stored URL. `None` if one of them is no longer configured.
    pub(super) fn reveal(&self, stored: &str) -> Option<String> {
        let mut pieces = stored.split('<');
        let mut url = pieces.next()?.to_owned();
        for piece in pieces {
            let (label, rest) = piece.split_once('>')?;
            let (role, encoding) = label.split_at_checked(LABEL)?;
            let role = u64::from_str_radix(role, 16).ok()?;
            let part = self.0.iter().find(|part| part.role == role)?;
            url.push_str(&match encoding {
                "" => part.written.clone(),
                "=" => String::from_utf8_lossy(&part.value).into_owned(),
                "%" => encoded(&part.value),
                _ => encoded(encoded(&part.value).as_bytes()),
            });
            url.push_str(rest);
        }
        Some(url)
    }

    fn replace(
        &self,
        text: &[u8],
        limit: usize,
        applies: impl Fn(&Part) -> bool,
        with: impl Fn(&Part, &[u8]) -> String,
    ) -> String {
        let (mut out, mut at) = (Vec::new(), 0);
        while at < text.len() && out.len() < limit {
            let (before, rest) = text.split_at(at);
            let parts = self.0.iter().filter(|part| applies(part));
            let found = parts.filter_map(|part| Some((part, part.length(before, rest)?)));
            // The first of the longest.
            match found.min_by_key(|(_, length)| std::cmp::Reverse(*length)) {
                Some((part, length)) => {
                    out.extend_from_slice(with(part, &rest[..length]).as_bytes());
                    at += length;
                }
                None => {
                    out.push(rest[0]);
                    at += 1;
                }
            }
        }
        String::from_utf8_lossy(&out).into_owned()
    }
}

impl Part {
    /// The length of this value at the start of `rest`, if it is there.
    fn length(&self, before: &[u8], rest: &[u8]) -> Option<usize> {
        if self.value.is_empty() || !before.ends_with(self.prefix.as_bytes()) {
            return None;
        }
        let length = conveyor_model::redact::escaped_length(rest, &self.value)?;
        let is_break = |byte: Option<&u8>| byte.is_none_or(|byte| !byte.is_ascii_alphanumeric());
        let begins = is_break(before.last()) || matches!(before, [.., b'%', _, _]);
        (self.value.len() >= LONG || begins && is_break(rest.get(length))).then_some(length)
    }
}

pub(super) fn encoded(value: &[u8]) -> String {
    percent_encode(value, ESCAPED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hiding(secret: &str) -> Hidden {
        let mut hidden = Hidden::default();
        hidden.add_secret("key", secret, true);
        hidden
    }

    #[test]
    fn a_secret_is_redacted_in_any_encoding_and_in_parts() {
        for echo in [
            "Token k3y/with+sign",
            "k3y/with+sign",
            "k3y%2Fwith%2Bsign",
            "k3y/with%2bsign",
            "k3y%252Fwith%252Bsign",
            r"k3y\/with\u002Bsign",
            "k3y&#x2F;with sign",
        ] {
            let text = format!("bad key{echo}.");
            assert_eq!(hiding("Token k3y/with+sign").redact(text.as_bytes(), 99), "bad key***.", "{echo}");
        }
        assert_eq!(hiding("Key abc").redact(b"abc, abcd, k%3Dabc", 99), "***, abcd, k%3D***");
    }

    #[test]
    fn a_stored_url_gets_the_renewed_secret_in_the_same_encoding() {
        let stored =
            hiding("old/secret").conceal("http://h/?a=old%2Fsecret&b=old/secret&c=old%252Fsecret&p=2");
        assert!(!stored.contains("old"), "{stored}");
        assert_eq!(
            hiding("new/one").reveal(&stored).unwrap(),
            "http://h/?a=new%2Fone&b=new/one&c=new%252Fone&p=2"
        );
        assert_eq!(Hidden::default().reveal(&stored), None);
        assert_eq!(hiding("2").conceal("http://h/?p=2"), "http://h/?p=2");
    }
}
