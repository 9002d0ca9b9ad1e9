//! Checks the values inside the objects of a `JSON` column.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray as _, BooleanArray, StringViewArray};
use arrow::compute::nullif;
use arrow::datatypes::DataType;
use serde_json::{Map, Value};

use crate::types::Type;

/// The texts, with null for those that are no object or that have a value which the server would change.
pub(super) fn objects(texts: &ArrayRef, paths: &[(String, Type)]) -> Option<ArrayRef> {
    let (mut unfit, mut leaves) = (vec![false; texts.len()], Leaves::default());
    for (row, text) in texts.as_string::<i32>().iter().enumerate() {
        let Some(text) = text else { continue };
        let object =
            serde_json::from_str::<Map<_, _>>(text).and_then(|_| serde_json::from_str(&tagged(text)));
        unfit[row] = object.ok().and_then(|object| leaves.untyped(row, "", &object, paths)).is_none();
    }
    for (kind, rows, values) in leaves.0 {
        let (_, misfits) = super::values(&(Arc::new(StringViewArray::from(values)) as ArrayRef), kind)?;
        misfits.into_iter().for_each(|(at, _)| unfit[rows[at]] = true);
    }
    nullif(texts, &BooleanArray::from(unfit)).ok()
}

/// Valid JSON with each number as a string, so that parsing keeps its digits. Those begin with `n`, other strings and keys with `s`.
fn tagged(text: &str) -> String {
    let (mut out, mut rest) = (String::new(), text.chars().peekable());
    while let Some(first) = rest.next() {
        if first == '"' {
            out.push_str("\"s");
            while let Some(next) = rest.next().filter(|next| *next != '"') {
                out.push(next);
                out.extend(rest.next_if(|_| next == '\\'));
            }
            out.push('"');
        } else if matches!(first, '-' | '0'..='9') {
            out.extend(['"', 'n', first]);
            out.extend(std::iter::from_fn(|| rest.next_if(|next| "+-.eE0123456789".contains(*next))));
            out.push('"');
        } else {
            out.push(first);
        }
    }
    out
}

/// The digits of a tagged number.
fn number(value: &Value) -> Option<&str> {
    value.as_str()?.strip_prefix('n')
}

fn flattened(value: &Value) -> Vec<&Value> {
    value.as_array().map_or_else(|| vec![value], |items| items.iter().flat_map(flattened).collect())
}

/// For each type, the rows and texts of the values that must fit it.
#[derive(Default)]
struct Leaves<'t>(Vec<(&'t Type, Vec<usize>, Vec<String>)>);

impl<'t> Leaves<'t> {
    fn untyped(&mut self, row: usize, path: &str, value: &Value, paths: &'t [(String, Type)]) -> Option<()> {
        static FLOAT: Type = Type::Number(DataType::Float64);
        let is_float = |number: &str| number.parse::<i64>().is_err() && number.parse::<u64>().is_err();
        match value {
            _ if let Some((_, kind)) = paths.iter().find(|(typed, _)| path.get(1..) == Some(typed)) => {
                self.typed(row, value, kind)
            }
            Value::Object(members) => members.iter().try_for_each(|(key, value)| {
                self.untyped(row, &format!("{path}.{}", &key[1..]), value, paths)
            }),
            Value::Array(_) => {
                // The server converts the items of a list, and of the lists in it, to a common type.
                let items = flattened(value);
                let numbers = || items.iter().filter_map(|item| number(item));
                let scalars = items.iter().filter(|item| item.is_boolean() || item.is_string());
                let mut kinds = scalars.map(|item| (item.is_boolean(), number(item).is_some()));
                let has = |is: fn(&Value) -> bool| items.iter().copied().any(is);
                if kinds.next().is_some_and(|first| kinds.any(|kind| kind != first))
                    || has(Value::is_null) && has(Value::is_object)
                {
                    return None;
                }
                let are_integers = numbers().all(|one| one.parse::<i64>().is_ok())
                    || numbers().all(|one| one.parse::<u64>().is_ok());
                items.iter().try_for_each(|item| match number(item) {
                    Some(_) if !are_integers => self.typed(row, item, &FLOAT),
                    _ => self.untyped(row, "", item, &[]),
                })
            }
            _ if number(value).is_some_and(is_float) => self.typed(row, value, &FLOAT),
            _ => Some(()),
        }
    }

    /// `None` if the value does not have the type's shape.
    fn typed(&mut self, row: usize, value: &Value, kind: &'t Type) -> Option<()> {
        match (kind, value) {
            // The server would put the default in place of a null or of a missing member.
            (_, Value::Null) => matches!(kind, Type::Nullable(_)).then_some(()),
            (Type::Tuple(all), Value::Array(items)) if items.len() != all.len() => None,
            (Type::Tuple(all), Value::Object(members)) if members.len() != all.len() => None,
            (Type::String | Type::Number(DataType::Boolean), Value::Bool(_)) => Some(()),
            (Type::Nullable(inner), _) => self.typed(row, value, inner),
            (Type::Json(paths), _) => self.untyped(row, "", value, paths),
            // The server prints other values anew: 1.10 would become "1.1".
            (Type::String, _) => {
                let is_plain = |text: &str| text.parse::<i64>().is_ok_and(|whole| whole.to_string() == text);
                (value.is_string() && number(value).is_none_or(is_plain)).then_some(())
            }
            (Type::Array(item), Value::Array(items)) => {
                items.iter().try_for_each(|one| self.typed(row, one, item))
            }
            (Type::Map(pair), Value::Object(members)) => {
                members.values().try_for_each(|one| self.typed(row, one, &pair[1]))
            }
            (Type::Tuple(all), Value::Array(items)) => {
                items.iter().zip(all).try_for_each(|(one, (_, kind))| self.typed(row, one, kind))
            }
            (Type::Tuple(all), Value::Object(members)) => members.iter().try_for_each(|(key, one)| {
                self.typed(row, one, &all.iter().find(|(name, _)| name.as_deref() == Some(&key[1..]))?.1)
            }),
            (Type::Array(_) | Type::Map(_) | Type::Tuple(_), _) => None,
            (_, value) => {
                let text = value.as_str()?[1..].to_owned();
                match self.0.iter_mut().find(|(known, ..)| std::ptr::eq(*known, kind)) {
                    Some((_, rows, texts)) => {
                        rows.push(row);
                        texts.push(text);
                    }
                    None => self.0.push((kind, vec![row], vec![text])),
                }
                Some(())
            }
        }
    }
}
