//! Turns the fields of a settings struct into a connector's [`ConnectorSpec`].

use super::ConnectorSettings;
use super::reader::default_value;
use crate::connector::{ConnectorSpec, FieldKind, FieldSpec, PlannedDefault, SettingInfo};

/// What a connector is used as.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// It reads rows.
    Source,
    /// It writes rows.
    Sink,
    /// It provides a table to enrich rows from.
    Lookup,
}

/// A field of a settings struct, with its `#[setting(…)]` options.
#[doc(hidden)]
#[derive(Debug, Clone, Copy)]
pub struct Field {
    /// An `Object` in its kind is empty here: the fields are in `nested`.
    pub spec: FieldSpec,
    /// The default that the parser applies.
    pub default: Option<&'static str>,
    pub nested: &'static [Field],
    pub only: Option<Role>,
    pub flatten: bool,
    pub hidden: bool,
    pub inferred: bool,
    pub operational: bool,
}

impl Field {
    /// The description of this field, unless the role lacks it.
    pub fn described_in<'s>(&self, settings: &'s mut [SettingInfo]) -> Option<&'s mut SettingInfo> {
        let form = |spec: &FieldSpec| (spec.name, spec.kind.is_mapping());
        settings.iter_mut().find(|setting| form(&setting.spec) == form(&self.spec))
    }

    /// Says that this flattened struct was added at a level, so that none of its fields is older.
    pub fn flattened_since(&self, since: u32, settings: &mut [SettingInfo]) {
        for field in flattened(self.nested) {
            if let Some(setting) = field.described_in(settings) {
                setting.since = setting.since.max(since);
            }
        }
    }

    /// A planned default, from its form in a manifest. An invalid one stays text, which the parser then reports.
    pub fn planned_default(&self, text: &str) -> PlannedDefault {
        let value = default_value(&self.spec.kind, text).unwrap_or_else(|| text.into());
        PlannedDefault { value, when: |_, _| true }
    }
}

/// Narrows an integer kind.
pub const fn bounded(kind: FieldKind, least: Option<i64>, most: Option<i64>) -> FieldKind {
    let FieldKind::Integer { min, max } = kind else { panic!("`min` and `max` apply to integers") };
    FieldKind::Integer {
        min: if let Some(least) = least { least } else { min },
        max: if let Some(most) = most { most } else { max },
    }
}

/// The settings of a connector in one role.
#[derive(Debug)]
pub struct Table {
    /// For the manifest checker, the JSON Schema and the reference.
    pub spec: ConnectorSpec,
    /// Names of the settings that `discover` may add.
    pub inferred: Vec<&'static str>,
    /// Names of the settings that do not change the rows.
    pub operational: Vec<&'static str>,
}

impl Table {
    /// Leaks its memory: the derived code calls it once for each role.
    #[doc(hidden)]
    pub fn new<T: ConnectorSettings>(doc: &'static str, role: Role) -> Self {
        let fields = flattened(T::FIELDS);
        let names = |wanted: fn(&&Field) -> bool| fields.iter().filter(wanted).map(|f| f.spec.name).collect();
        Self {
            spec: ConnectorSpec { name: T::NAME, doc, fields: specs(T::FIELDS, role) },
            inferred: names(|field| field.inferred),
            operational: names(|field| field.operational),
        }
    }
}

/// Replaces flattened structs by their fields, which inherit the options. Their required fields come first, so that an address leads
/// the list although the other connection settings end it. A setting that several of them have is listed once.
pub(super) fn flattened(fields: &[Field]) -> Vec<Field> {
    let (mut first, mut rest) = (Vec::new(), Vec::new());
    for field in fields {
        if !field.flatten {
            rest.push(*field);
            continue;
        }
        for mut inner in flattened(field.nested) {
            let list = if inner.spec.required { &mut first } else { &mut rest };
            inner.spec.required &= field.spec.required;
            inner.only = inner.only.or(field.only);
            inner.hidden |= field.hidden;
            inner.inferred |= field.inferred;
            inner.operational |= field.operational;
            list.push(inner);
        }
    }
    first.append(&mut rest);
    let mut seen = std::collections::BTreeSet::new();
    first.retain(|field| seen.insert((field.spec.name, field.spec.kind.is_mapping())));
    first
}

fn specs(fields: &[Field], role: Role) -> &'static [FieldSpec] {
    let listed =
        flattened(fields).into_iter().filter(|f| !f.hidden && f.only.is_none_or(|only| only == role));
    let spec =
        |field: Field| FieldSpec { kind: completed(field.spec.kind, field.nested, role), ..field.spec };
    listed.map(spec).collect::<Vec<_>>().leak()
}

/// Puts the fields of a nested struct into its kind.
fn completed(kind: FieldKind, nested: &[Field], role: Role) -> FieldKind {
    let item = |item: &FieldKind| &*Box::leak(Box::new(completed(*item, nested, role)));
    match kind {
        FieldKind::Object([]) => FieldKind::Object(specs(nested, role)),
        FieldKind::List(kind) => FieldKind::List(item(kind)),
        FieldKind::Map(kind) => FieldKind::Map(item(kind)),
        other => other,
    }
}
