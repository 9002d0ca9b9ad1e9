//! Planning errors: what is wrong with the text, where, and a suggested fix.

use std::sync::LazyLock;

use arrow_schema::Schema;
use conveyor_model::message::{MESSAGE, is_hidden};
use datafusion_common::{DataFusionError, SchemaError};
use regex::{Captures, Regex};

use crate::codes;
use crate::parse::{is_quoted, offset_of, offset_of_word, word_at};

/// Why an expression or a query cannot be planned.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ExprError {
    /// One sentence.
    pub message: String,
    /// Byte offset in the SQL text, where known.
    pub offset: Option<usize>,
    /// A suggestion: the nearest name, or an alternative.
    pub help: Option<String>,
    /// Stable, kebab-case: `syntax`, `unknown-column`, `unknown-function`, `type-mismatch`, `not-boolean`, …
    pub code: &'static str,
}

impl ExprError {
    /// An error without a place or advice.
    pub fn new(code: &'static str, message: impl Into<String>) -> Self {
        Self { message: message.into(), offset: None, help: None, code }
    }

    /// Adds advice.
    #[must_use]
    pub fn help(mut self, help: impl Into<String>) -> Self {
        self.help = Some(help.into());
        self
    }

    /// Sets the offset in the text.
    #[must_use]
    pub fn at(mut self, offset: Option<usize>) -> Self {
        self.offset = offset;
        self
    }

    /// The name in `sql` that the error points at, such as an unknown column or function.
    pub fn name_in(&self, sql: &str) -> Option<String> {
        word_at(sql, self.offset?)
    }

    /// Translates a DataFusion error about `sql` over the columns of `input`.
    pub fn planning(error: &DataFusionError, sql: &str, input: &Schema) -> Self {
        let root = error.find_root();
        if let DataFusionError::External(cause) = root
            && let Some(own) = cause.downcast_ref::<Self>()
        {
            return own.clone();
        }
        match root {
            DataFusionError::SchemaError(schema, _) => match schema.as_ref() {
                SchemaError::FieldNotFound { field, .. } => unknown_column(field.name(), sql, input),
                other => ExprError::new(codes::AMBIGUOUS_COLUMN, first_line(&other.to_string())),
            },
            DataFusionError::SQL(parser, _) => syntax(&parser.to_string(), sql),
            DataFusionError::NotImplemented(text) if text.contains("SQL type JSON") => {
                ExprError::new(codes::UNSUPPORTED, "there is no JSON type")
                    .help("remove the cast: JSON functions read text, as in payload ->> 'name'")
            }
            DataFusionError::NotImplemented(text) => ExprError::new(
                codes::UNSUPPORTED,
                format!("not supported here: {}", first_line(&plain(text))),
            ),
            DataFusionError::ArrowError(arrow, _) => {
                ExprError::new(codes::INVALID_CONSTANT, first_line(&plain(&arrow.to_string())))
                    .help("a constant in the expression does not fit its type")
            }
            DataFusionError::ResourcesExhausted(text) => {
                ExprError::new(codes::MEMORY_EXHAUSTED, first_line(text)).help("give the query more memory")
            }
            other => {
                let text = other.strip_backtrace();
                let text = plain(&text);
                let text = text.as_str();
                if text.contains("unique expression names") {
                    return ExprError::new(
                        codes::DUPLICATE_COLUMN,
                        "two columns of the result have the same name",
                    )
                    .help("give one of them another name with AS");
                }
                let lower = text.to_lowercase();
                let types = ["coerc", "infer common", "type", "signature", "cast"];
                let code = if types.iter().any(|word| lower.contains(word)) {
                    codes::TYPE_MISMATCH
                } else {
                    codes::INVALID_EXPRESSION
                };
                // For a function with several signatures, DataFusion reports an "internal error" with a reason for each.
                let reason =
                    text.split_once("failed to match any signature, errors: ").and_then(|(_, all)| {
                        all.split("Error during planning: ").find(|one| one.contains(" requires "))
                    });
                let error = ExprError::new(
                    code,
                    first_line(reason.map_or(text, |one| one.trim_end_matches([',', '.']))),
                );
                if text.contains("arithmetic expression date + string") {
                    return error.help("to add a time of day that is text, write CAST(… AS TIME)");
                }
                if text.contains("arithmetic expression timestamp") && text.contains("+ string") {
                    return error.help("to add an interval that is text, write CAST(… AS INTERVAL)");
                }
                if text.contains("arithmetic expression") && text.contains("string") {
                    let help = "text is not a number: write CAST(… AS DOUBLE), or give the column a type in the source's `schema`";
                    return error.help(help);
                }
                if sql.contains("||") {
                    return error.help("`||` concatenates text: write OR between conditions");
                }
                error
            }
        }
    }
}

/// Strips DataFusion internals (prefixes, signatures, debug output) from a message and uses manifest type
/// names.
fn plain(text: &str) -> String {
    const PREFIXES: [&str; 4] =
        ["Error during planning: ", "Execution error: ", "Cast error: ", "This feature is not implemented: "];
    static SIGNATURE: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"Failed to coerce arguments to satisfy a call to '(\w+)' function: coercion from (.*) to the signature .* failed")
            .expect("a pattern that is written here")
    });
    let text = PREFIXES.iter().fold(text, |text, prefix| text.strip_prefix(prefix).unwrap_or(text));
    static COMMON: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(
            r"(?s)Function '(\w+)' user-defined coercion failed with: .*Fail to find the coerced type.*",
        )
        .expect("a pattern that is written here")
    });
    let text = SIGNATURE.replace(text, "`$1` does not take $2");
    let text = COMMON.replace(&text, "the arguments of `$1` have no common type; cast them to one");
    // A printed syntax tree.
    let end = text.find(" { ").filter(|_| text.contains("Span(")).unwrap_or(text.len());
    with_types(&text[..end])
}

fn with_types(text: &str) -> String {
    static TYPES: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(concat!(
            r"\b(?:(?:(LargeUtf8|Utf8View|Utf8)|(LargeBinary|BinaryView|Binary)|(Boolean)|(Date32|Date64)|(Decimal(?:32|64|128|256))",
            r"|(U?Int(?:8|16|32|64)|Float(?:16|32|64)|List|Struct|Map|Null))\b",
            r#"|(Timestamp\(\w+\))|(Timestamp\(\w+, "[^"]*"\))|(Time(?:32|64)\(\w+\))|(Interval\(\w+\))|(Duration\(\w+\)))"#
        ))
        .expect("a pattern that is written here")
    });
    // By the pattern's groups; a type without a name here keeps its own.
    const NAMES: [&str; 11] = [
        "string",
        "binary",
        "bool",
        "date",
        "decimal",
        "",
        "timestamp_local",
        "timestamp",
        "time",
        "interval",
        "duration",
    ];
    let name = |found: &Captures<'_>| {
        let name = NAMES.iter().zip(found.iter().skip(1)).find_map(|(name, group)| group.map(|_| *name));
        name.filter(|name| !name.is_empty()).map_or_else(|| found[0].to_lowercase(), str::to_owned)
    };
    TYPES.replace_all(text, name).into_owned()
}

impl From<ExprError> for conveyor_model::Error {
    fn from(error: ExprError) -> Self {
        let message = match error.offset {
            Some(offset) => format!("{} (at byte {offset} of the expression)", error.message),
            None => error.message,
        };
        let made = conveyor_model::Error::bad_input(error.code, message);
        made.maybe_help(error.help)
    }
}

/// The error for a clause or a form that cannot be run.
pub fn refused(what: &str, at: Option<usize>, help: &str) -> ExprError {
    ExprError::new(codes::UNSUPPORTED, format!("{what} is not supported")).at(at).help(help)
}

/// The candidate nearest to `name` by edit distance, if one is near enough to be a misspelling; the case of letters
/// does not count.
///
/// ```
/// assert_eq!(conveyor_sql::error::nearest("dep_dealy", ["dest", "dep_delay"]), Some("dep_delay"));
/// assert_eq!(conveyor_sql::error::nearest("fare", ["dest", "dep_delay"]), None);
/// ```
pub fn nearest<'a>(name: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let lower = name.to_lowercase();
    let most = (name.chars().count() / 3).max(1);
    candidates
        .into_iter()
        .map(|candidate| (strsim::damerau_levenshtein(&lower, &candidate.to_lowercase()), candidate))
        .filter(|(distance, _)| *distance <= most)
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, candidate)| candidate)
}

/// The help for a field that no sampled message has.
pub fn declare_field(name: &str) -> String {
    let of = match name.split_once('.') {
        Some((parent, member)) => format!("{parent}: 'struct<{member}: string>'"),
        None => format!("{name}: string"),
    };
    format!("give the field's type in the source, as in `schema: {{{of}}}`")
}

/// The error for a name that `input` lacks.
pub fn unknown_column(name: &str, sql: &str, input: &Schema) -> ExprError {
    let names = || input.fields().iter().map(|f| f.name().as_str()).filter(|name| !is_hidden(name));
    let quotes =
        if is_quoted(sql, name) { format!("text needs single quotes: '{name}'; ") } else { String::new() };
    let help = match nearest(name, names()) {
        Some(near) => format!("did you mean `{near}`?"),
        None if input.index_of(MESSAGE).is_ok() => {
            format!("no sampled message has it: {}", declare_field(name))
        }
        None if input.fields().is_empty() => "there are no columns here".to_owned(),
        None => {
            let shown: Vec<_> = names().take(12).collect();
            let more = if input.fields().len() > shown.len() { ", …" } else { "" };
            let text =
                if quotes.is_empty() { format!("; if it is text, write '{name}'") } else { String::new() };
            format!("the columns are {}{more}{text}", shown.join(", "))
        }
    };
    ExprError::new(codes::UNKNOWN_COLUMN, format!("there is no column `{name}`"))
        .at(offset_of_word(sql, name))
        .help(format!("{quotes}{help}"))
}

fn syntax(message: &str, sql: &str) -> ExprError {
    let text = message.trim_start_matches("sql parser error: ").trim_start_matches("SQL error: ");
    let place = text.find(" at Line: ").and_then(|at| {
        let mut numbers = text[at..].split(|c: char| !c.is_ascii_digit()).filter(|n| !n.is_empty());
        Some((at, numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
    });
    let wrong = |message: &str| ExprError {
        help: crate::hints::advice(sql),
        ..ExprError::new(codes::SYNTAX, first_line(message))
    };
    match place {
        Some((at, line, column)) => wrong(&text[..at]).at(offset_of(sql, line, column)),
        None if text.contains("recursion limit") => {
            ExprError::new(codes::TOO_DEEP, "the expression is nested too deeply")
                .help("nest at most about 48 levels")
        }
        None => wrong(text).at(text.contains("EOF").then_some(sql.len())),
    }
}

/// DataFusion may append candidate lists and notes; the first line is the message.
fn first_line(text: &str) -> String {
    text.lines().next().unwrap_or_default().trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn types_have_the_names_of_manifests() {
        let text = "Utf8View + Timestamp(µs, \"UTC\"), Timestamp(ns), List(Int64), Decimal128(10, 2), Time64(µs), BinaryView or Null";
        let shown = "string + timestamp, timestamp_local, list(int64), decimal(10, 2), time, binary or null";
        assert_eq!(plain(text), shown);
        let call = "Failed to coerce arguments to satisfy a call to 'array_length' function: coercion from Utf8View to the signature \
                    OneOf(ArraySignature(array)) failed";
        assert_eq!(plain(call), "`array_length` does not take string");
        assert_eq!(plain("Cast error: no x { expr: Ident { span: Span(1) } }"), "no x");
    }

    #[test]
    fn nearest_is_a_misspelling_or_nothing() {
        assert_eq!(nearest("Orgin", ["origin", "dest"]), Some("origin"));
        assert_eq!(nearest("a", ["b", "cc"]), Some("b"));
        assert_eq!(nearest("zzz", ["origin", "dest"]), None);
        assert_eq!(nearest("", []), None);
    }
}
