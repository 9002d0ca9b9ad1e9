//! The fast path for a value in JSON text: one pass that validates the text and follows the path, without allocating.
//!
//! It leaves invalid text, escapes in keys on the path, deep nesting and negative indices to [`path::find`] (ADR 35).

use std::ops::Range;

use super::path::{self, Step};

const MAX_DEPTH: usize = 32;

/// As [`path::find`].
pub(super) fn find<'a>(json: &'a str, path: &[Step]) -> serde_json::Result<Option<&'a str>> {
    find_and_list(json, path, None)
}

/// The same. If the fast path accepts the text, it also appends the members of the outermost object.
pub(super) fn find_and_list<'a>(
    json: &'a str,
    path: &[Step],
    members: Option<&mut Vec<Member>>,
) -> serde_json::Result<Option<&'a str>> {
    let before = members.as_ref().map_or(0, |all| all.len());
    let mut scan = Scan { text: json.as_bytes(), found: None, members };
    if scan.value(0, Some(path), 0).is_some_and(|end| scan.token(end).is_none()) {
        return Ok(scan.found.map(|bytes| &json[bytes]));
    }
    scan.members.into_iter().for_each(|all| all.truncate(before));
    path::find(json, path)
}

/// Where a key starts and ends, and where its value does. White space may precede the value.
pub(super) type Member = [u32; 4];

/// Its methods take an offset, and return the offset after what they have read.
struct Scan<'a> {
    text: &'a [u8],
    found: Option<Range<usize>>,
    members: Option<&'a mut Vec<Member>>,
}

impl Scan<'_> {
    /// The next byte that is not white space.
    #[inline(always)]
    fn token(&self, mut at: usize) -> Option<(u8, usize)> {
        loop {
            let byte = *self.text.get(at)?;
            at += 1;
            if byte > b' ' || !matches!(byte, b' ' | b'\n' | b'\r' | b'\t') {
                return Some((byte, at));
            }
        }
    }

    /// `path` is the rest of the path if the value is on it.
    #[inline(always)]
    fn value(&mut self, at: usize, path: Option<&[Step]>, depth: usize) -> Option<usize> {
        let (first, at) = self.token(at)?;
        let word = |rest: &[u8]| self.text[at..].starts_with(rest).then_some(at + rest.len());
        let end = match first {
            b'"' => self.string(at)?.0,
            b'{' if depth < MAX_DEPTH => self.object(at, path.unwrap_or_default(), depth + 1)?,
            b'[' if depth < MAX_DEPTH => self.array(at, path.unwrap_or_default(), depth + 1)?,
            b't' => word(b"rue")?,
            b'f' => word(b"alse")?,
            b'n' => word(b"ull")?,
            _ => self.number(at - usize::from(first != b'-'))?,
        };
        if let Some([]) = path {
            self.found = Some(at - 1..end);
        }
        Some(end)
    }

    fn object(&mut self, mut at: usize, path: &[Step], depth: usize) -> Option<usize> {
        let mut wanted =
            if let [Step::Key(key) | Step::Either(key), ..] = path { Some(key.as_bytes()) } else { None };
        if let (b'}', end) = self.token(at)? {
            return Some(end);
        }
        loop {
            let (b'"', start) = self.token(at)? else { return None };
            let (end, _) = self.string(start).filter(|(_, has_escape)| !has_escape || path.is_empty())?;
            let (b':', value) = self.token(end)? else { return None };
            let rest = wanted.take_if(|key| **key == self.text[start..end - 1]).map(|_| &path[1..]);
            at = self.value(value, rest, depth)?;
            if depth == 1
                && let Some(members) = &mut self.members
            {
                members.push([start as u32, end as u32 - 1, value as u32, at as u32]);
            }
            match self.token(at)? {
                (b',', next) => at = next,
                (last, end) => return (last == b'}').then_some(end),
            }
        }
    }

    fn array(&mut self, mut at: usize, path: &[Step], depth: usize) -> Option<usize> {
        let wanted = match path {
            [Step::Index(index), ..] => u64::try_from(*index).ok()?,
            [Step::Either(index), ..] => index.parse().ok()?,
            _ => u64::MAX,
        };
        if let (b']', end) = self.token(at)? {
            return Some(end);
        }
        let mut index = 0;
        loop {
            at = self.value(at, (index == wanted).then(|| &path[1..]), depth)?;
            match self.token(at)? {
                (b',', next) => (at, index) = (next, index + 1),
                (last, end) => return (last == b']').then_some(end),
            }
        }
    }

    /// Starts after the opening quote. It also returns whether there is an escape.
    #[inline(always)]
    fn string(&self, mut at: usize) -> Option<(usize, bool)> {
        const ONES: u64 = u64::MAX / 255;
        let mut has_escape = false;
        loop {
            // Skips to the first quote, backslash or control character, eight bytes at a time.
            while let Some(word) = self.text.get(at..)?.first_chunk().copied().map(u64::from_le_bytes) {
                let equal = |byte: u8| (word ^ (ONES * u64::from(byte))).wrapping_sub(ONES);
                let special =
                    (equal(b'"') | equal(b'\\') | word.wrapping_sub(ONES * 0x20)) & !word & ONES << 7;
                if special != 0 {
                    at += special.trailing_zeros() as usize / 8;
                    break;
                }
                at += 8;
            }
            let length = match &self.text[at..] {
                [b'"', ..] => return Some((at + 1, has_escape)),
                [b'\\', b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't', ..] => 2,
                [b'\\', b'u', digits @ ..] if digits.get(..4)?.iter().all(u8::is_ascii_hexdigit) => 6,
                [] | [b'\\' | ..0x20, ..] => return None,
                _ => 1,
            };
            (at, has_escape) = (at + length, has_escape || length > 1);
        }
    }

    /// Starts after the sign.
    #[inline(always)]
    fn number(&self, mut at: usize) -> Option<usize> {
        let digits = |from: usize| {
            Some(from + self.text[from..].iter().take_while(|byte| byte.is_ascii_digit()).count())
                .filter(|end| *end > from)
        };
        at = if *self.text.get(at)? == b'0' { at + 1 } else { digits(at)? };
        if self.text.get(at) == Some(&b'.') {
            at = digits(at + 1)?;
        }
        match self.text[at..] {
            [b'e' | b'E', b'+' | b'-', ..] => digits(at + 2),
            [b'e' | b'E', ..] => digits(at + 1),
            _ => Some(at),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each character of the text is replaced by each of some others.
    #[test]
    fn results_and_errors_are_those_of_the_library() {
        let json = r#" {"a": [0, -1.5e+3, {"b":"a long é \" \ud83d text"}, []], "b":{"a":null,"1":true},"a":false, "c":{}} "#;
        let paths = ["$", "$.a", "$.a[2].b", "$.a[-1]", "/b/1", "/a/1", "$.b.a", "$.c.d", "$[0]"]
            .map(|one| path::parse(one).unwrap());
        assert!(
            Scan { text: json.as_bytes(), found: None, members: None }.value(0, Some(&paths[2]), 0).is_some()
        );
        for (at, old) in json.char_indices() {
            for new in [
                "", "\"", "\\", "\\u0061", ",", ":", "{", "}", "[", "]", "0", "-", ".", "e", "\n", "\u{c}",
                "é",
            ] {
                let text = [&json[..at], new, &json[at + old.len_utf8()..]].concat();
                let column = vec![None, Some(text.as_str())].into();
                paths.iter().for_each(|path| {
                    let expected = path::find(&text, path).ok();
                    assert_eq!(find(&text, path).ok(), expected, "{text}");
                    if let Some(found) = crate::json::members::find_all(&column, path) {
                        assert_eq!(
                            found.ok(),
                            expected.map(|value| vec![None, Some(value.unwrap_or_default())]),
                            "{text}"
                        );
                    }
                });
            }
        }
    }
}
