//! Changes fields in the JSON text of messages. All other fields keep their bytes and their order.
//!
//! Keys are compared without their escapes, and an edit applies to each occurrence of a repeated key.

#[cfg(test)]
mod tests;

use std::borrow::Cow;

use arrow::array::{Array, ArrayRef, StringViewArray};
use conveyor_model::Result;
use conveyor_model::dead_letter::RowError;
use memchr::memmem::Finder;

use crate::codes;
use crate::text::scan::{blanks, byte, string_end, unescape, value_end};
use crate::text::views::Texts;

/// The result of changing one message.
type Patched<T = ()> = Result<T, RowError>;

/// Builds a column of changed messages.
#[derive(Debug, Default)]
pub struct Messages {
    texts: Texts,
    spare: Vec<u8>,
}

impl Messages {
    /// Appends a copy of `text` with the changes that `edit` makes.
    ///
    /// # Errors
    /// That of `edit`. Nothing is appended then.
    pub fn push(&mut self, text: &str, edit: impl FnOnce(&mut Message<'_>) -> Patched) -> Patched {
        self.texts.push_with(|bytes| {
            let start = bytes.len();
            bytes.extend_from_slice(text.as_bytes());
            edit(&mut Message { bytes, start, spare: &mut self.spare })
        })
    }

    /// The messages since the last call.
    ///
    /// # Errors
    /// Only after a bug.
    pub fn finish(&mut self) -> Result<StringViewArray> {
        self.texts.finish(None)
    }
}

/// The values of a column as JSON.
#[derive(Debug)]
pub struct Values {
    name: String,
    column: ArrayRef,
    texts: StringViewArray,
}

impl Values {
    /// Encodes the column `name`.
    ///
    /// # Errors
    /// If JSON cannot represent its type.
    pub fn new(name: &str, column: &ArrayRef) -> Result<Self> {
        Ok(Self { name: name.to_owned(), column: column.clone(), texts: super::texts(column)? })
    }

    /// The value of a row.
    ///
    /// # Errors
    /// If JSON cannot represent it.
    pub fn get(&self, row: usize) -> Patched<&str> {
        if self.texts.is_valid(row) {
            return Ok(self.texts.value(row));
        }
        if self.column.logical_nulls().is_some_and(|nulls| nulls.is_null(row)) {
            return Ok("null");
        }
        let why = "JSON cannot represent the value, such as NaN or a date after the year 9999";
        Err(RowError::of_column(codes::JSON_NAN, &self.name, why))
    }
}

/// The place of a value that is written, prepared for many messages.
#[derive(Debug)]
pub struct Place {
    path: Vec<String>,
    /// Each key as JSON.
    quoted: Vec<String>,
    /// Finds the first key, unless it has characters that JSON can escape without `\u`.
    finder: Option<Finder<'static>>,
}

impl Place {
    /// The place with these keys, of which there must be at least one.
    pub fn new(path: &[String]) -> Self {
        let quoted = Vec::from_iter(path.iter().map(|key| quote(key)));
        let is_plain = !quoted[0].contains(['\\', '/']);
        let finder = is_plain.then(|| Finder::new(&quoted[0]).into_owned());
        Self { path: path.to_vec(), quoted, finder }
    }

    /// Whether a search of the text proves that it lacks the first key.
    fn is_absent_from(&self, text: &[u8]) -> bool {
        self.finder.as_ref().is_some_and(|finder| finder.find(text).is_none())
            && !memchr::memchr_iter(b'\\', text).any(|at| byte(text, at + 1) == b'u')
    }

    /// Appends the member with the key at `level`, and new objects for the keys after it.
    fn write_new(&self, level: usize, value: &[u8], out: &mut Vec<u8>) {
        for (depth, key) in self.quoted[level..].iter().enumerate() {
            out.extend((depth > 0).then_some(b'{'));
            out.extend_from_slice(key.as_bytes());
            out.push(b':');
        }
        out.extend_from_slice(value);
        out.extend(std::iter::repeat_n(b'}', self.quoted.len() - level - 1));
    }
}

/// A value that is masked. It is neither null nor a list.
#[derive(Debug)]
#[non_exhaustive]
pub enum Scalar<'a> {
    /// A string without its escapes.
    Text(&'a str),
    /// A number or a boolean, as it is written.
    Token(&'a str),
    /// An object.
    Object,
}

/// Gives the text that replaces a value, or `None` for null.
pub type Hide<'a> = &'a mut dyn FnMut(Scalar<'_>) -> Patched<Option<String>>;

/// One message at the end of a buffer.
#[derive(Debug)]
pub struct Message<'a> {
    bytes: &'a mut Vec<u8>,
    start: usize,
    spare: &'a mut Vec<u8>,
}

impl Message<'_> {
    fn text(&self) -> &[u8] {
        &self.bytes[self.start..]
    }

    fn replace(&mut self, write: impl FnOnce(&[u8], &mut Vec<u8>) -> Patched) -> Patched {
        self.spare.clear();
        write(&self.bytes[self.start..], self.spare)?;
        self.bytes.truncate(self.start);
        self.bytes.extend_from_slice(self.spare);
        Ok(())
    }

    /// Writes a value, which is JSON. A new field comes last. Unless it `adds_null`, a null only replaces a field that is there.
    ///
    /// # Errors
    /// If a value on the way is neither an object nor null.
    pub fn set(&mut self, place: &Place, value: &str, adds_null: bool) -> Patched {
        let adds = adds_null || value != "null";
        let text = self.text();
        if let [b'{', inner @ .., b'}'] = text
            && place.is_absent_from(text)
        {
            if adds {
                let is_empty = inner.trim_ascii_end().is_empty();
                self.bytes.pop();
                self.bytes.extend((!is_empty).then_some(b','));
                place.write_new(0, value.as_bytes(), self.bytes);
                self.bytes.push(b'}');
            }
            return Ok(());
        }
        self.replace(|text, out| set(text, place, 0, value.as_bytes(), adds, out))
    }

    /// Whether the field is there and not null.
    ///
    /// # Errors
    /// As for [`Self::set`].
    pub fn has_value(&self, place: &Place) -> Patched<bool> {
        Ok(get(self.text(), &place.path)?.is_some_and(|value| value != b"null"))
    }

    /// Removes the fields at a path with dots. A key may have dots too, and lists on the way are entered.
    ///
    /// # Errors
    /// If a value on the way is a string, a number or a boolean.
    pub fn remove(&mut self, path: &str) -> Patched {
        self.replace(|text, out| visit(text, path, path, out, &mut |_, _| Ok(Action::Drop)))
    }

    /// Sets the fields at such a path to null.
    ///
    /// # Errors
    /// As for [`Self::remove`].
    pub fn nullify(&mut self, path: &str) -> Patched {
        self.change(path, |_, out| {
            out.extend_from_slice(b"null");
            Ok(())
        })
    }

    /// Replaces the values at such a path. A list stands for its elements.
    ///
    /// # Errors
    /// As for [`Self::remove`], and those of `hide`.
    pub fn mask(&mut self, path: &str, hide: Hide<'_>) -> Patched {
        self.change(path, |value, out| {
            each_element(value, out, &mut |value, out| mask(value, path, hide, out))
        })
    }

    /// Renames fields of the objects at such a path, or of the message if that is empty. A field that has one of the new names is
    /// replaced.
    ///
    /// # Errors
    /// As for [`Self::remove`].
    pub fn rename(&mut self, parent: &str, names: &[(String, String)]) -> Patched {
        if parent.is_empty() {
            return self.replace(|text, out| rename(text, names, out));
        }
        self.change(parent, |value, out| {
            each_element(value, out, &mut |value, out| rename(object(value, parent)?, names, out))
        })
    }

    /// Moves a field to another object, if it is there. Of a repeated key, the last value counts.
    ///
    /// # Errors
    /// If a value on either way is neither an object nor null.
    pub fn relocate(&mut self, from: &[String], to: &Place) -> Patched {
        let Some(value) = get(self.text(), from)? else { return Ok(()) };
        let value = String::from_utf8_lossy(value).into_owned();
        self.remove(&from.join("."))?;
        self.set(to, &value, true)
    }

    fn change(&mut self, path: &str, mut write: impl FnMut(&[u8], &mut Vec<u8>) -> Patched) -> Patched {
        self.replace(|text, out| {
            visit(text, path, path, out, &mut |member, out| member.with_value(out, &mut write))
        })
    }
}

/// A key and its value, with the blanks around them.
struct Member<'a> {
    /// The text up to the key's opening quote.
    indent: &'a [u8],
    /// Without quotes and escapes. A key with half of a surrogate pair stays as it is written.
    key: Cow<'a, [u8]>,
    /// The text from the key's closing quote to the value.
    colon: &'a [u8],
    /// All text before the value.
    head: &'a [u8],
    value: &'a [u8],
    /// The blanks after the value.
    tail: &'a [u8],
}

/// What becomes of a member.
enum Action {
    Keep,
    Drop,
    /// Its replacement is in the output.
    Written,
}

impl Member<'_> {
    fn with_value(
        &self,
        out: &mut Vec<u8>,
        write: impl FnOnce(&[u8], &mut Vec<u8>) -> Patched,
    ) -> Patched<Action> {
        out.extend_from_slice(self.head);
        write(self.value, out)?;
        out.extend_from_slice(self.tail);
        Ok(Action::Written)
    }
}

/// Calls `each` with the members of an object.
fn members<'a>(text: &'a [u8], mut each: impl FnMut(Member<'a>) -> Patched) -> Patched {
    if byte(text, 0) != b'{' {
        return Err(malformed());
    }
    if byte(text, blanks(text, 1)) == b'}' {
        return Ok(());
    }
    let mut start = 1;
    loop {
        let quote = blanks(text, start);
        let end =
            string_end(text, quote + 1).ok().filter(|_| byte(text, quote) == b'"').ok_or_else(malformed)?;
        let colon = blanks(text, end.at + 1);
        let value = blanks(text, colon + 1);
        let after =
            value_end(text, value).ok().filter(|_| byte(text, colon) == b':').ok_or_else(malformed)?;
        let next = blanks(text, after);
        let written = &text[quote + 1..end.at];
        let mut plain = Vec::new();
        let is_unescaped = end.escaped && unescape(written, &mut plain).is_ok();
        each(Member {
            indent: &text[start..quote],
            key: if is_unescaped { plain.into() } else { written.into() },
            colon: &text[end.at + 1..value],
            head: &text[start..value],
            value: &text[value..after],
            tail: &text[after..next],
        })?;
        match byte(text, next) {
            b',' => start = next + 1,
            b'}' => return Ok(()),
            _ => return Err(malformed()),
        }
    }
}

type Each<'e> = &'e mut dyn FnMut(&Member<'_>, &mut Vec<u8>) -> Patched<Action>;

/// Copies an object, with each member as `each` decides. Returns the number of members that it has then.
fn rewrite(text: &[u8], out: &mut Vec<u8>, each: Each<'_>) -> Patched<usize> {
    let (start, mut count, mut is_changed) = (out.len(), 0, false);
    out.push(b'{');
    members(text, |member| {
        let before = out.len();
        out.extend((count > 0).then_some(b','));
        let action = each(&member, out)?;
        is_changed |= !matches!(action, Action::Keep);
        count += usize::from(!matches!(action, Action::Drop));
        match action {
            Action::Keep => {
                [member.head, member.value, member.tail].iter().for_each(|part| out.extend_from_slice(part))
            }
            Action::Drop => out.truncate(before),
            Action::Written => {}
        }
        Ok(())
    })?;
    out.push(b'}');
    // An empty object may have blanks.
    if count == 0 && !is_changed {
        out.truncate(start);
        out.extend_from_slice(text);
    }
    Ok(count)
}

/// Copies a value with `write`, or each element of a list at any depth. Nulls stay.
fn each_element(
    value: &[u8],
    out: &mut Vec<u8>,
    write: &mut dyn FnMut(&[u8], &mut Vec<u8>) -> Patched,
) -> Patched {
    match value {
        b"null" => out.extend_from_slice(value),
        [b'[', ..] => {
            let mut at = 0;
            while at < value.len() - 1 {
                let start = blanks(value, at + 1);
                out.extend_from_slice(&value[at..start]);
                at = start;
                if start < value.len() - 1 {
                    let end = value_end(value, start).map_err(|_| malformed())?;
                    each_element(&value[start..end], out, write)?;
                    at = blanks(value, end);
                    out.extend_from_slice(&value[end..at]);
                    if !matches!(byte(value, at), b',' | b']') {
                        return Err(malformed());
                    }
                }
            }
            out.push(b']');
        }
        _ => write(value, out)?,
    }
    Ok(())
}

/// Copies an object, with the members at `rest` as `found` decides. `path` is the whole path.
fn visit(text: &[u8], path: &str, rest: &str, out: &mut Vec<u8>, found: Each<'_>) -> Patched {
    let each: Each<'_> = &mut |member, out| match rest.as_bytes().strip_prefix(&*member.key) {
        Some([]) => found(member, out),
        Some([b'.', inner @ ..]) => {
            let inner = &rest[rest.len() - inner.len()..];
            let parent = &path[..path.len() - inner.len() - 1];
            member.with_value(out, |value, out| {
                each_element(value, out, &mut |value, out| {
                    visit(object(value, parent)?, path, inner, out, found)
                })
            })
        }
        _ => Ok(Action::Keep),
    };
    rewrite(text, out, each).map(drop)
}

fn set(text: &[u8], place: &Place, level: usize, value: &[u8], adds: bool, out: &mut Vec<u8>) -> Patched {
    let mut is_found = false;
    let count = rewrite(text, out, &mut |member, out| {
        if *member.key != *place.path[level].as_bytes() {
            return Ok(Action::Keep);
        }
        is_found = true;
        member.with_value(out, |old, out| {
            match old {
                _ if level + 1 == place.path.len() => out.extend_from_slice(value),
                b"null" if !adds => out.extend_from_slice(old),
                b"null" => set(b"{}", place, level + 1, value, adds, out)?,
                _ => set(object(old, &place.path[..=level].join("."))?, place, level + 1, value, adds, out)?,
            }
            Ok(())
        })
    })?;
    if adds && !is_found {
        out.pop();
        out.extend((count > 0).then_some(b','));
        place.write_new(level, value, out);
        out.push(b'}');
    }
    Ok(())
}

fn get<'a>(text: &'a [u8], path: &[String]) -> Patched<Option<&'a [u8]>> {
    let mut value = text;
    for (level, key) in path.iter().enumerate() {
        let mut last = None;
        if value != b"null" {
            members(object(value, &path[..level].join("."))?, |member| {
                last = (*member.key == *key.as_bytes()).then_some(member.value).or(last);
                Ok(())
            })?;
        }
        let Some(inner) = last else { return Ok(None) };
        value = inner;
    }
    Ok(Some(value))
}

fn rename(text: &[u8], names: &[(String, String)], out: &mut Vec<u8>) -> Patched {
    let new_name = |member: &Member<'_>| names.iter().find(|(old, _)| *member.key == *old.as_bytes());
    let mut taken = Vec::new();
    members(text, |member| {
        taken.extend(new_name(&member).map(|(_, new)| new.as_bytes()));
        Ok(())
    })?;
    let each: Each<'_> = &mut |member, out| {
        let Some((_, new)) = new_name(member) else {
            return Ok(if taken.contains(&&*member.key) { Action::Drop } else { Action::Keep });
        };
        for part in [member.indent, quote(new).as_bytes(), member.colon, member.value, member.tail] {
            out.extend_from_slice(part);
        }
        Ok(Action::Written)
    };
    rewrite(text, out, each).map(drop)
}

fn mask(value: &[u8], path: &str, hide: Hide<'_>, out: &mut Vec<u8>) -> Patched {
    let mut plain = Vec::new();
    let not_text = || RowError::of_column(codes::INVALID_UTF8, path, "the value is not valid text");
    let scalar = match value {
        [b'{', ..] => Scalar::Object,
        [b'"', written @ .., b'"'] => {
            unescape(written, &mut plain).map_err(|_| not_text())?;
            Scalar::Text(str::from_utf8(&plain).map_err(|_| not_text())?)
        }
        _ => Scalar::Token(str::from_utf8(value).map_err(|_| not_text())?),
    };
    match hide(scalar)? {
        Some(text) => out.extend_from_slice(quote(&text).as_bytes()),
        None => out.extend_from_slice(b"null"),
    }
    Ok(())
}

/// The value at `path`, if it is an object. The error does not quote it, because a mask may follow.
fn object<'a>(value: &'a [u8], path: &str) -> Patched<&'a [u8]> {
    let found = match byte(value, 0) {
        b'{' => return Ok(value),
        b'[' => "a list",
        b'"' => "text",
        b't' | b'f' => "a boolean",
        _ => "a number",
    };
    Err(unexpected(path, "an object", found))
}

/// The error for a field that has another shape than a step needs.
pub fn unexpected(path: &str, expected: &str, found: &str) -> RowError {
    RowError::of_column(codes::JSON_TYPE, path, format!("expected {expected}, found {found}"))
}

/// The error for a message that is missing, or no JSON object.
pub fn malformed() -> RowError {
    RowError::new(codes::JSON_SYNTAX, "the message is not a JSON object")
}

fn quote(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}
