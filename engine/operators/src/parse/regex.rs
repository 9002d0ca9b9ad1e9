//! Parses by named regex groups. An unmatched group is null; a text without a match becomes a dead letter.

use arrow::array::{Array, ArrayBuilder, StringViewArray, StringViewBuilder};
use arrow::datatypes::FieldRef;
use conveyor_model::dead_letter::RowError;
use conveyor_model::step::Step;
use conveyor_model::{Error, Result};
use regex::Regex;

use super::{Format, Parts};
use crate::codes;

/// Applies one pattern, whose groups were found when the operator was built.
pub(super) struct Pattern {
    column: String,
    pattern: Regex,
    /// Number of each field's group.
    groups: Vec<usize>,
}

impl Pattern {
    /// The pattern with a group for each field.
    /// Fails if the pattern does not compile, or a field has no group.
    pub(super) fn new(step: &Step, column: &str, pattern: &str, fields: &[FieldRef]) -> Result<Self> {
        let pattern = Regex::new(pattern).map_err(|e| {
            Error::bad_input(codes::REGEX_SYNTAX, "the pattern is not a valid regular expression")
                .because(e)
                .at(&step.name)
        })?;
        let group = |field: &FieldRef| {
            pattern.capture_names().position(|name| name == Some(field.name())).ok_or_else(|| {
                Error::bad_input(
                    codes::REGEX_GROUP_MISSING,
                    format!("the pattern has no group `{}`", field.name()),
                )
                .at(&step.name)
                .help(format!("write (?<{}>...) in the pattern", field.name()))
            })
        };
        let groups = fields.iter().map(group).collect::<Result<_>>()?;
        Ok(Self { column: column.to_owned(), pattern, groups })
    }
}

impl Format for Pattern {
    fn parse(&mut self, texts: &StringViewArray) -> Result<Parts> {
        let mut columns =
            Vec::from_iter(self.groups.iter().map(|_| StringViewBuilder::with_capacity(texts.len())));
        let (mut places, mut failures) = (self.pattern.capture_locations(), Vec::new());
        for (row, text) in texts.iter().enumerate() {
            let matched = text.filter(|text| self.pattern.captures_read(&mut places, text).is_some());
            if text.is_some() && matched.is_none() {
                let message = "the text does not match the pattern";
                failures.push((row, RowError::new(codes::PARSE_REGEX, message).column(&self.column)));
            }
            for (column, group) in columns.iter_mut().zip(&self.groups) {
                column
                    .append_option(matched.zip(places.get(*group)).map(|(text, (from, to))| &text[from..to]));
            }
        }
        Ok(Parts { columns: columns.iter_mut().map(ArrayBuilder::finish).collect(), failures })
    }
}
