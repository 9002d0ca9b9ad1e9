//! Column types and their names in manifests.

use std::sync::Arc;

use arrow_schema::{DataType, Field, FieldRef, TimeUnit};

/// Metadata key for a text column's logical type, `uuid` or `json`. Formats that have such a type use it.
pub const MEANING: &str = "conveyor.meaning";

/// The type in which a column is exported. Most tools can only load the string views that the engine uses:
/// pyarrow can neither filter nor sort by them.
pub fn without_views(kind: &DataType) -> DataType {
    let field = |f: &FieldRef| Arc::new(f.as_ref().clone().with_data_type(without_views(f.data_type())));
    match kind {
        DataType::Utf8View => DataType::Utf8,
        DataType::BinaryView => DataType::Binary,
        DataType::List(f) => DataType::List(field(f)),
        DataType::LargeList(f) => DataType::LargeList(field(f)),
        DataType::FixedSizeList(f, n) => DataType::FixedSizeList(field(f), *n),
        DataType::Map(entries, sorted) => DataType::Map(field(entries), *sorted),
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(field).collect()),
        other => other.clone(),
    }
}

/// A nullable field with this name and the type of `field`. Of its metadata only [`MEANING`] is kept.
pub fn like(name: &str, field: &Field) -> Field {
    let meaning = field.metadata().get_key_value(MEANING).map(|(key, value)| (key.clone(), value.clone()));
    Field::new(name, field.data_type().clone(), true).with_metadata(meaning.into_iter().collect())
}

/// The name of an Arrow type in manifest syntax.
pub fn type_name(data_type: &DataType) -> String {
    match data_type {
        DataType::Boolean => "bool".into(),
        DataType::Utf8View | DataType::Utf8 | DataType::LargeUtf8 => "string".into(),
        DataType::BinaryView | DataType::Binary | DataType::LargeBinary => "binary".into(),
        DataType::Date32 => "date".into(),
        DataType::Time64(TimeUnit::Microsecond) => "time".into(),
        DataType::Time32(_) | DataType::Time64(_) => "time(ns)".into(),
        DataType::Null => "null".into(),
        DataType::Duration(_) => "duration".into(),
        DataType::Interval(_) => "interval".into(),
        DataType::FixedSizeBinary(bytes) => format!("binary({bytes})"),
        DataType::Timestamp(TimeUnit::Nanosecond, None) => "timestamp_local(ns)".into(),
        DataType::Timestamp(TimeUnit::Nanosecond, Some(zone)) if &**zone == "UTC" => "timestamp(ns)".into(),
        DataType::Decimal256(precision, scale) => format!("decimal({precision}, {scale})"),
        DataType::Dictionary(_, value) => type_name(value),
        DataType::Map(entries, _) => match entries.data_type() {
            DataType::Struct(pair) if pair.len() == 2 => {
                format!("map<{}, {}>", type_name(pair[0].data_type()), type_name(pair[1].data_type()))
            }
            other => format!("map<{}>", type_name(other)),
        },
        DataType::Union(members, _) => {
            let members: Vec<_> = members.iter().map(|(_, f)| type_name(f.data_type())).collect();
            format!("union<{}>", members.join(", "))
        }
        DataType::Timestamp(TimeUnit::Microsecond, None) => "timestamp_local".into(),
        DataType::Timestamp(TimeUnit::Microsecond, Some(zone)) if &**zone == "UTC" => "timestamp".into(),
        DataType::Decimal128(precision, scale) => format!("decimal({precision}, {scale})"),
        DataType::List(item) | DataType::LargeList(item) | DataType::FixedSizeList(item, _) => {
            format!("list<{}>", type_name(item.data_type()))
        }
        DataType::Struct(fields) => {
            let fields: Vec<_> =
                fields.iter().map(|f| format!("{}: {}", f.name(), type_name(f.data_type()))).collect();
            format!("struct<{}>", fields.join(", "))
        }
        simple if simple.is_primitive() && !simple.is_temporal() => simple.to_string().to_lowercase(),
        other => other.to_string(),
    }
}

/// The type of a map from strings to `values`.
pub fn map_of(values: DataType) -> DataType {
    let pair = vec![Field::new("key", DataType::Utf8View, false), Field::new("value", values, true)];
    DataType::Map(Arc::new(Field::new_struct("entries", pair, false)), false)
}

/// The value type, if this is a map with string keys.
pub fn map_values(map: &DataType) -> Option<&DataType> {
    let DataType::Map(entries, _) = map else { return None };
    match entries.data_type() {
        DataType::Struct(pair) if pair.len() == 2 && pair[0].data_type().is_string() => {
            Some(pair[1].data_type())
        }
        _ => None,
    }
}

/// How many of this unit make a second.
#[inline]
pub fn per_second(unit: TimeUnit) -> i64 {
    match unit {
        TimeUnit::Second => 1,
        TimeUnit::Millisecond => 1_000,
        TimeUnit::Microsecond => 1_000_000,
        TimeUnit::Nanosecond => 1_000_000_000,
    }
}
