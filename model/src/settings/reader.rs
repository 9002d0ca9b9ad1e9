//! Reads the fields of a settings struct from JSON, and applies their defaults.

use serde_json::Value;

use super::Setting;
use super::table::{Field, flattened};
use crate::connector::FieldKind;
use crate::units::{duration_ms, size_bytes};

/// What a derived parser reads its fields with.
pub struct Reader<'a> {
    fields: &'static [Field],
    given: &'a Value,
}

impl<'a> Reader<'a> {
    /// Null counts as an empty mapping.
    pub fn new(fields: &'static [Field], given: &'a Value) -> Result<Self, String> {
        match given {
            Value::Object(_) | Value::Null => Ok(Self { fields, given }),
            _ => Err("expected a mapping".to_owned()),
        }
    }

    /// The value of the field with this index.
    pub fn read<T: Setting>(&self, index: usize) -> Result<T, String> {
        let Field { spec, default, nested, flatten, .. } = self.fields[index];
        if flatten {
            let is_missing = |field: &Field| field.spec.required && self.given[field.spec.name].is_null();
            let is_absent = !spec.required && flattened(nested).iter().any(is_missing);
            return T::parse(if is_absent { &Value::Null } else { self.given });
        }
        let value = &self.given[spec.name];
        let has_two_forms = self.fields.iter().filter(|other| other.spec.name == spec.name).count() > 1;
        let is_other_form = has_two_forms && value.is_object() != spec.kind.is_mapping();
        let parsed = match default {
            _ if !value.is_null() && !is_other_form => T::parse(value),
            Some(text) => (default_value(&spec.kind, text).and_then(|value| T::parse(&value).ok()))
                .ok_or_else(|| format!("its default `{text}` is not valid")),
            None if spec.required && value.is_null() => Err("it is missing".to_owned()),
            None => T::parse(&Value::Null),
        };
        parsed.map_err(|why| format!("`{}`: {why}", spec.name))
    }
}

/// Converts a default from the form of a manifest to that of a plan.
pub(super) fn default_value(kind: &FieldKind, text: &str) -> Option<Value> {
    match kind {
        FieldKind::Text | FieldKind::Path | FieldKind::OneOf(_) => Some(text.into()),
        FieldKind::Duration => duration_ms(text).map(Value::from),
        FieldKind::Size => size_bytes(text).map(Value::from),
        FieldKind::List(item) => {
            let items = text.strip_prefix('[')?.strip_suffix(']')?.split_terminator(',');
            items.map(|text| default_value(item, text.trim().trim_matches('\''))).collect()
        }
        _ => serde_json::from_str(text).ok(),
    }
}
