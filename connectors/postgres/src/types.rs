//! Maps PostgreSQL types to Arrow types and back.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field, FieldRef, TimeUnit};
use conveyor_model::types::{MEANING, type_name};
use conveyor_model::{Error, Result};
use serde::{Deserialize, Serialize};
use tokio_postgres::types::Kind;

use crate::codes;
pub(super) use tokio_postgres::types::Type as Builtin;

/// Microseconds from 1970 to 2000, which is PostgreSQL's time origin.
pub(super) const MILLENNIUM_US: i64 = 946_684_800_000_000;

/// The modifiers of `numeric` and `varchar` count a header of four bytes.
const HEADER: i32 = 4;

/// The type of a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Type {
    pub(super) oid: u32,
    /// Length, precision or scale; -1 for none.
    pub(super) modifier: i32,
}

impl Type {
    /// A built-in type.
    pub(super) fn of(builtin: &Builtin, modifier: i32) -> Self {
        Self { oid: builtin.oid(), modifier }
    }

    /// The built-in type; `UNKNOWN` for enums and other user-defined types.
    pub(super) fn builtin(self) -> Builtin {
        Builtin::from_oid(self.oid).unwrap_or(Builtin::UNKNOWN)
    }

    /// The type of an array's elements, if it is written with braces and commas.
    pub(super) fn element(self) -> Option<Self> {
        match self.builtin() {
            Builtin::BOX_ARRAY | Builtin::INT2_VECTOR | Builtin::OID_VECTOR => None,
            other => match other.kind() {
                Kind::Array(element) => Some(Self { oid: element.oid(), ..self }),
                _ => None,
            },
        }
    }

    /// Precision and scale of a `numeric` that has them.
    pub(super) fn digits(self) -> Option<(i32, i32)> {
        // The scale is a signed eleven-bit number.
        self.length().map(|bits| (bits >> 16, ((bits & 0x7ff) ^ 1024) - 1024))
    }

    /// Maximum length of a `varchar`, if it has one.
    pub(super) fn length(self) -> Option<i32> {
        (self.modifier >= HEADER).then(|| self.modifier - HEADER)
    }

    /// The Arrow type of its values. Types with no counterpart become text, which is lossless.
    pub(super) fn arrow(self) -> DataType {
        if let Some(element) = self.element() {
            return DataType::new_list(element.arrow(), true);
        }
        match self.builtin() {
            Builtin::BOOL => DataType::Boolean,
            Builtin::INT2 => DataType::Int16,
            Builtin::INT4 => DataType::Int32,
            Builtin::INT8 | Builtin::OID => DataType::Int64,
            Builtin::FLOAT4 => DataType::Float32,
            Builtin::FLOAT8 => DataType::Float64,
            Builtin::BYTEA => DataType::BinaryView,
            Builtin::DATE => DataType::Date32,
            Builtin::TIME => DataType::Time64(TimeUnit::Microsecond),
            Builtin::TIMESTAMP => DataType::Timestamp(TimeUnit::Microsecond, None),
            Builtin::TIMESTAMPTZ => DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())),
            Builtin::NUMERIC => match self.digits() {
                Some((all @ 1..=38, scale)) if (0..=all).contains(&scale) => {
                    DataType::Decimal128(all as u8, scale as i8)
                }
                _ => DataType::Utf8View,
            },
            _ => DataType::Utf8View,
        }
    }

    /// A column of this type.
    pub(super) fn field(self, name: &str) -> Field {
        let meaning = match self.builtin() {
            Builtin::UUID => Some("uuid"),
            Builtin::JSON | Builtin::JSONB => Some("json"),
            _ => None,
        };
        let metadata = meaning.map(|meaning| (MEANING.to_owned(), meaning.to_owned()));
        Field::new(name, self.arrow(), true).with_metadata(metadata.into_iter().collect())
    }
}

/// Arrow fields for columns. Same-named columns from several tables are merged; declared types win.
pub(super) fn fields(columns: &[(String, Type)], declared: &[FieldRef]) -> Result<Vec<FieldRef>> {
    let mut fields: Vec<FieldRef> = Vec::new();
    for (name, kind) in columns {
        let field = kind.field(name);
        match fields.iter_mut().find(|known| known.name() == name) {
            Some(known) if **known == field => {}
            Some(known) => {
                let integers = known.data_type().is_integer() && field.data_type().is_integer();
                let both = if integers { DataType::Int64 } else { DataType::Utf8View };
                *known = Arc::new(Field::new(name, both, true));
            }
            None => fields.push(Arc::new(field)),
        }
    }
    for wanted in declared {
        let Some(field) = fields.iter_mut().find(|field| field.name() == wanted.name()) else {
            return Err(no_column(wanted.name(), columns.iter().map(|(name, _)| name)));
        };
        if !is_readable(wanted.data_type()) {
            let (name, kind) = (wanted.name(), type_name(wanted.data_type()));
            return Err(Error::bad_input(
                codes::TYPE_UNSUPPORTED,
                format!("PostgreSQL's column `{name}` cannot be read as {kind}"),
            )
            .help("read it as a string, and convert it in a step"));
        }
        *field = Arc::new(wanted.as_ref().clone().with_nullable(true));
    }
    Ok(fields)
}

/// The error for a setting that names a missing column.
pub(super) fn no_column<'a>(name: &str, known: impl Iterator<Item = &'a String>) -> Error {
    Error::bad_input(codes::POSTGRES_NO_COLUMN, format!("there is no column `{name}`"))
        .help(format!("use one of these: {}", super::sql::list(known)))
}

fn is_readable(kind: &DataType) -> bool {
    use DataType::*;
    match kind {
        List(item) => is_readable(item.data_type()),
        Boolean | Utf8View | BinaryView | Float32 | Float64 | Decimal128(_, 0..) => true,
        Date32 | Time64(_) | Timestamp(..) => true,
        other => other.is_integer(),
    }
}

/// The type of a field's column in a table that the sink creates; `None` if it cannot be written.
pub(super) fn declaration(field: &Field) -> Option<String> {
    use DataType::*;
    let name = match field.data_type() {
        Boolean => "boolean",
        Int8 | UInt8 | Int16 => "smallint",
        UInt16 | Int32 => "integer",
        UInt32 | Int64 => "bigint",
        UInt64 => "numeric(20)",
        Float16 | Float32 => "real",
        Float64 => "double precision",
        Decimal32(all, scale) | Decimal64(all, scale) | Decimal128(all, scale) | Decimal256(all, scale) => {
            return Some(if *scale < 0 { "numeric".to_owned() } else { format!("numeric({all}, {scale})") });
        }
        Null | Utf8 | LargeUtf8 | Utf8View => match field.metadata().get(MEANING).map(String::as_str) {
            Some("uuid") => "uuid",
            Some("json") => "jsonb",
            _ => "text",
        },
        Binary | LargeBinary | BinaryView | FixedSizeBinary(_) => "bytea",
        Date32 => "date",
        Time32(_) | Time64(_) => "time",
        Date64 | Timestamp(_, None) => "timestamp",
        Timestamp(_, Some(_)) => "timestamptz",
        Duration(_) | Interval(_) => "interval",
        List(item) | LargeList(item) | FixedSizeList(item, _) if !item.data_type().is_nested() => {
            return Some(format!("{}[]", declaration(item)?));
        }
        List(_) | LargeList(_) | FixedSizeList(..) | Struct(_) | Map(..) => "jsonb",
        Dictionary(_, value) => return declaration(&field.clone().with_data_type(value.as_ref().clone())),
        _ => return None,
    };
    Some(name.to_owned())
}
