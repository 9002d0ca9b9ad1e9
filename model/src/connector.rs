//! Connector metadata: used to validate a manifest with line and column, to generate the JSON Schema, and to
//! open a connector by name.

mod abilities;
mod descriptor;
pub mod fields;
pub mod files;
pub(crate) mod released;
mod store;
pub(crate) mod wrapped;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

pub use self::abilities::{Abilities, Surroundings};
pub use self::descriptor::{Descriptor, PlannedDefault, Purpose, SettingInfo, Syntax};
pub use self::store::{STORE_FIELDS, StoreOptions};
use crate::lookup::LookupConnector;
use crate::plan::SinkPlan;
use crate::sink::SinkConnector;
use crate::source::SourceConnector;
use crate::transform::TransformConnector;

/// A connector's name and settings in one role (source, sink or lookup).
#[derive(Debug)]
pub struct ConnectorSpec {
    /// The key in the manifest: `file`, `generator`.
    pub name: &'static str,
    /// One sentence for `schema` and the docs.
    pub doc: &'static str,
    /// Its settings. One that accepts either a scalar or a mapping is listed twice, once per form.
    pub fields: &'static [FieldSpec],
}

/// One setting.
#[derive(Debug, Clone, Copy)]
pub struct FieldSpec {
    /// Name in camel case.
    pub name: &'static str,
    /// The type of its values.
    pub kind: FieldKind,
    /// Whether it is required.
    pub required: bool,
    /// The default as written in YAML. Only for documentation: the connector applies it.
    pub default: Option<&'static str>,
    /// One sentence.
    pub doc: &'static str,
}

/// The type of a setting, and the JSON that the connector receives for it.
#[derive(Debug, Clone, Copy)]
pub enum FieldKind {
    /// Text.
    Text,
    /// A local path or an object-store URL, text.
    Path,
    /// `true` or `false`.
    Bool,
    /// An integer within bounds (inclusive).
    Integer {
        /// Minimum value.
        min: i64,
        /// Maximum value.
        max: i64,
    },
    /// A number.
    Number,
    /// `250ms`, `10s`, `5m`, `1h`: arrives as an integer in milliseconds.
    Duration,
    /// `64KiB`, `128MB` or a plain number: arrives as an integer in bytes.
    Size,
    /// One of these words.
    OneOf(&'static [&'static str]),
    /// A list.
    List(&'static FieldKind),
    /// A map with arbitrary keys.
    Map(&'static FieldKind),
    /// A nested mapping with these settings.
    Object(&'static [FieldSpec]),
    /// `{secret: {env: NAME}}` or `{secret: {file: PATH}}`: arrives as `SecretRef`.
    Secret,
}

impl FieldKind {
    /// Whether a manifest writes it as a mapping.
    pub fn is_mapping(&self) -> bool {
        matches!(self, Self::Map(_) | Self::Object(_) | Self::Secret)
    }
}

/// The result of a connection test.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Probe {
    /// Short findings: `3 files`, `may write`, `server 16.2`. Empty if the connector has no test.
    pub seen: Vec<String>,
}

impl Probe {
    /// A successful test with these findings.
    pub fn of<T: Into<String>>(seen: impl IntoIterator<Item = T>) -> Self {
        Self { seen: seen.into_iter().map(Into::into).collect() }
    }
}

/// The connectors available in a process, by role and name.
#[derive(Clone, Default)]
pub struct Registry {
    /// Sources.
    pub sources: BTreeMap<&'static str, Arc<dyn SourceConnector>>,
    /// Sinks.
    pub sinks: BTreeMap<&'static str, Arc<dyn SinkConnector>>,
    /// Lookups.
    pub lookups: BTreeMap<&'static str, Arc<dyn LookupConnector>>,
}

impl Registry {
    /// Adds a source under its own name.
    pub fn add_source(&mut self, source: impl SourceConnector + 'static) {
        wrapped::remember(source.spec(), source.descriptor());
        self.sources.insert(source.spec().name, Arc::new(source));
    }

    /// Adds a sink under its own name.
    pub fn add_sink(&mut self, sink: impl SinkConnector + 'static) {
        wrapped::remember(sink.spec(), sink.descriptor());
        self.sinks.insert(sink.spec().name, Arc::new(sink));
    }

    /// Adds a lookup under its own name.
    pub fn add_lookup(&mut self, lookup: impl LookupConnector + 'static) {
        wrapped::remember(lookup.spec(), lookup.descriptor());
        self.lookups.insert(lookup.spec().name, Arc::new(lookup));
    }

    /// The remote transform of this name. Transforms are found through [`LookupConnector::as_transform`], because a field for them
    /// would break programs that build a registry with a struct literal.
    pub fn transform(&self, name: &str) -> Option<Arc<dyn TransformConnector>> {
        self.lookups.get(name)?.as_transform()
    }

    /// Whether two sinks write to the same target, regardless of how they connect. For an unregistered
    /// connector, the settings must be equal.
    pub fn same_target(&self, one: &SinkPlan, other: &SinkPlan) -> bool {
        one.connector == other.connector
            && match self.sinks.get(one.connector.as_str()) {
                Some(sink) => sink.same_target(&sink.target(&one.config), &sink.target(&other.config)),
                None => one.config == other.config,
            }
    }
}

impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut all = f.debug_struct("Registry");
        all.field("sources", &self.sources.keys()).field("sinks", &self.sinks.keys());
        all.field("lookups", &self.lookups.keys()).finish()
    }
}
