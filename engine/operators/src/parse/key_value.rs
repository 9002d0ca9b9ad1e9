//! Parses `a=1 b="x y"` by key. A missing key is null, the last of repeated keys wins, and unknown keys are
//! ignored. A key without a value is true in a boolean field; an empty value is null unless its field is text.

use std::collections::HashMap;

use arrow::array::StringViewArray;
use arrow::datatypes::{DataType, FieldRef};
use conveyor_model::dead_letter::RowError;
use conveyor_model::step::Step;
use conveyor_model::{Error, Result};

use super::columns::Columns;
use super::{Format, Parts};
use crate::codes;

pub(super) struct KeyValue {
    column: String,
    pair: String,
    separator: String,
    fields: HashMap<String, (usize, DataType)>,
}

impl KeyValue {
    /// A reader of these fields.
    /// Fails if a separator is empty or both are the same.
    pub(super) fn new(
        step: &Step,
        column: &str,
        pair: &str,
        separator: &str,
        fields: &[FieldRef],
    ) -> Result<Self> {
        let quotes = pair.contains('"') || separator.contains('"');
        if pair.is_empty() || separator.is_empty() || pair == separator || quotes {
            return Err(Error::bad_input(
                codes::KEY_VALUE_SEPARATORS,
                "pairs and keys cannot be distinguished",
            )
            .at(&step.name)
            .help("give two different separators without quotes, a space and `=` for example"));
        }
        let fields =
            fields.iter().enumerate().map(|(i, f)| (f.name().clone(), (i, f.data_type().clone()))).collect();
        Ok(Self { column: column.to_owned(), pair: pair.to_owned(), separator: separator.to_owned(), fields })
    }

    fn pairs(&self, text: &str, columns: &mut Columns) -> Result<(), String> {
        let mut rest = text.trim();
        // Words alone, such as a line of a stack trace, are no record.
        let mut is_record = rest.is_empty();
        while !rest.is_empty() {
            if let Some(next) = rest.strip_prefix(&self.pair) {
                rest = next;
                continue;
            }
            let end = rest.find(&self.pair).unwrap_or(rest.len());
            let at = rest[..end].find(&self.separator);
            let key = rest[..at.unwrap_or(end)].trim();
            let (value, next) = self.value(at.map_or(rest, |at| &rest[at + self.separator.len()..]))?;
            match (self.fields.get(key), at) {
                (Some((field, DataType::Boolean)), None) => {
                    columns.set(*field, Some("true"));
                    is_record = true;
                }
                (Some((field, of)), Some(_)) => {
                    columns.set(*field, (of.is_string() || !value.is_empty()).then_some(value));
                }
                _ => {}
            }
            is_record |= at.is_some();
            rest = next;
        }
        if is_record { Ok(()) } else { Err(format!("there is no pair with `{}`", self.separator)) }
    }

    /// A value, quoted or up to the end of its pair, and what follows it.
    fn value<'a>(&self, text: &'a str) -> Result<(String, &'a str), String> {
        let Some(mut rest) = text.strip_prefix('"') else {
            let end = text.find(&self.pair).unwrap_or(text.len());
            return Ok((text[..end].to_owned(), &text[end..]));
        };
        let mut value = String::new();
        while let Some(at) = rest.find(['\\', '"']) {
            value.push_str(&rest[..at]);
            let after = &rest[at + 1..];
            if rest[at..].starts_with('"') {
                if after.is_empty() || after.starts_with(&self.pair) {
                    return Ok((value, after));
                }
                return Err("text follows a closing quote".to_owned());
            }
            let (c, length) = escaped(after).unwrap_or(('\\', 0));
            value.push(c);
            rest = &after[length..];
        }
        Err("a quoted value is not closed".to_owned())
    }
}

/// The character that the text after a backslash stands for, and the length of that escape. `None` if the backslash
/// is an ordinary character, as in a Windows path.
fn escaped(text: &str) -> Option<(char, usize)> {
    let hex = |from: usize, digits: usize| {
        let digits =
            text.get(from..from + digits).filter(|hex| hex.bytes().all(|b| b.is_ascii_hexdigit()))?;
        u32::from_str_radix(digits, 16).ok()
    };
    Some(match text.chars().next()? {
        'n' => ('\n', 1),
        'r' => ('\r', 1),
        't' => ('\t', 1),
        c @ ('"' | '\\') => (c, 1),
        'U' => (char::from_u32(hex(1, 8)?)?, 9),
        'u' => match hex(1, 4)? {
            high @ 0xD800..0xDC00 if text[5..].starts_with("\\u") => {
                let low = hex(7, 4).filter(|low| (0xDC00..0xE000).contains(low))?;
                (char::from_u32(0x1_0000 + ((high - 0xD800) << 10) + (low - 0xDC00))?, 11)
            }
            code => (char::from_u32(code)?, 5),
        },
        _ => return None,
    })
}

impl Format for KeyValue {
    fn parse(&mut self, texts: &StringViewArray) -> Result<Parts> {
        Ok(Columns::parse(self.fields.len(), texts, |text, columns| {
            self.pairs(text, columns)
                .map_err(|why| RowError::new(codes::PARSE_KEY_VALUE, why).column(&self.column))
        }))
    }
}
