//! What is known about the rows between two steps during type checking.
//!
//! Checking continues after an error. A column whose type is unknown is marked as doubtful, which suppresses
//! follow-on errors that mention it.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow_schema::{DataType, Schema, SchemaRef};
use conveyor_expr::dialect::{Dialect, Translator};
use conveyor_expr::{Expr, ExprError, declare_field};
use conveyor_model::message::{MESSAGE, is_hidden};

use crate::codes;
use crate::diagnostic::{At, Diagnostics, Located, did_you_mean};

/// Schema as far as known.
#[derive(Debug, Clone)]
pub(crate) struct Rows {
    pub(crate) schema: SchemaRef,
    /// Whether `schema` and `untyped` cover all columns; if not, no column is reported as unknown.
    pub(crate) known: bool,
    /// Columns whose type is unknown because of an earlier error.
    pub(crate) untyped: BTreeSet<String>,
}

impl Rows {
    pub(crate) fn of(schema: SchemaRef) -> Self {
        Self { schema, known: true, untyped: BTreeSet::new() }
    }

    pub(crate) fn unknown() -> Self {
        Self { schema: Arc::new(Schema::empty()), known: false, untyped: BTreeSet::new() }
    }

    /// Whether every column and its type is known.
    pub(crate) fn is_complete(&self) -> bool {
        self.known && self.untyped.is_empty()
    }

    /// The same rows with a new schema. Doubtful columns that it lacks stay doubtful.
    pub(crate) fn with(&self, schema: SchemaRef) -> Self {
        let untyped = self.untyped.iter().filter(|d| schema.field_with_name(d).is_err()).cloned().collect();
        Self { schema, known: self.known, untyped }
    }

    fn has_message(&self) -> bool {
        self.schema.index_of(MESSAGE).is_ok()
    }

    /// The type of a column; reports it where it does not exist.
    pub(crate) fn column(&self, name: &Located<String>, diags: &mut Diagnostics) -> Option<DataType> {
        if let Ok(field) = self.schema.field_with_name(&name.value) {
            return Some(field.data_type().clone());
        }
        if self.known && !self.untyped.contains(&name.value) {
            let names =
                self.schema.fields().iter().map(|f| f.name().as_str()).filter(|name| !is_hidden(name));
            let message = format!("there is no column `{}` here", name.value);
            let parent =
                name.value.split_once('.').and_then(|(parent, _)| self.schema.field_with_name(parent).ok());
            let help = match parent.map(|field| field.data_type()) {
                Some(DataType::Struct(_)) => format!(
                    "put the nested field in a column first, with `compute: {{NAME: {}}}`",
                    name.value
                )
                .into(),
                _ => did_you_mean(&name.value, names)
                    .or_else(|| self.has_message().then(|| declare_field(&name.value))),
            };
            diags.error_help(codes::UNKNOWN_COLUMN, &name.at, message, help);
        }
        None
    }

    /// An expression over these rows, as the plan stores it.
    pub(crate) fn translated(
        &self,
        sql: &Located<String>,
        dialect: &Dialect,
        diags: &mut Diagnostics,
    ) -> Located<String> {
        self.translated_by(Translator::new(dialect, &self.schema), Translator::expression, sql, diags)
    }

    /// The same with any translator, and one of its methods. After a mistake, the text stays as it is.
    pub(crate) fn translated_by<'t>(
        &self,
        mut translator: Translator<'t>,
        translate: fn(&mut Translator<'t>, &str) -> Result<String, ExprError>,
        sql: &Located<String>,
        diags: &mut Diagnostics,
    ) -> Located<String> {
        let value = self
            .report(translate(&mut translator, &sql.value), sql, diags)
            .unwrap_or_else(|| sql.value.clone());
        Located { value, at: sql.at.clone() }
    }

    /// Type-checks a condition and reports its errors, unless they follow from an earlier one.
    pub(crate) fn condition(&self, sql: &Located<String>, diags: &mut Diagnostics) -> Option<Expr> {
        let expr = Expr::compile_boolean(&sql.value, &self.schema);
        self.report_lints(expr, Expr::lint, sql, diags)
    }

    /// Like `report`, but also rejects suspicious expressions. Stored plans may contain them and still run.
    pub(crate) fn report_lints<T>(
        &self,
        result: Result<T, ExprError>,
        lint: impl Fn(&T) -> Option<&ExprError>,
        sql: &Located<String>,
        diags: &mut Diagnostics,
    ) -> Option<T> {
        let result = result.and_then(|value| match lint(&value).cloned() {
            // Its meaning is clear, even if probably unintended.
            Some(lint) if lint.code == codes::NEVER_TRUE => {
                diags.warning(lint.code, &place(diags, sql, lint.offset), lint.message, lint.help);
                Ok(value)
            }
            Some(lint) => Err(lint),
            None => Ok(value),
        });
        self.report(result, sql, diags)
    }

    /// Finds an unquoted column name that contains spaces or special characters; also returns the text with
    /// it quoted.
    fn bare_name(&self, sql: &str) -> Option<(String, String)> {
        let word = |c: char| c.is_alphanumeric() || c == '_';
        let names = self.schema.fields().iter().map(|field| field.name().as_str());
        let mut odd: Vec<&str> =
            names.filter(|name| !name.chars().all(word) && !name.contains('"')).collect();
        odd.sort_by_key(|name| std::cmp::Reverse(name.len()));
        let lower = sql.to_ascii_lowercase();
        odd.into_iter().find_map(|name| {
            let at = lower.match_indices(&name.to_ascii_lowercase()).map(|(at, _)| at).find(|&at| {
                let (before, behind) = (&sql[..at], &sql[at + name.len()..]);
                let quoted = before.matches(['\'', '"']).count() % 2 == 1;
                !quoted && !before.ends_with(word) && !behind.starts_with(word)
            })?;
            Some((name.to_owned(), format!("{}\"{name}\"{}", &sql[..at], &sql[at + name.len()..])))
        })
    }

    pub(crate) fn report<T>(
        &self,
        result: Result<T, ExprError>,
        sql: &Located<String>,
        diags: &mut Diagnostics,
    ) -> Option<T> {
        let error = match result {
            Ok(value) => return Some(value),
            Err(error) => error,
        };
        if [codes::SYNTAX, codes::UNKNOWN_COLUMN].contains(&error.code)
            && let Some((name, first)) = self.bare_name(&sql.value)
        {
            let fixed =
                std::iter::successors(Some(first), |sql| self.bare_name(sql).map(|(_, next)| next)).last();
            let fixed = fixed.unwrap_or_default();
            let message =
                format!("`{name}` is not a plain identifier, so the column name needs double quotes here");
            let line = diags.files().rewritten(&sql.at, &sql.value, &fixed).unwrap_or(fixed);
            let help = match self.has_message() && name.contains('.') {
                true => format!(
                    "a name under `schema` is one key, not a path. For a nested field: {}. For a key with a dot, write `{line}`",
                    declare_field(&name)
                ),
                false => format!("write `{line}`"),
            };
            diags.error_help(codes::UNQUOTED_COLUMN, &sql.at, message, help);
            return None;
        }
        let follows = error.code != codes::SYNTAX
            && (!self.known || self.untyped.iter().any(|d| mentions(&sql.value, d)));
        if !follows {
            let at = place(diags, sql, error.offset);
            diags.error_help(error.code, &at, error.message, error.help);
        }
        None
    }
}

fn place(diags: &Diagnostics, sql: &Located<String>, offset: Option<usize>) -> At {
    match offset {
        Some(offset) if offset < sql.value.len() => diags.files().within(&sql.at, &sql.value, offset),
        _ => sql.at.clone(),
    }
}

/// Whether `name` occurs in the text as a whole word.
fn mentions(text: &str, name: &str) -> bool {
    let word = |c: char| c.is_alphanumeric() || c == '_';
    text.match_indices(name).any(|(i, _)| {
        !text[..i].chars().next_back().is_some_and(word)
            && !text[i + name.len()..].chars().next().is_some_and(word)
    })
}
