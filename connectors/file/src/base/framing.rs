//! Which lines of a text file form records: comments, footers, and log records of several lines.

use std::borrow::Cow;

use conveyor_connector_sdk::settings::{Setting, Settings};
use conveyor_formats::{DecodeOptions, TextDecoder, TextFormat, lines, ndjson};
use conveyor_model::connector::FieldKind;
use conveyor_model::{Error, Result};
use regex::bytes::Regex;
use serde_json::Value;

use crate::codes;

/// A footer lies within this many bytes of the end of its file.
pub(crate) const FOOTER_BYTES: usize = 16 << 10;

/// A regular expression for one line, without its line break.
#[derive(Debug, Clone)]
struct LinePattern(Regex);

impl Setting for LinePattern {
    const KIND: FieldKind = FieldKind::Text;

    fn parse(value: &Value) -> Result<Self, String> {
        Regex::new(&<String as Setting>::parse(value)?).map(Self).map_err(|error| {
            let why = error.to_string();
            format!("expected a regular expression ({})", why.rsplit("error: ").next().unwrap_or_default())
        })
    }
}

/// The settings that select and join lines.
#[derive(Debug, Clone, Settings)]
pub(crate) struct Framing {
    /// Skips lines that begin with this text, such as `#`. One character for CSV.
    comment: Option<String>,
    /// Skips the last lines of each file if they match this regular expression.
    footer: Option<LinePattern>,
    /// Skips this many lines at the end of each file, not counting blank ones.
    #[setting(min = 1, max = 100)]
    footer_lines: Option<usize>,
    /// Lines: a regular expression for the first line of a record. Other lines are added to the record before them.
    #[setting(only = Source)]
    record_start: Option<LinePattern>,
    /// With `follow` and `recordStart`: the last record ends when the file is unchanged for this long.
    ///
    /// In milliseconds.
    #[setting(kind = Duration, shown_default = "5s", only = Source, operational)]
    record_timeout: Option<u64>,
}

fn invalid(why: &str, help: &str) -> Result<()> {
    Err(Error::bad_input(codes::SETTINGS_INVALID, why.to_owned()).help(help.to_owned()))
}

impl Framing {
    /// Checks the settings against each other.
    /// Fails with `BadInput` if they conflict, or would skip data.
    pub(crate) fn check(&self, follow: bool) -> Result<()> {
        if self.comment.as_ref().is_some_and(|prefix| prefix.is_empty() || prefix.contains('\n')) {
            return invalid("`comment` is empty or has a line break", "write it in quotes: `comment: '#'`");
        }
        if self.footer.as_ref().is_some_and(|footer| footer.0.is_match(b"")) {
            let help = "let it match only the footer's text, as in `footer: '^Total,'`; blank lines are skipped anyway";
            return invalid("`footer` matches empty text, so it may match rows", help);
        }
        if self.footer_lines.is_some() && self.footer.is_some() {
            return invalid("`footer` and `footerLines` are both set", "remove one of them");
        }
        if self.footer_lines.is_some() && follow {
            let why =
                "`footerLines` cannot be used with `follow`: the last lines of a growing file may be rows";
            return invalid(why, "give a pattern instead, such as `footer: '^Total,'`");
        }
        if self.record_timeout.is_some() && !self.joins() {
            return invalid("`recordTimeout` has no effect without `recordStart`", "set both, or neither");
        }
        Ok(())
    }

    /// Checks the settings against a file's format; `None` stands for one that is not read line by line.
    /// Fails with `BadInput` if they do not apply to it.
    pub(crate) fn check_format(&self, format: Option<&TextFormat>) -> Result<()> {
        if self.joins() && format != Some(&TextFormat::Lines) {
            return invalid("`recordStart` applies only to plain lines", "set `format: lines`, or remove it");
        }
        if format.is_none() && (self.comment.is_some() || self.has_footer()) {
            let why = "comments and footers are skipped only in CSV, plain lines, and JSON with one object per line";
            return invalid(
                why,
                "remove `comment`, `footer` and `footerLines`, or read this file with another source",
            );
        }
        Ok(())
    }

    /// What `plan` says about these settings.
    pub(crate) fn notes(&self, follow: bool) -> Vec<String> {
        let mut notes = Vec::new();
        if self.joins() {
            notes.push("each line is in exactly one record, and each file is read in one piece".to_owned());
        }
        if self.joins() && follow {
            let timeout = std::time::Duration::from_micros(self.timeout_us());
            notes.push(format!(
                "the last record ends after {timeout:?} without a write; later lines form a new row"
            ));
        }
        if self.footer.is_some() {
            notes.push("lines that match `footer` are skipped only at the end of a file".to_owned());
        }
        if let Some(lines) = self.footer_lines {
            notes.push(format!("the last {lines} line(s) of each file are skipped, whatever they hold"));
        }
        notes
    }

    /// The text with which comment lines begin.
    pub(crate) fn comment(&self) -> Option<&str> {
        self.comment.as_deref()
    }

    /// Whether records have several lines.
    pub(crate) fn joins(&self) -> bool {
        self.record_start.is_some()
    }

    /// How long the last record of a followed file waits for more lines, in microseconds.
    pub(crate) fn timeout_us(&self) -> u64 {
        self.record_timeout.unwrap_or(5000).saturating_mul(1000)
    }

    /// Whether files may end with a footer.
    pub(crate) fn has_footer(&self) -> bool {
        self.footer.is_some() || self.footer_lines.is_some()
    }

    /// A decoder that skips comments and joins lines.
    pub(crate) fn decoder(
        &self,
        format: &TextFormat,
        options: DecodeOptions,
    ) -> Result<Box<dyn TextDecoder>> {
        Ok(match format {
            TextFormat::Csv(_) => format.decoder(options)?,
            TextFormat::Ndjson => Box::new(ndjson::Decoder::new(options)?.with_comment(self.comment())),
            TextFormat::Lines => {
                let start = self.record_start.clone().map(|pattern| pattern.0);
                Box::new(lines::Decoder::new(options)?.with_comment(self.comment()).with_record_start(start))
            }
        })
    }

    /// Length of the part of `text` that is certainly not footer. `text` begins with a line; `last` means that the file ends with it.
    /// Whether a line is footer depends only on the text from there on, so the readers of all ranges agree.
    pub(crate) fn body(&self, text: &[u8], last: bool) -> usize {
        if !self.has_footer() {
            return text.len();
        }
        let least = text.len().saturating_sub(FOOTER_BYTES);
        if !last {
            return least;
        }
        let (mut end, mut counted) = (text.len(), 0);
        while end > least {
            let start = memchr::memrchr(b'\n', &text[..end - 1]).map_or(0, |at| at + 1);
            let line = text[start..end].trim_ascii_end();
            // Spreadsheets write delimiters for an empty row, and DOS an end-of-file marker.
            let blank = line.iter().all(|byte| b",;\t \x1A".contains(byte));
            // A line with an unpaired quote may be the end of a CSV value.
            let comment = self.is_comment(line) && memchr::memchr_iter(b'"', line).count().is_multiple_of(2);
            counted += usize::from(!blank && !comment);
            let skipped = blank
                || comment
                || self.footer.as_ref().is_some_and(|footer| footer.0.is_match(line))
                || self.footer_lines.is_some_and(|lines| counted <= lines);
            if start < least || !skipped {
                break;
            }
            end = start;
        }
        end
    }

    /// Whether a line is a comment.
    pub(crate) fn is_comment(&self, line: &[u8]) -> bool {
        let line = line.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(line);
        self.comment().is_some_and(|prefix| line.starts_with(prefix.as_bytes()))
    }

    /// A sample without the lines that must not affect sniffing and inference. CSV keeps its comments, because only its parser can
    /// tell them from lines of a quoted value.
    pub(crate) fn sample<'a>(&self, format: &TextFormat, text: &'a [u8], complete: bool) -> Cow<'a, [u8]> {
        let body = &text[..self.body(text, complete)];
        // A sample of very long records needs all of them.
        let text = if complete || memchr::memchr_iter(b'\n', body).nth(1).is_some() { body } else { text };
        if *format != TextFormat::Ndjson || self.comment.is_none() {
            return text.into();
        }
        let lines = text.split_inclusive(|byte| *byte == b'\n').filter(|line| !self.is_comment(line));
        lines.collect::<Vec<_>>().concat().into()
    }
}

/// Length of the complete lines of a text.
pub(crate) fn complete_lines(text: &[u8]) -> usize {
    memchr::memrchr(b'\n', text).map_or(0, |at| at + 1)
}
