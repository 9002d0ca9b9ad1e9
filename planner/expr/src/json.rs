//! Functions over JSON text, with the names that DuckDB and PostgreSQL give them.

mod members;
pub(crate) mod operators;
mod path;
mod scan;

use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray, BooleanArray, Int64Array, ListBuilder, StringViewArray, StringViewBuilder,
    new_empty_array,
};
use arrow::compute::cast;
use arrow::json::writer::{EncoderOptions, make_encoder};
use arrow_schema::{DataType, Field, FieldRef};
use conveyor_model::types::type_name;
use datafusion_common::{DataFusionError, Result, plan_err};
use datafusion_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};

use self::path::Step;

const FUNCTIONS: [(&str, Kind); 12] = [
    ("json_extract", Kind::Json),
    ("json_extract_path", Kind::Json),
    ("json_extract_string", Kind::Text),
    ("json_extract_path_text", Kind::Text),
    ("json_exists", Kind::Exists),
    ("json_valid", Kind::Valid),
    ("json_type", Kind::SqlType),
    ("json_typeof", Kind::JsonType),
    ("json_array_length", Kind::Length),
    ("json_keys", Kind::Keys),
    ("to_json", Kind::Encode),
    ("to_json_member", Kind::Member),
];

pub(crate) fn functions() -> impl Iterator<Item = Arc<ScalarUDF>> {
    FUNCTIONS.into_iter().map(|(name, kind)| Arc::new(function(name, kind)))
}

fn function(name: &'static str, kind: Kind) -> ScalarUDF {
    ScalarUDF::new_from_impl(Function {
        name,
        kind,
        signature: Signature::variadic_any(Volatility::Immutable),
    })
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Kind {
    Json,
    Text,
    Exists,
    Valid,
    SqlType,
    JsonType,
    Length,
    Keys,
    Encode,
    /// Returns its argument. It marks the values of built JSON, so that the planner can refuse those that are read as text.
    Member,
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Function {
    name: &'static str,
    kind: Kind,
    signature: Signature,
}

impl ScalarUDFImpl for Function {
    fn name(&self) -> &str {
        self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, arguments: &[DataType]) -> Result<DataType> {
        let name = self.name;
        let (counts, wanted) = match self.kind {
            Kind::Member if let [only] = arguments => return Ok(only.clone()),
            Kind::Valid | Kind::Encode | Kind::Member => (1..=1, "one argument"),
            _ if name.contains("path") => (2..=usize::MAX, "JSON text and keys"),
            Kind::Json | Kind::Text | Kind::Exists => (2..=2, "JSON text and a path"),
            _ => (1..=2, "JSON text and an optional path"),
        };
        if !counts.contains(&arguments.len())
            || !arguments[1..].iter().all(|path| is_text(path) || path.is_numeric())
        {
            return plan_err!("`{name}` takes {wanted}");
        }
        if self.kind == Kind::Encode {
            encode(&new_empty_array(&arguments[0]), |_| ())?;
        } else if !is_text(&arguments[0]) && !arguments[0].is_binary() {
            let found = type_name(&arguments[0]);
            return plan_err!(
                "`{name}` reads JSON text, not {found}: write column.member for a struct, or to_json(column)"
            );
        }
        Ok(match self.kind {
            Kind::Exists | Kind::Valid => DataType::Boolean,
            Kind::Length => DataType::Int64,
            Kind::Keys => DataType::new_list(DataType::Utf8View, true),
            _ => DataType::Utf8View,
        })
    }

    fn return_field_from_args(&self, call: ReturnFieldArgs) -> Result<FieldRef> {
        if let [_, Some(constant)] = call.scalar_arguments
            && let Some(Some(path)) = constant.try_as_str()
        {
            steps(path).map_err(DataFusionError::Plan)?;
        }
        let types: Vec<_> = call.arg_fields.iter().map(|field| field.data_type().clone()).collect();
        Ok(Arc::new(Field::new(self.name, self.return_type(&types)?, true)))
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        if self.kind == Kind::Member {
            return Ok(call.args[0].clone());
        }
        let first = call.args[0].to_array(call.number_rows)?;
        if self.kind == Kind::Encode {
            let mut all = StringViewBuilder::new();
            encode(&first, |json| all.append_option(json.map(String::from_utf8_lossy)))?;
            return Ok(ColumnarValue::Array(Arc::new(all.finish())));
        }
        // Bytes that are not UTF-8 are null here.
        let texts = texts(&first)?;
        let is_garbled =
            |row: usize| first.data_type().is_binary() && first.is_valid(row) && texts.is_null(row);
        if self.kind == Kind::Valid {
            let is_valid = |(row, json): (usize, Option<&str>)| match json {
                Some(json) => Some(scan::find(json, &[]).is_ok()),
                None => is_garbled(row).then_some(false),
            };
            return Ok(ColumnarValue::Array(Arc::new(
                texts.iter().enumerate().map(is_valid).collect::<BooleanArray>(),
            )));
        }
        if texts.null_count() > first.null_count() && (0..texts.len()).any(is_garbled) {
            return Err(invalid("it is not UTF-8"));
        }
        Ok(ColumnarValue::Array(results(self.kind, &find_all(&texts, &call.args[1..])?).map_err(invalid)?))
    }
}

fn is_text(of: &DataType) -> bool {
    of.is_string() || of.is_null() || matches!(of, DataType::Dictionary(_, values) if values.is_string())
}

fn texts(values: &ArrayRef) -> Result<StringViewArray> {
    Ok(cast(values, &DataType::Utf8View)?.as_string_view().clone())
}

fn invalid(error: impl std::fmt::Display) -> DataFusionError {
    DataFusionError::Execution(format!("the text is not valid JSON: {error}; json_valid(…) tests for that"))
}

fn steps(path: &str) -> Result<Vec<Step>, String> {
    path::parse(path)
        .ok_or_else(|| format!("`{path}` is not a path to one JSON value: write it like '$.items[0].id'"))
}

/// For each row, what its path leads to: the empty text if nothing, and `None` if an argument is null.
fn find_all<'a>(all: &'a StringViewArray, arguments: &[ColumnarValue]) -> Result<Vec<Option<&'a str>>> {
    let is_constant = arguments.iter().all(|part| matches!(part, ColumnarValue::Scalar(_)));
    let rows = if is_constant { 1 } else { all.len() };
    let parts = arguments.iter().map(|part| texts(&part.to_array(rows)?)).collect::<Result<Vec<_>>>()?;
    let path_of = |row: usize| match parts.as_slice() {
        _ if parts.iter().any(|part| part.is_null(row)) => Ok(None),
        [index] if arguments[0].data_type().is_numeric() => {
            steps(&format!("$[{}]", index.value(row))).map(Some)
        }
        [path] => steps(path.value(row)).map(Some),
        keys => Ok(Some(keys.iter().map(|key| Step::Either(key.value(row).to_owned())).collect())),
    };
    if is_constant
        && let Ok(Some(path)) = path_of(0)
        && let Some(found) = members::find_all(all, &path)
    {
        return found.map_err(invalid);
    }
    let (mut found, mut path) = (Vec::with_capacity(all.len()), None);
    for (row, json) in all.iter().enumerate() {
        if row < rows {
            path = path_of(row).map_err(DataFusionError::Execution)?;
        }
        let value = json.zip(path.as_deref()).map(|(json, path)| scan::find(json, path));
        found.push(value.transpose().map_err(invalid)?.map(Option::unwrap_or_default));
    }
    Ok(found)
}

fn results(kind: Kind, found: &[Option<&str>]) -> serde_json::Result<ArrayRef> {
    let values = found.iter().map(|value| value.filter(|value| !value.is_empty()));
    Ok(match kind {
        Kind::Exists => {
            Arc::new(found.iter().map(|value| value.map(|value| !value.is_empty())).collect::<BooleanArray>())
        }
        Kind::Length => {
            let length = |value: &str| path::elements(value).map(|all| all.len() as i64);
            Arc::new(
                values
                    .map(|value| value.map(length).transpose())
                    .collect::<serde_json::Result<Int64Array>>()?,
            )
        }
        Kind::Keys => {
            let mut lists = ListBuilder::new(StringViewBuilder::new());
            for value in values {
                let members = value.map(path::members).transpose()?;
                lists.append_option(members.map(|all| all.into_iter().map(|(key, _)| Some(key))));
            }
            Arc::new(lists.finish())
        }
        _ => {
            let mut all = StringViewBuilder::with_capacity(found.len());
            for value in values {
                match (kind, value) {
                    (_, None) | (Kind::Text, Some("null")) => all.append_null(),
                    (Kind::Text, Some(text)) if text.starts_with('"') && !text.contains('\\') => {
                        all.append_value(&text[1..text.len() - 1])
                    }
                    (Kind::Text, Some(text)) if text.starts_with('"') => {
                        all.append_value(serde_json::from_str::<String>(text)?)
                    }
                    (Kind::SqlType, Some(value)) => all.append_value(types(value).0),
                    (Kind::JsonType, Some(value)) => all.append_value(types(value).1),
                    (_, Some(value)) if !value.starts_with(['{', '[']) => all.append_value(value),
                    (_, Some(value)) => all.append_value(path::compact(value)),
                }
            }
            Arc::new(all.finish())
        }
    })
}

/// What DuckDB and what PostgreSQL calls the type of a value.
fn types(value: &str) -> (&'static str, &'static str) {
    match value.as_bytes()[0] {
        b'{' => ("OBJECT", "object"),
        b'[' => ("ARRAY", "array"),
        b'"' => ("VARCHAR", "string"),
        b't' | b'f' => ("BOOLEAN", "boolean"),
        b'n' => ("NULL", "null"),
        _ if value.parse::<u64>().is_ok() => ("UBIGINT", "number"),
        _ if value.parse::<i64>().is_ok() => ("BIGINT", "number"),
        _ => ("DOUBLE", "number"),
    }
}

/// Calls `each` with every value as JSON, or with `None` for a null.
pub(crate) fn encode(values: &ArrayRef, mut each: impl FnMut(Option<&[u8]>)) -> Result<()> {
    let field = Arc::new(Field::new("", values.data_type().clone(), true));
    let options = EncoderOptions::default().with_explicit_nulls(true);
    let (mut encoder, mut json) = (make_encoder(&field, values.as_ref(), &options)?, Vec::new());
    for row in 0..values.len() {
        if encoder.is_null(row) {
            each(None);
        } else {
            json.clear();
            encoder.encode(row, &mut json);
            each(Some(&json));
        }
    }
    Ok(())
}
