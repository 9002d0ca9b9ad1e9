//! Adds the whole line to each decoded row. The decoder checks only the values that it needs, so all of the line is checked here.

use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray};
use arrow::compute::filter_record_batch;
use arrow::datatypes::{Schema, SchemaRef};
use conveyor_model::Result;
use conveyor_model::batch::record_batch;
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::dead_letter::RowError;
use conveyor_model::facts::SchemaFact;
use conveyor_model::message::{self, MESSAGE};

use crate::text::column::broken_invariant;
use crate::text::scan::{MAX_DEPTH, blanks, byte, string_end};
use crate::text::views::Texts;
use crate::{DecodeOptions, Decoded, RejectedRecord, codes};

/// The column of messages in a decoder's output.
#[derive(Debug)]
pub(super) struct MessageColumn {
    index: usize,
    texts: Texts,
}

impl MessageColumn {
    /// Takes the column out of the projection, if the source keeps its messages.
    pub(super) fn take(options: &mut DecodeOptions) -> Option<Self> {
        let index = options.projection.iter().position(|name| name == MESSAGE);
        let index = index.filter(|_| SchemaFact::KEEPS_MESSAGE.is_set(&options.full_schema))?;
        options.projection.remove(index);
        Some(Self { index, texts: Texts::default() })
    }

    /// The schema of the other columns with this one.
    pub(super) fn schema(&self, others: &Schema) -> SchemaRef {
        let mut fields = others.fields().to_vec();
        fields.insert(self.index, message::field(MESSAGE));
        Arc::new(Schema::new(fields))
    }

    /// Adds the column to rows of `input`, which begins at `offset`. Rows whose line is malformed are rejected.
    pub(super) fn add(&mut self, decoded: &mut Decoded, input: &[u8], offset: u64) -> Result<()> {
        let mut is_valid = Vec::with_capacity(decoded.at.len());
        self.texts.reserve(decoded.at.len());
        for &position in &decoded.at {
            let rest = &input[(position - offset) as usize..];
            match object_of_line(rest) {
                Ok(object) => {
                    self.texts.push(object);
                    is_valid.push(true);
                }
                Err(error) => {
                    let line = &rest[..memchr::memchr(b'\n', rest).unwrap_or(rest.len())];
                    let bytes = line.trim_ascii_end().to_vec();
                    decoded.rejected.push(RejectedRecord { offset: position, error, bytes });
                    is_valid.push(false);
                }
            }
        }
        if is_valid.contains(&false) {
            decoded.rejected.cold_sort_by_key(|record| record.offset);
            decoded.at =
                decoded.at.iter().zip(&is_valid).filter(|(_, valid)| **valid).map(|(at, _)| *at).collect();
            let is_valid = BooleanArray::from(is_valid);
            decoded.rows = filter_record_batch(&decoded.rows, &is_valid).map_err(broken_invariant)?;
        }
        let mut columns = decoded.rows.columns().to_vec();
        columns.insert(self.index, Arc::new(self.texts.finish(None)?) as ArrayRef);
        let schema = self.schema(decoded.rows.schema_ref());
        decoded.rows = record_batch(schema, columns, decoded.at.len()).map_err(broken_invariant)?;
        Ok(())
    }
}

/// The object that is the first line of `text`, without the blanks and byte order marks around it.
pub(super) fn object_of_line(text: &[u8]) -> Result<&[u8], RowError> {
    let start = text.iter().position(|byte| !b" \t\r\xEF\xBB\xBF".contains(byte)).unwrap_or(text.len());
    let checked = if byte(text, start) == b'{' { value(text, start, 0) } else { Err(Invalid::Syntax(start)) };
    let end = checked.and_then(|end| match blanks(text, end) {
        after if byte(text, after) == b'\n' => Ok(end),
        after => Err(Invalid::Syntax(after)),
    });
    let object = &text[start..end.map_err(Invalid::error)?];
    simdutf8::compat::from_utf8(object).map(str::as_bytes).map_err(|error| {
        let at = start + error.valid_up_to() + 1;
        RowError::new(codes::INVALID_UTF8, format!("the message is not UTF-8 at byte {at}"))
    })
}

/// What is wrong with a message, and at which offset.
enum Invalid {
    Syntax(usize),
    Depth(usize),
}

impl Invalid {
    #[cold]
    fn error(self) -> RowError {
        match self {
            Self::Syntax(at) => RowError::new(codes::JSON_SYNTAX, format!("invalid JSON at byte {}", at + 1)),
            Self::Depth(at) => {
                let message = format!("a value nests deeper than {MAX_DEPTH} at byte {}", at + 1);
                RowError::new(codes::JSON_DEPTH, message)
            }
        }
    }
}

/// Checks the value at `at`, which is inside `depth` objects and lists, and returns its end.
#[inline(always)]
fn value(text: &[u8], at: usize, depth: usize) -> Result<usize, Invalid> {
    let word =
        |word: &[u8]| text[at..].starts_with(word).then_some(at + word.len()).ok_or(Invalid::Syntax(at));
    match byte(text, at) {
        b'"' => string(text, at),
        b'{' | b'[' => container(text, at, depth),
        b't' => word(b"true"),
        b'f' => word(b"false"),
        b'n' => word(b"null"),
        _ => number(text, at),
    }
}

fn container(text: &[u8], start: usize, depth: usize) -> Result<usize, Invalid> {
    if depth > MAX_DEPTH {
        return Err(Invalid::Depth(start));
    }
    let is_object = text[start] == b'{';
    let close = if is_object { b'}' } else { b']' };
    let mut at = blanks(text, start + 1);
    if byte(text, at) == close {
        return Ok(at + 1);
    }
    loop {
        if is_object {
            at = blanks(text, string(text, at)?);
            if byte(text, at) != b':' {
                return Err(Invalid::Syntax(at));
            }
            at = blanks(text, at + 1);
        }
        at = blanks(text, value(text, at, depth + 1)?);
        match byte(text, at) {
            b',' => at = blanks(text, at + 1),
            last if last == close => return Ok(at + 1),
            _ => return Err(Invalid::Syntax(at)),
        }
    }
}

#[inline(always)]
fn string(text: &[u8], at: usize) -> Result<usize, Invalid> {
    if byte(text, at) != b'"' {
        return Err(Invalid::Syntax(at));
    }
    let end = string_end(text, at + 1).map_err(Invalid::Syntax)?;
    if end.escaped {
        escapes(&text[..end.at], at)?;
    }
    Ok(end.at + 1)
}

/// Checks the escapes from `at` to the end. JSON allows half of a surrogate pair.
fn escapes(text: &[u8], mut at: usize) -> Result<(), Invalid> {
    while let Some(next) = memchr::memchr(b'\\', &text[at..]) {
        at += next;
        at += match &text[at + 1..] {
            [b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't', ..] => 2,
            [b'u', digits @ ..]
                if digits.get(..4).is_some_and(|four| four.iter().all(u8::is_ascii_hexdigit)) =>
            {
                6
            }
            _ => return Err(Invalid::Syntax(at)),
        };
    }
    Ok(())
}

#[inline(always)]
fn number(text: &[u8], start: usize) -> Result<usize, Invalid> {
    let digits = |from: usize| {
        let mut end = from;
        while byte(text, end).is_ascii_digit() {
            end += 1;
        }
        if end > from { Ok(end) } else { Err(Invalid::Syntax(from)) }
    };
    let mut at = start + usize::from(byte(text, start) == b'-');
    at = if byte(text, at) == b'0' { at + 1 } else { digits(at)? };
    if byte(text, at) == b'.' {
        at = digits(at + 1)?;
    }
    if matches!(byte(text, at), b'e' | b'E') {
        at = digits(at + 1 + usize::from(matches!(byte(text, at + 1), b'+' | b'-')))?;
    }
    Ok(at)
}
