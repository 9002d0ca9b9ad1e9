//! The definition of a table, as its rows carry it. Staged rows and dead letters store this form.

use arrow::datatypes::{DataType, Field, TimeUnit};
use conveyor_model::dead_letter::RowError;
use conveyor_model::types::{MEANING, type_name};
use serde::{Deserialize, Serialize};

use super::{DEFINITION, malformed};

/// A table at the time of a change. Names are not quoted; types in SQL are quoted and have their schema.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Definition {
    /// The table's schema.
    pub schema: String,
    /// The table's name.
    pub name: String,
    /// The columns that rows have values for.
    pub columns: Vec<Column>,
    /// The columns that identify a row. If there are none, a delete has all values.
    #[serde(default)]
    pub key: Vec<String>,
    /// The columns that the database computes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub generated: Vec<Generated>,
    /// The user-defined types of the columns, each after those that it depends on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub types: Vec<UserType>,
}

/// A column with values.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Column {
    /// Its name.
    pub name: String,
    /// Its type in PostgreSQL, such as `numeric(10,2)`.
    pub sql: String,
    /// Its type as manifests write it, such as `decimal(10, 2)`.
    #[serde(rename = "type")]
    pub kind: String,
    /// Whether it is `NOT NULL`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub not_null: bool,
}

/// A generated column.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Generated {
    /// Its name.
    pub name: String,
    /// Its type in PostgreSQL.
    pub sql: String,
    /// Its expression in SQL.
    pub expression: String,
    /// Its index among all columns of the table.
    pub position: usize,
}

/// A type that is not built in.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct UserType {
    /// Its schema.
    pub schema: String,
    /// Its name.
    pub name: String,
    /// What it consists of.
    pub kind: TypeKind,
}

/// What a [`UserType`] consists of.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum TypeKind {
    /// Its labels, in order.
    Enum(Vec<String>),
    /// Its base type in SQL.
    Domain(String),
    /// The name and the type in SQL of each member.
    Composite(Vec<(String, String)>),
    /// Its subtype in SQL.
    Range(String),
    /// The extension that provides it.
    Extension(String),
}

/// The part that a row has in a snapshot of its table, as a further field of its [`DEFINITION`] says.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum Phase {
    /// An ordinary change, or any row in a cluster that is too old for phases.
    #[default]
    Unmarked,
    /// The `create` before the first snapshot.
    First,
    /// The `create` and the `truncate` before a later one.
    #[serde(rename = "begin")]
    Again,
    /// A change that a later snapshot will replace. A log needs it, and a copy skips it.
    Outdated,
    /// Any other.
    #[serde(other)]
    Other,
}

impl Phase {
    /// Reads it from a value of [`DEFINITION`].
    pub fn of(definition: &str) -> Self {
        #[derive(Deserialize)]
        struct Marked {
            phase: Phase,
        }
        serde_json::from_str::<Marked>(definition).map_or(Self::Unmarked, |marked| marked.phase)
    }
}

impl Definition {
    /// Reads a value of [`DEFINITION`].
    ///
    /// # Errors
    /// If it is malformed.
    pub fn parse(text: &str) -> Result<Self, RowError> {
        serde_json::from_str(text).map_err(|error| malformed(DEFINITION, error))
    }

    /// `schema.table`. A part with a dot or a quote is quoted, so that no two tables have the same text.
    pub fn qualified(&self) -> String {
        let part = |name: &String| match name.contains(['.', '"']) {
            true => format!("\"{}\"", name.replace('"', "\"\"")),
            false => name.clone(),
        };
        format!("{}.{}", part(&self.schema), part(&self.name))
    }
}

impl Column {
    /// Its field, which is nullable because a delete has only the key. An unknown type is read as text.
    pub fn field(&self) -> Field {
        let kind = match self.kind.strip_prefix("list<").and_then(|rest| rest.strip_suffix('>')) {
            Some(item) => scalar(item).map(|item| DataType::new_list(item, true)),
            None => scalar(&self.kind),
        };
        let meaning = match self.sql.as_str() {
            "uuid" => Some("uuid"),
            "json" | "jsonb" => Some("json"),
            _ => None,
        };
        let metadata = meaning.map(|meaning| (MEANING.to_owned(), meaning.to_owned()));
        Field::new(&self.name, kind.unwrap_or(DataType::Utf8View), true)
            .with_metadata(metadata.into_iter().collect())
    }
}

fn scalar(name: &str) -> Option<DataType> {
    use DataType::*;
    if let Some(digits) = name.strip_prefix("decimal(") {
        let (all, scale) = digits.strip_suffix(')')?.split_once(',')?;
        let (all, scale): (u8, u8) = (all.parse().ok()?, scale.trim().parse().ok()?);
        return ((1..=38).contains(&all) && scale <= all).then_some(Decimal128(all, scale as i8));
    }
    let unit = TimeUnit::Microsecond;
    let times = [Date32, Time64(unit), Timestamp(unit, None), Timestamp(unit, Some("UTC".into()))];
    let others = [Utf8View, Int32, Int64, Boolean, Int16, Float32, Float64, BinaryView];
    others.into_iter().chain(times).find(|kind| type_name(kind) == name)
}
