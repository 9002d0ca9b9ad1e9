//! Masks the secrets that this process has resolved, in errors, dead letters' reasons and log lines.
//!
//! Whoever resolves a secret calls [`register`]. [`Error`](crate::Error), [`RowError`](crate::dead_letter::RowError) and the
//! log writer call [`redact`], so a connector needs to call it only before it shortens a text.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{PoisonError, RwLock};

/// Secrets that are remembered. The oldest is dropped, until it is resolved again.
const MAX_SECRETS: usize = 4096;
/// Shorter values occur in any text.
const MIN_BYTES: usize = 4;
/// A shorter value is masked only as a whole word.
const WORD_BYTES: usize = 8;
/// A part of a secret that is this long is taken for a key.
const KEY_BYTES: usize = 16;
/// Within a secret, a word with one of these endings is followed by a credential.
const LABELS: [&str; 9] =
    ["password", "pwd", "key", "token", "secret", "sig", "signature", "bearer", "basic"];
/// Default passwords that Conveyor's own messages contain. Masking them there would reveal them, and spoil the advice.
const OWN_WORDS: [&str; 4] = ["conveyor", "postgres", "password", "secret"];

/// Each secret, followed by its parts.
static SECRETS: RwLock<VecDeque<Vec<String>>> = RwLock::new(VecDeque::new());

/// Masks this value from now on, and the credentials within it if it is a URL, a connection string or a document.
pub fn register(value: &[u8]) {
    let Ok(value) = std::str::from_utf8(value).map(str::trim) else { return };
    let is_known = |parts: &Vec<String>| parts[0] == value;
    if !can_be_masked(value) || SECRETS.read().unwrap_or_else(PoisonError::into_inner).iter().any(is_known) {
        return;
    }
    let mut secrets = SECRETS.write().unwrap_or_else(PoisonError::into_inner);
    if secrets.len() == MAX_SECRETS {
        secrets.pop_front();
    }
    secrets.push_back(parts(value));
}

/// The text with `***` for each registered secret, also where it is escaped for a URL, JSON or HTML.
pub fn redact<'a>(text: impl Into<Cow<'a, str>>) -> Cow<'a, str> {
    let text = text.into();
    let secrets = SECRETS.read().unwrap_or_else(PoisonError::into_inner);
    let mut found: Vec<_> =
        secrets.iter().flatten().flat_map(|part| occurrences(text.as_bytes(), part.as_bytes())).collect();
    if found.is_empty() {
        return text;
    }
    found.sort_by_key(|range| range.start);
    let (mut masked, mut at) = (Vec::new(), 0);
    for range in found {
        if range.start >= at {
            masked.extend_from_slice(&text.as_bytes()[at..range.start]);
            masked.extend_from_slice(b"***");
        }
        at = at.max(range.end);
    }
    masked.extend_from_slice(&text.as_bytes()[at..]);
    Cow::Owned(String::from_utf8_lossy(&masked).into_owned())
}

/// The length of `value` at the start of `text`: as it is, or escaped for a URL (also twice), JSON or HTML.
pub fn escaped_length(text: &[u8], value: &[u8]) -> Option<usize> {
    let escaped = value.iter().try_fold(0, |at, byte| Some(at + spelling(&text[at..], *byte)?));
    escaped.or_else(|| text.starts_with(value).then_some(value.len()))
}

fn spelling(text: &[u8], byte: u8) -> Option<usize> {
    let is = |other: u8| other == byte || matches!((other, byte), (b' ', b'+') | (b'+', b' '));
    let escaped = |(open, close): (&str, &str)| {
        let (digits, rest) = text.strip_prefix(open.as_bytes())?.split_at_checked(2)?;
        let found = u8::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()?;
        (is(found) && rest.starts_with(close.as_bytes())).then_some(open.len() + 2 + close.len())
    };
    [("%25", ""), ("%", ""), ("\\u00", ""), ("&#x", ";")].into_iter().find_map(escaped).or(match text {
        [b'\\', other, ..] if is(*other) && other.is_ascii_punctuation() => Some(2),
        [other, ..] if is(*other) => Some(1),
        _ => None,
    })
}

fn occurrences(text: &[u8], value: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let is_word =
        value.len() < WORD_BYTES || value.len() < KEY_BYTES && value.iter().all(u8::is_ascii_lowercase);
    let is_break = |byte: Option<&u8>| byte.is_none_or(|b| !b.is_ascii_alphanumeric() && !b"-_".contains(b));
    memchr::memchr3_iter(value[0], b'%', b'\\', text).filter_map(move |start| {
        let (before, rest) = text.split_at(start);
        let length = escaped_length(rest, value)?;
        let begins = is_break(before.last()) || matches!(before, [.., b'%', _, _] | [.., b'\\', _]);
        (!is_word || begins && is_break(rest.get(length))).then_some(start..start + length)
    })
}

/// The value, and what a library may quote of it.
fn parts(value: &str) -> Vec<String> {
    let text = value.replace("\\n", "\n");
    let mut parts: Vec<&str> = Vec::new();
    let user = text.split_once("://").and_then(|(_, rest)| rest.rsplit_once('@'));
    parts.extend(user.and_then(|(user, _)| user.split_once(':')).map(|(_, password)| password));
    let lines = text.lines().map(str::trim);
    parts.extend(lines.filter(|line| line.len() >= KEY_BYTES));
    let words = text.split(|c: char| c.is_whitespace() || "\"',:;=&?{}".contains(c));
    let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
    let is_label = |word: &str| LABELS.iter().any(|label| word.to_ascii_lowercase().ends_with(label));
    parts.extend(words.windows(2).filter(|pair| is_label(pair[0])).map(|pair| pair[1]));
    parts.extend(text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|run| run.len() >= KEY_BYTES));
    // The first and last lines of a PEM file are the same in all.
    parts.retain(|part| !part.starts_with("-----"));
    let mut all = vec![value.to_owned()];
    for part in parts.into_iter().flat_map(|part| [part.to_owned(), percent_decoded(part)]) {
        if can_be_masked(&part) && !all.contains(&part) {
            all.push(part);
        }
    }
    all
}

fn can_be_masked(value: &str) -> bool {
    value.len() >= MIN_BYTES && !OWN_WORDS.contains(&value)
}

fn percent_decoded(text: &str) -> String {
    let (mut bytes, mut at) = (Vec::new(), 0);
    while let Some(&byte) = text.as_bytes().get(at) {
        let digits = text.get(at + 1..at + 3).filter(|_| byte == b'%');
        let decoded = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
        bytes.push(decoded.unwrap_or(byte));
        at += if decoded.is_some() { 3 } else { 1 };
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Error;
    use crate::dead_letter::RowError;

    #[test]
    fn a_secret_is_masked_escaped_and_in_parts() {
        for (secret, text, masked) in [
            ("zq/7+ünï\n", "a zq%2F7%2B%C3%BCn%C3%AF, zq\\/7+ünï", "a ***, ***"),
            ("db://ann:p%40ss9@host/shop", "ann at host: p@ss9", "ann at host: ***"),
            ("Server=alpha;Pwd=tr0ub", "alpha refuses 'tr0ub'", "alpha refuses '***'"),
            ("https://h/hook/Zx81Zx81Zx81Zx81", "url: /hook/Zx81Zx81Zx81Zx81", "url: /hook/***"),
            ("{\n\"apiKey\": \"k-991\"\n}", "{'apiKey': 'k-991'}", "{'apiKey': '***'}"),
            ("walrus", "walrus, walruses", "***, walruses"),
            ("1", "row 1", "row 1"),
        ] {
            register(secret.as_bytes());
            assert_eq!(redact(text), masked);
        }
    }

    #[test]
    fn errors_hold_no_secret() {
        let key = "k3y-of-errors";
        register(key.as_bytes());
        let error = Error::runtime("x", key).because(key).help(key);
        assert_eq!(error.to_string(), "***: *** [x]; ***");
        assert_eq!(RowError::new("x", key).message, "***");
    }
}
