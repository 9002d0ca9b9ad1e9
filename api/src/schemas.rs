//! Named schemas and their versions.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// What a version must keep of the one before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Compatibility {
    /// A reader of the new version can read rows of the old one.
    Backward,
    /// A reader of the old version can read rows of the new one.
    Forward,
    /// Both.
    Full,
    /// Nothing.
    None,
}

/// A column of a schema.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SchemaColumn {
    /// Its name.
    #[schema(example = "id")]
    pub name: String,
    /// Its type, as in a manifest's `schema`.
    #[serde(rename = "type")]
    #[schema(example = "int64")]
    pub type_name: String,
    /// Whether rows may lack the column.
    #[serde(default)]
    pub optional: bool,
}

/// A schema to register.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SchemaBody {
    /// Name of the schema, unique in the cluster.
    #[schema(example = "orders")]
    pub name: String,
    /// The version that it must be or become; any if absent or 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 4294967295u64)]
    pub version: Option<u32>,
    /// What is checked against the active version; as for that version by default, and `backward` at first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compatibility: Option<Compatibility>,
    /// The columns, in order.
    pub columns: Vec<SchemaColumn>,
}

/// A version of a schema. It never changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SchemaVersion {
    /// Name of the schema.
    pub name: String,
    /// From 1.
    pub version: u64,
    /// Whether it is the newest, which a reference without a version means.
    pub active: bool,
    /// What it was checked for: `backward`, `forward`, `full` or `none`.
    pub compatibility: String,
    /// The columns, in order.
    pub columns: Vec<SchemaColumn>,
}

/// The result of registering a schema.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RegisteredSchema {
    /// The version that it is.
    #[serde(flatten)]
    pub schema: SchemaVersion,
    /// Whether this version is new, or would be.
    pub created: bool,
}
