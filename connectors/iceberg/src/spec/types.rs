//! Schemas: their JSON form, and their counterparts in Arrow.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use arrow::datatypes::{DataType, Field as ArrowField, Schema as ArrowSchema, SchemaRef, TimeUnit};
use conveyor_formats::convert::{Meaning, canonical};
use parquet::arrow::PARQUET_FIELD_ID_META_KEY;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json, json};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "type", rename = "struct")]
pub(crate) struct Schema {
    #[serde(default)]
    pub(crate) schema_id: i32,
    #[serde(default)]
    pub(crate) identifier_field_ids: Vec<i32>,
    pub(crate) fields: Vec<Field>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Field {
    pub(crate) id: i32,
    pub(crate) name: String,
    pub(crate) required: bool,
    #[serde(rename = "type")]
    pub(crate) kind: Type,
    /// Its `doc` and its defaults.
    #[serde(flatten)]
    pub(crate) more: Map<String, Json>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(from = "Json", into = "Json")]
pub(crate) enum Type {
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Decimal(u8, i8),
    Date,
    Time,
    Timestamp {
        zoned: bool,
        nanos: bool,
    },
    String,
    Uuid,
    Fixed(i32),
    Binary,
    /// It has only nulls.
    Unknown,
    Struct(Vec<Field>),
    List(Box<[Field; 1]>),
    Map(Box<[Field; 2]>),
    /// It can be neither read nor written.
    Other(Json),
}

const NAMES: [(&str, Type); 15] = [
    ("boolean", Type::Boolean),
    ("int", Type::Int),
    ("long", Type::Long),
    ("float", Type::Float),
    ("double", Type::Double),
    ("date", Type::Date),
    ("time", Type::Time),
    ("timestamp", Type::Timestamp { zoned: false, nanos: false }),
    ("timestamptz", Type::Timestamp { zoned: true, nanos: false }),
    ("timestamp_ns", Type::Timestamp { zoned: false, nanos: true }),
    ("timestamptz_ns", Type::Timestamp { zoned: true, nanos: true }),
    ("string", Type::String),
    ("uuid", Type::Uuid),
    ("binary", Type::Binary),
    ("unknown", Type::Unknown),
];

impl From<Json> for Type {
    fn from(json: Json) -> Self {
        Self::parse(&json).unwrap_or(Self::Other(json))
    }
}

impl From<Type> for Json {
    fn from(kind: Type) -> Self {
        let nested = |name: &str| {
            let mut json = json!({"type": name});
            for Field { id, name, required, kind, .. } in kind.members() {
                (json[format!("{name}-id")], json[name]) = (json!(id), json!(kind));
                if name != "key" {
                    json[format!("{name}-required")] = json!(required);
                }
            }
            json
        };
        match &kind {
            Type::Struct(fields) => json!({"type": "struct", "fields": fields}),
            Type::List(_) => nested("list"),
            Type::Map(_) => nested("map"),
            Type::Other(json) => json.clone(),
            _ => kind.to_string().into(),
        }
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Decimal(digits, scale) => write!(f, "decimal({digits}, {scale})"),
            Self::Fixed(length) => write!(f, "fixed[{length}]"),
            Self::Struct(_) => f.write_str("struct"),
            Self::List(item) => write!(f, "list<{}>", item[0].kind),
            Self::Map(pair) => write!(f, "map<{}, {}>", pair[0].kind, pair[1].kind),
            Self::Other(json) => json.fmt(f),
            _ => f.write_str(NAMES.iter().find(|(_, kind)| kind == self).map_or("", |(name, _)| name)),
        }
    }
}

impl Type {
    fn parse(json: &Json) -> Option<Self> {
        let member = |name: &str| {
            let required = name == "key" || json[format!("{name}-required")].as_bool()?;
            let id = json[format!("{name}-id")].as_i64()? as i32;
            Some(Field { id, required, ..Field::new(name, json[name].clone().into()) })
        };
        let name = json.as_str().or(json["type"].as_str())?;
        if let Some(digits) = name.strip_prefix("decimal(") {
            let (all, scale) = digits.strip_suffix(')')?.split_once(',')?;
            return Some(Self::Decimal(all.trim().parse().ok()?, scale.trim().parse().ok()?));
        }
        if let Some(length) = name.strip_prefix("fixed[") {
            return Some(Self::Fixed(length.strip_suffix(']')?.trim().parse().ok()?));
        }
        Some(match name {
            "struct" => Self::Struct(Deserialize::deserialize(&json["fields"]).ok()?),
            "list" => Self::List([member("element")?].into()),
            "map" => Self::Map([member("key")?, member("value")?].into()),
            _ => NAMES.into_iter().find(|(known, _)| *known == name)?.1,
        })
    }

    /// The type that holds a column's values, without ids. `has_nanos` allows timestamps with nanoseconds.
    pub(crate) fn of(field: &ArrowField, has_nanos: bool) -> Option<Self> {
        let member = |name: &str, of: &ArrowField| Some(Field::new(name, Self::of(of, has_nanos)?));
        Some(match &canonical(field.data_type()) {
            _ if Meaning::of(field) == Some(Meaning::Uuid) => Self::Uuid,
            DataType::Null => Self::Unknown,
            DataType::Boolean => Self::Boolean,
            DataType::Int8 | DataType::Int16 | DataType::Int32 | DataType::UInt8 | DataType::UInt16 => {
                Self::Int
            }
            DataType::Int64 | DataType::UInt32 => Self::Long,
            DataType::UInt64 => Self::Decimal(20, 0),
            DataType::Float32 => Self::Float,
            DataType::Float64 => Self::Double,
            DataType::Decimal128(digits, scale) | DataType::Decimal256(digits @ ..=38, scale @ 0..) => {
                Self::Decimal(*digits, *scale)
            }
            DataType::Date32 => Self::Date,
            DataType::Time64(_) => Self::Time,
            DataType::Timestamp(unit, zone) => {
                Self::Timestamp { zoned: zone.is_some(), nanos: has_nanos && *unit == TimeUnit::Nanosecond }
            }
            DataType::Utf8View => Self::String,
            DataType::FixedSizeBinary(length) => Self::Fixed(*length),
            DataType::Binary => Self::Binary,
            DataType::Struct(fields) if !fields.is_empty() => {
                Self::Struct(fields.iter().map(|one| member(one.name(), one)).collect::<Option<_>>()?)
            }
            DataType::List(item) | DataType::FixedSizeList(item, _) => {
                Self::List([member("element", item)?].into())
            }
            DataType::Map(entries, _) if let DataType::Struct(pair) = entries.data_type() => Self::Map(
                [Field { required: true, ..member("key", &pair[0])? }, member("value", &pair[1])?].into(),
            ),
            _ => return None,
        })
    }

    pub(crate) fn members(&self) -> &[Field] {
        match self {
            Self::Struct(fields) => fields,
            Self::List(item) => &item[..],
            Self::Map(pair) => &pair[..],
            _ => &[],
        }
    }

    pub(crate) fn members_mut(&mut self) -> &mut [Field] {
        match self {
            Self::Struct(fields) => fields,
            Self::List(item) => &mut item[..],
            Self::Map(pair) => &mut pair[..],
            _ => &mut [],
        }
    }

    pub(crate) fn is_supported(&self) -> bool {
        !matches!(self, Self::Other(_)) && self.members().iter().all(|member| member.kind.is_supported())
    }

    /// Whether a column of this type may become the wider one.
    pub(crate) fn widens_to(&self, wider: &Self) -> bool {
        match (self, wider) {
            (Self::Decimal(digits, scale), Self::Decimal(more, same)) => digits < more && scale == same,
            other => matches!(other, (Self::Int, Self::Long) | (Self::Float, Self::Double)),
        }
    }

    /// Its type in memory, from which it is written to Parquet.
    pub(crate) fn arrow(&self) -> DataType {
        match self {
            Self::Boolean => DataType::Boolean,
            Self::Int => DataType::Int32,
            Self::Long => DataType::Int64,
            Self::Float => DataType::Float32,
            Self::Double => DataType::Float64,
            Self::Decimal(digits, scale) => DataType::Decimal128(*digits, *scale),
            Self::Date => DataType::Date32,
            Self::Time => DataType::Time64(TimeUnit::Microsecond),
            Self::Timestamp { zoned, nanos } => DataType::Timestamp(
                if *nanos { TimeUnit::Nanosecond } else { TimeUnit::Microsecond },
                zoned.then(|| "UTC".into()),
            ),
            Self::String => DataType::Utf8View,
            Self::Uuid => DataType::FixedSizeBinary(16),
            Self::Fixed(length) => DataType::FixedSizeBinary(*length),
            Self::Binary => DataType::Binary,
            Self::Unknown | Self::Other(_) => DataType::Null,
            Self::Struct(fields) => DataType::Struct(fields.iter().map(Field::arrow).collect()),
            Self::List(item) => DataType::List(item[0].arrow().into()),
            Self::Map(pair) => {
                let pair = vec![pair[0].arrow().with_nullable(false), pair[1].arrow()];
                DataType::Map(ArrowField::new_struct("key_value", pair, false).into(), false)
            }
        }
    }
}

impl Field {
    /// An optional field without an id.
    pub(crate) fn new(name: &str, kind: Type) -> Self {
        Self { id: 0, name: name.to_owned(), required: false, kind, more: Map::new() }
    }

    /// It is nullable, and has the id in its metadata.
    pub(crate) fn arrow(&self) -> ArrowField {
        let mut metadata = HashMap::from([(PARQUET_FIELD_ID_META_KEY.to_owned(), self.id.to_string())]);
        if self.kind == Type::Uuid {
            metadata.insert("ARROW:extension:name".to_owned(), "arrow.uuid".to_owned());
        }
        ArrowField::new(&self.name, self.kind.arrow(), true).with_metadata(metadata)
    }
}

pub(crate) fn id_of(field: &ArrowField) -> Option<i32> {
    field.metadata().get(PARQUET_FIELD_ID_META_KEY)?.parse().ok()
}

pub(crate) fn arrow_schema(fields: &[Field]) -> SchemaRef {
    Arc::new(ArrowSchema::new(Vec::from_iter(fields.iter().map(Field::arrow))))
}

/// The fields from a column down to the one with this id, through structs only.
pub(crate) fn path(fields: &[Field], id: i32) -> Option<Vec<&Field>> {
    fields.iter().find_map(|field| match &field.kind {
        _ if field.id == id => Some(vec![field]),
        Type::Struct(members) => Some([vec![field], path(members, id)?].concat()),
        _ => None,
    })
}
