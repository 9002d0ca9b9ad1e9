//! ClickHouse's types, and their counterparts in Arrow.

use arrow::datatypes::{DataType, Field, TimeUnit};
use conveyor_model::relational::TextOf;
use conveyor_model::types::MEANING;

use crate::sql::{call, list, quoted, split, unquoted};

const NUMBERS: [(&str, DataType); 11] = [
    ("Bool", DataType::Boolean),
    ("Int8", DataType::Int8),
    ("Int16", DataType::Int16),
    ("Int32", DataType::Int32),
    ("Int64", DataType::Int64),
    ("UInt8", DataType::UInt8),
    ("UInt16", DataType::UInt16),
    ("UInt32", DataType::UInt32),
    ("UInt64", DataType::UInt64),
    ("Float32", DataType::Float32),
    ("Float64", DataType::Float64),
];

/// A type, without what only concerns its storage.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Type {
    Nullable(Box<Type>),
    /// It has the values of this Arrow type.
    Number(DataType),
    /// An integer of 128 or 256 bits, with the digits that always fit.
    Wide {
        digits: u8,
        is_signed: bool,
    },
    String,
    FixedString(usize),
    Uuid,
    Ipv4,
    Ipv6,
    /// With its typed paths.
    Json(Vec<(String, Type)>),
    Enum(Vec<String>),
    Date,
    Date32,
    DateTime,
    DateTime64(u32),
    Array(Box<Type>),
    Map(Box<[Type; 2]>),
    Tuple(Vec<(Option<String>, Type)>),
    /// It is read as text, and cannot be written.
    Other,
}

impl Type {
    pub(crate) fn parse(text: &str) -> Self {
        Self::known(text).unwrap_or(Self::Other)
    }

    fn known(text: &str) -> Option<Self> {
        let (name, arguments) = call(text);
        let member = |text: &&str| match split(text, ' ')[..] {
            [name, kind] => (Some(unquoted(name)), Self::parse(kind)),
            _ => (None, Self::parse(text)),
        };
        Some(match (name, &arguments[..]) {
            ("LowCardinality" | "SimpleAggregateFunction", [.., inner]) => Self::parse(inner),
            ("Nullable", [inner]) => Self::Nullable(Self::known(inner)?.into()),
            ("Decimal", [digits, scale]) => Self::Number(decimal(digits.parse().ok()?, scale.parse().ok()?)),
            ("Int128" | "UInt128", _) => Self::Wide { digits: 38, is_signed: name == "Int128" },
            ("Int256" | "UInt256", _) => Self::Wide { digits: 76, is_signed: name == "Int256" },
            ("String", _) => Self::String,
            ("FixedString", [bytes]) => Self::FixedString(bytes.parse().ok()?),
            ("UUID", _) => Self::Uuid,
            ("IPv4", _) => Self::Ipv4,
            ("IPv6", _) => Self::Ipv6,
            ("JSON", all) => {
                let typed = all
                    .iter()
                    .filter(|one| !one.starts_with("SKIP ") && split(one, '=').len() == 1)
                    .map(member);
                Self::Json(typed.filter_map(|(path, kind)| Some((path?, kind))).collect())
            }
            ("Enum8" | "Enum16", all) => Self::Enum(
                all.iter().map(|one| Some(unquoted(split(one, '=').first()?))).collect::<Option<_>>()?,
            ),
            ("Date", _) => Self::Date,
            ("Date32", _) => Self::Date32,
            ("DateTime", _) => Self::DateTime,
            ("DateTime64", [digits, ..]) => {
                Self::DateTime64(digits.parse().ok().filter(|digits| *digits <= 9)?)
            }
            ("Array", [item]) => Self::Array(Self::parse(item).into()),
            ("Map", [key, value]) => Self::Map([Self::parse(key), Self::parse(value)].into()),
            ("Tuple", all @ [_, ..]) => Self::Tuple(all.iter().map(member).collect()),
            ("Nested", all) => Self::Array(Self::Tuple(all.iter().map(member).collect()).into()),
            _ => Self::Number(NUMBERS.into_iter().find(|(known, _)| *known == name)?.1),
        })
    }

    /// How it compares, if it is read as text and differs from that.
    pub(crate) fn text_of(&self) -> Option<TextOf> {
        match self {
            Self::Nullable(inner) => inner.text_of(),
            Self::Array(item) => item.text_of().map(|_| TextOf::Other),
            Self::Enum(_) | Self::Uuid | Self::Ipv4 | Self::Wide { .. } => Some(TextOf::Label),
            Self::Ipv6 | Self::Json(_) | Self::Other => Some(TextOf::Other),
            _ => None,
        }
    }

    /// The type to cast a result to, since the server would send times, enums and others as plain numbers, and the engine's type.
    pub(crate) fn readable(&self) -> (String, DataType) {
        let time = |digits, unit| {
            (format!("DateTime64({digits}, 'UTC')"), DataType::Timestamp(unit, Some("UTC".into())))
        };
        match self {
            Self::Nullable(inner) => {
                let (sql, kind) = inner.readable();
                (format!("Nullable({sql})"), kind)
            }
            Self::Number(kind) => (declaration(&Field::new("", kind.clone(), false)), kind.clone()),
            Self::Date | Self::Date32 => ("Date32".to_owned(), DataType::Date32),
            Self::DateTime64(7..) => time(9, TimeUnit::Nanosecond),
            Self::DateTime | Self::DateTime64(_) => time(6, TimeUnit::Microsecond),
            Self::Array(item) => {
                let (sql, kind) = item.readable();
                (format!("Array({sql})"), DataType::new_list(kind, true))
            }
            Self::Map(pair) => {
                let (sql, kind) = pair[1].readable();
                (format!("Map(String, {sql})"), conveyor_model::types::map_of(kind))
            }
            Self::Tuple(members) => {
                let member = |((name, kind), number): (&(Option<String>, Type), u32)| {
                    let (name, (sql, kind)) = (name.clone().unwrap_or(format!("_{number}")), kind.readable());
                    (format!("{} {sql}", quoted(&name)), Field::new(name, kind, true))
                };
                let (sql, fields): (Vec<_>, Vec<_>) = members.iter().zip(1..).map(member).unzip();
                (format!("Tuple({})", sql.join(", ")), DataType::Struct(fields.into()))
            }
            // A cast to `String` would remove its trailing zeros.
            Self::FixedString(bytes) => (format!("FixedString({bytes})"), DataType::Utf8View),
            Self::Other => ("Nullable(String)".to_owned(), DataType::Utf8View),
            _ => ("String".to_owned(), DataType::Utf8View),
        }
    }
}

pub(crate) fn decimal(digits: u8, scale: i8) -> DataType {
    if digits > 38 { DataType::Decimal256(digits, scale) } else { DataType::Decimal128(digits, scale) }
}

/// The type of a created column.
pub(crate) fn declaration(field: &Field) -> String {
    let scalar = match field.data_type() {
        DataType::List(item) | DataType::LargeList(item) | DataType::FixedSizeList(item, _) => {
            return format!("Array({})", declaration(item));
        }
        DataType::Map(entries, _) if let DataType::Struct(pair) = entries.data_type() => {
            return format!("Map({})", list(pair.iter().map(|field| declaration(field))));
        }
        DataType::Struct(members) => {
            return format!(
                "Tuple({})",
                list(members.iter().map(|of| format!("{} {}", quoted(of.name()), declaration(of))))
            );
        }
        DataType::Decimal128(digits, scale @ 0..) | DataType::Decimal256(digits, scale @ 0..) => {
            &format!("Decimal({digits}, {scale})")
        }
        DataType::Date32 => "Date32",
        DataType::Timestamp(TimeUnit::Nanosecond, _) => "DateTime64(9, 'UTC')",
        DataType::Timestamp(..) => "DateTime64(6, 'UTC')",
        _ if field.metadata().get(MEANING).is_some_and(|meaning| meaning == "uuid") => "UUID",
        kind => NUMBERS.into_iter().find(|(_, known)| known == kind).map_or("String", |(name, _)| name),
    };
    if field.is_nullable() { format!("Nullable({scalar})") } else { scalar.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::Type;

    #[test]
    fn quotes_hide_the_punctuation_of_a_type() {
        let parsed = Type::parse(
            "Tuple(\n  `x, y` LowCardinality(Nullable(String)),\n  z Enum8('a\\') = ' = 1, '' = 2))",
        );
        let labels = Type::Enum(vec!["a') = ".to_owned(), String::new()]);
        assert_eq!(
            parsed,
            Type::Tuple(vec![
                (Some("x, y".into()), Type::Nullable(Type::String.into())),
                (Some("z".into()), labels)
            ])
        );
    }
}
