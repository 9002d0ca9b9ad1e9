//! A connector's settings, declared once as a struct.
//!
//! `#[derive(Settings)]` turns the struct into the parser with its defaults, and into the [`ConnectorSpec`] from which the manifest
//! checker, the JSON Schema and the reference page are made. The first paragraph of each doc comment is shown to users.
//!
//! ```
//! use std::time::Duration;
//!
//! use conveyor_model::settings::{ConnectorSettings, Settings};
//!
//! /// Polls a sensor.
//! #[derive(Settings)]
//! #[setting(connector = "sensor")]
//! struct Sensor {
//!     /// Address of the sensor.
//!     address: String,
//!     /// Time between two polls.
//!     #[setting(default = "10s", operational)]
//!     poll_interval: Duration,
//! }
//!
//! let sensor = Sensor::from_config(&serde_json::json!({"address": "a"})).unwrap();
//! assert_eq!(sensor.poll_interval, Duration::from_secs(10));
//! ```
//!
//! A field's name is written in camel case, an enum's variants in kebab case. A field is required unless it is an `Option` or has a
//! default. Its type is any [`Setting`].
//!
//! | `#[setting(…)]` on a field | meaning |
//! |---|---|
//! | `default = "10s"`, `default = 5` | the default, written as in a manifest |
//! | `default` | the default is `Default::default()`, and is not shown |
//! | `shown_default = ","` | for an `Option`: what the reference shows, where the connector has to know whether the setting was given |
//! | `min = 1`, `max = 256` | bounds of an integer, inclusive |
//! | `kind = Size`, `kind = List(&Path)` | the [`FieldKind`], where the type does not say it |
//! | `name = "client.id"` | another name; also for variants. Two fields may share a name if exactly one of them is a mapping |
//! | `operational` | says where or how fast rows move: changing it does not change the rows. `alters_rows` is the opposite |
//! | `inferred` | the source's `discover` may add it to the settings |
//! | `since = 5` | the [level](crate::level) that added it; also for variants and with `flatten` |
//! | `formerly = "word"` | releases before `since` behave as this value says, so they may run a plan that has it |
//! | `edition2(default = true)` | a default that the planner writes into new plans. `when` may follow: see [`PlannedDefault`] |
//! | `purpose = Address` | its [`Purpose`](crate::connector::Purpose) |
//! | `syntax = Url` | the [`Syntax`](crate::connector::Syntax) of its text |
//! | `flatten` | the fields of this struct appear in its place. In an `Option` it is `None` unless its required fields are given |
//! | `only = Source` | manifests may use it in this [`Role`] only |
//! | `hidden` | parsed from plans, not accepted in manifests |
//! | `skip` | not a setting; `Default::default()` |
//!
//! | `#[setting(…)]` on a struct | meaning |
//! |---|---|
//! | `connector = "name"` | these are all settings of that connector: implements [`ConnectorSettings`] |
//! | `since = 4` | the level that added a built-in connector. Without it, the `since` of its fields has no effect |
//! | `validate = Self::check` | called after parsing, as `fn(&mut Self, written: &Value) -> Result<()>` |
//! | `operational` | all fields are, except those marked `alters_rows` |
//! | `default` | implements `Default` from the defaults of the fields |
//!
//! [`ConnectorSpec`]: crate::connector::ConnectorSpec
//! [`PlannedDefault`]: crate::connector::PlannedDefault

mod reader;
mod table;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

pub use conveyor_model_derive::Settings;
#[doc(hidden)]
pub use serde_json::Value;

#[doc(hidden)]
pub use self::reader::Reader;
#[doc(hidden)]
pub use self::table::{Field, bounded};
pub use self::table::{Role, Table};
use crate::connector::{FieldKind, SettingInfo};
use crate::secret::SecretRef;
use crate::{Error, Result, codes};

/// All settings of a connector. Implemented by `#[derive(Settings)]` with `#[setting(connector = "…")]`.
pub trait ConnectorSettings: Setting + Send + Sync {
    /// The connector's key in manifests.
    const NAME: &'static str;
    /// See [`Descriptor::since`](crate::connector::Descriptor::since).
    const SINCE: Option<u32> = None;

    /// The settings that the connector has in this role.
    fn table(role: Role) -> &'static Table;

    /// The function that `validate = …` names.
    #[doc(hidden)]
    fn after_parse(&mut self, _written: &Value) -> Result<()> {
        Ok(())
    }

    /// Parses settings as a plan holds them: durations in milliseconds, sizes in bytes.
    ///
    /// # Errors
    /// `BadInput` with the name of the setting, or the error of the `validate` function.
    fn from_config(config: &Value) -> Result<Self> {
        let mut settings = Self::parse(config).map_err(|why| {
            let connector = Self::NAME;
            Error::bad_input(
                codes::SETTINGS_INVALID,
                format!("the settings of connector `{connector}` are not valid"),
            )
            .because(why)
        })?;
        settings.after_parse(config)?;
        Ok(settings)
    }
}

/// A type that a setting can have.
pub trait Setting: Sized {
    /// What a manifest may write.
    const KIND: FieldKind;
    /// Whether a setting of this type must be given if it has no default.
    const REQUIRED: bool = true;
    /// The fields, if it is or contains a struct.
    #[doc(hidden)]
    const FIELDS: &'static [Field] = &[];
    /// The words that have a `since`, if it is or contains an enum.
    #[doc(hidden)]
    const ADDED_WORDS: &'static [(&'static str, u32)] = &[];

    /// Adds what the attributes of [`Self::FIELDS`] declare to the descriptions of those fields.
    #[doc(hidden)]
    fn declare_fields(_settings: &mut [SettingInfo]) {}

    /// Parses a value as a plan holds it.
    ///
    /// # Errors
    /// What is wrong with the value.
    fn parse(value: &Value) -> Result<Self, String>;
}

macro_rules! deserialized {
    ($($ty:ty => $kind:expr),*) => {$(
        impl Setting for $ty {
            const KIND: FieldKind = $kind;

            fn parse(value: &Value) -> Result<Self, String> {
                serde::Deserialize::deserialize(value).map_err(|e| e.to_string())
            }
        }
    )*};
}

const fn integer(min: i64, max: i64) -> FieldKind {
    FieldKind::Integer { min, max }
}

deserialized!(
    String => FieldKind::Text,
    PathBuf => FieldKind::Path,
    bool => FieldKind::Bool,
    f64 => FieldKind::Number,
    SecretRef => FieldKind::Secret,
    u8 => integer(0, u8::MAX as i64),
    u16 => integer(0, u16::MAX as i64),
    u32 => integer(0, u32::MAX as i64),
    u64 => integer(0, i64::MAX),
    usize => integer(0, i64::MAX),
    i32 => integer(i32::MIN as i64, i32::MAX as i64),
    i64 => integer(i64::MIN, i64::MAX)
);

impl Setting for Duration {
    const KIND: FieldKind = FieldKind::Duration;

    fn parse(value: &Value) -> Result<Self, String> {
        u64::parse(value).map(Self::from_millis)
    }
}

/// A container has the fields and words of its items.
macro_rules! described_by {
    ($item:ident) => {
        const FIELDS: &'static [Field] = $item::FIELDS;
        const ADDED_WORDS: &'static [(&'static str, u32)] = $item::ADDED_WORDS;

        fn declare_fields(settings: &mut [SettingInfo]) {
            $item::declare_fields(settings);
        }
    };
}

impl<T: Setting> Setting for Option<T> {
    const KIND: FieldKind = T::KIND;
    const REQUIRED: bool = false;
    described_by!(T);

    fn parse(value: &Value) -> Result<Self, String> {
        if value.is_null() { Ok(None) } else { T::parse(value).map(Some) }
    }
}

impl<T: Setting> Setting for Vec<T> {
    const KIND: FieldKind = FieldKind::List(&T::KIND);
    described_by!(T);

    fn parse(value: &Value) -> Result<Self, String> {
        value.as_array().ok_or("expected a list")?.iter().map(T::parse).collect()
    }
}

impl<T: Setting + Ord> Setting for BTreeSet<T> {
    const KIND: FieldKind = Vec::<T>::KIND;
    described_by!(T);

    fn parse(value: &Value) -> Result<Self, String> {
        Vec::parse(value).map(Self::from_iter)
    }
}

impl<T: Setting> Setting for BTreeMap<String, T> {
    const KIND: FieldKind = FieldKind::Map(&T::KIND);
    described_by!(T);

    fn parse(value: &Value) -> Result<Self, String> {
        let entries = value.as_object().ok_or("expected a mapping")?;
        entries.iter().map(|(key, value)| Ok((key.clone(), T::parse(value)?))).collect()
    }
}

/// The names of a struct's settings, including those of flattened structs.
pub fn names<T: Setting>() -> Vec<&'static str> {
    table::flattened(T::FIELDS).iter().map(|field| field.spec.name).collect()
}
