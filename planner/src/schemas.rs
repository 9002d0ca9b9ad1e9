//! Named schemas: their immutable versions, what differs between two, and which version may follow which.

mod compare;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use arrow_schema::{Field, FieldRef};
use conveyor_model::{Error, Result};
use serde::{Deserialize, Serialize};

pub use self::compare::{Change, changes, conflicts};
use crate::codes;
use crate::names::is_name;
use crate::types::{parse_type, type_name};
use crate::yaml::shown;

/// Most bytes of column names and types in a version. Routers hold every version in memory.
const MAX_BYTES: usize = 64 << 10;

/// What a version must keep of the one before it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Compatibility {
    /// A reader of the new version can read rows of the old one.
    #[default]
    Backward,
    /// A reader of the old version can read rows of the new one.
    Forward,
    /// Both.
    Full,
    /// Nothing.
    None,
}

impl Compatibility {
    pub(crate) const ALL: [Self; 4] = [Self::Backward, Self::Forward, Self::Full, Self::None];
}

impl fmt::Display for Compatibility {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&crate::text::lowercase(self))
    }
}

/// A column of a schema. Any column may hold nulls.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Column {
    /// Its name.
    pub name: String,
    /// Its type, as in [`crate::types`].
    #[serde(rename = "type")]
    pub type_name: String,
    /// Whether rows may lack the column.
    #[serde(default)]
    pub optional: bool,
}

/// A version of a schema. Routers store it in this form.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    /// Name of the schema, unique in the cluster.
    pub name: String,
    /// From 1, without gaps. The highest is the active one.
    pub version: u64,
    /// What it was checked for. The next version inherits it.
    pub compatibility: Compatibility,
    /// The columns, in order.
    pub columns: Vec<Column>,
}

impl Version {
    /// The columns as a manifest's `schema` would declare them.
    pub(crate) fn fields(&self) -> Vec<FieldRef> {
        let field = |c: &Column| Some(Arc::new(Field::new(&c.name, parse_type(&c.type_name).ok()?, true)));
        self.columns.iter().filter_map(field).collect()
    }
}

/// A schema that is to be registered: a document of the kind Schema, or the body of a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Draft {
    /// Name of the schema.
    pub name: String,
    /// The version that it must be or become; any if `None` or 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
    /// That of the active version if `None`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compatibility: Option<Compatibility>,
    /// The columns, in order.
    pub columns: Vec<Column>,
}

impl Draft {
    /// The version that it is among the `registered` ones of its name, oldest first; else the version that it would become.
    ///
    /// # Errors
    /// `schema-invalid`; `schema-incompatible`, with every reason; `schema-version-differs`.
    pub fn among(&self, registered: &[Version]) -> Result<Version> {
        let (name, columns) = (&self.name, self.checked_columns()?);
        let wanted = self.version.filter(|version| *version > 0);
        let same = |known: &&Version| {
            known.columns == columns
                && self.compatibility.is_none_or(|mode| mode == known.compatibility)
                && wanted.is_none_or(|version| version == known.version)
        };
        if let Some(known) = registered.iter().rev().find(same) {
            return Ok(known.clone());
        }
        let active = registered.last();
        let version = active.map_or(1, |active| active.version + 1);
        if let Some(wanted) = wanted.filter(|wanted| *wanted != version) {
            let why = match wanted < version {
                true => format!(
                    "version {wanted} of the schema `{name}` is different, and a version never changes"
                ),
                false => format!("the next version of the schema `{name}` is {version}, not {wanted}"),
            };
            let help = format!("write `version: {version}`, or leave `version` out");
            return Err(Error::fenced(codes::SCHEMA_VERSION_DIFFERS, why).help(help));
        }
        let compatibility =
            self.compatibility.or(active.map(|active| active.compatibility)).unwrap_or_default();
        let reasons =
            active.map(|active| conflicts(&active.columns, &columns, compatibility)).unwrap_or_default();
        if reasons.is_empty() {
            return Ok(Version { name: name.clone(), version, compatibility, columns });
        }
        let why = format!(
            "the schema `{name}` lacks {compatibility} compatibility with its version {}: {}",
            version - 1,
            reasons.join("; ")
        );
        Err(Error::bad_input(codes::SCHEMA_INCOMPATIBLE, why)
            .help("change these columns, use another name, or set `compatibility: none` to accept the break"))
    }

    /// The version that it stands for without a registry: the one that it names, or 1.
    ///
    /// # Errors
    /// `schema-invalid`.
    pub fn alone(&self) -> Result<Version> {
        Ok(Version {
            name: self.name.clone(),
            version: self.version.unwrap_or(1).max(1),
            compatibility: self.compatibility.unwrap_or_default(),
            columns: self.checked_columns()?,
        })
    }

    /// The columns, with each type in its one spelling.
    fn checked_columns(&self) -> Result<Vec<Column>> {
        let invalid = |why: String, help: &str| {
            let why = format!("the schema `{}` is not valid: {why}", shown(&self.name));
            Error::bad_input(codes::SCHEMA_INVALID, why).help(help.to_owned())
        };
        if !is_name(&self.name) {
            let help = "names have 1 to 63 lower-case letters, digits and `-`, with no `-` at either end";
            return Err(invalid("its name is not allowed".into(), help));
        }
        if self.columns.is_empty() {
            return Err(invalid("it has no columns".into(), "list at least one under `columns`"));
        }
        if self.columns.iter().map(|c| c.name.len() + c.type_name.len()).sum::<usize>() > MAX_BYTES {
            return Err(invalid(
                "its names and types have over 64 KiB".into(),
                "split it into several schemas",
            ));
        }
        let (mut seen, mut columns) = (BTreeSet::new(), Vec::new());
        for column in &self.columns {
            let name = shown(&column.name);
            if column.name.is_empty() || !seen.insert(&column.name) {
                return Err(invalid(
                    format!("the column name `{name}` is empty or repeated"),
                    "give each column its own",
                ));
            }
            let parsed = parse_type(&column.type_name).map_err(|why| {
                invalid(format!("column `{name}`: {why}"), "write types as in a manifest's `schema`")
            })?;
            columns.push(Column { type_name: type_name(&parsed), ..column.clone() });
        }
        Ok(columns)
    }
}
