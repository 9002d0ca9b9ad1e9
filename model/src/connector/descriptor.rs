//! What a connector says about its settings and abilities, so that the planner and the engine know neither by name (ADR 54).

use serde_json::Value;

use super::{Abilities, ConnectorSpec, FieldKind, FieldSpec, released};
use crate::plan::Mode;
use crate::settings::{ConnectorSettings, Role};

/// The description of a connector in one role.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Descriptor {
    /// The connector that it describes. A wrapper may have another name.
    pub name: &'static str,
    /// The [level](crate::level) that added the connector. `None` if it is not released with Conveyor, so that levels say nothing about it.
    pub since: Option<u32>,
    /// Its settings. One that accepts either a scalar or a mapping is listed once per form.
    pub settings: Vec<SettingInfo>,
    /// What it can do.
    pub abilities: Abilities,
}

/// The description of a setting.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct SettingInfo {
    /// Its name and type.
    pub spec: FieldSpec,
    /// The [level](crate::level) that added it. It is never older than the setting or connector that contains it, whatever this says.
    pub since: u32,
    /// The words that were added later than the setting, each with its level.
    pub added_words: &'static [(&'static str, u32)],
    /// The word for what releases without this setting do. They can run a plan that has it.
    pub formerly: Option<&'static str>,
    /// The default that the planner writes into a plan.
    pub planned_default: Option<PlannedDefault>,
    /// What it means to the planner or the engine.
    pub purpose: Option<Purpose>,
    /// The kind of its text, if that is not plain.
    pub syntax: Option<Syntax>,
    /// The settings of the mapping that it holds, directly or in a list or map.
    pub nested: Vec<SettingInfo>,
}

/// What a setting at the top level of a connector means to the planner or the engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Purpose {
    /// The address of a server. A sink continues at a new address if it finds its ledger there.
    Address,
    /// Unless it is absent or `false`, a source reads only new input, and its job is no rebuild by default.
    Incremental,
    /// The planner fills in the columns that a source's `Schema` object marks as optional.
    OptionalColumns,
    /// Its value names a step that has no name.
    StepName,
}

/// The kind of a setting's text, which decides how a parameter is escaped in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Syntax {
    /// A path that has wildcards when it is read.
    Glob,
    /// SQL with the literals of PostgreSQL.
    Query,
    /// SQL with the literals of ClickHouse.
    ClickHouseQuery,
    /// The body of a request, which is JSON if it starts like that.
    Body,
    /// The name of a table or topic, which may have wildcards or `{column}`.
    Target,
    /// A URL.
    Url,
    /// A regular expression.
    Regex,
}

/// A default that the planner writes into the settings of a source, sink or step. A stored plan without the setting keeps the plain default.
#[derive(Debug, Clone)]
pub struct PlannedDefault {
    /// The default, as a plan holds it.
    pub value: Value,
    /// Whether it applies, given the connector's settings.
    pub when: fn(&Value, Mode) -> bool,
}

impl Descriptor {
    /// Describes a connector that declares nothing: the names of its settings say what they mean.
    pub fn from_spec(spec: &ConnectorSpec) -> Self {
        let settings = spec.fields.iter().map(SettingInfo::from_spec).collect();
        Self { name: spec.name, since: None, settings, abilities: Abilities::default() }
    }

    /// Describes a connector by the `#[setting(…)]` attributes of its settings, and by their names where those say nothing.
    pub fn from_settings<T: ConnectorSettings>(role: Role) -> Self {
        let mut descriptor = Self::from_spec(&T::table(role).spec);
        descriptor.since = T::SINCE;
        T::declare_fields(&mut descriptor.settings);
        descriptor
    }

    /// The names of the settings with this purpose.
    pub fn names_for(&self, purpose: Purpose) -> impl Iterator<Item = &'static str> {
        let found = self.settings.iter().filter(move |setting| setting.purpose == Some(purpose));
        found.map(|setting| setting.spec.name)
    }

    /// The kind of the text under these keys of the connector's mapping. Positions in lists and keys of maps are not part of a path.
    pub fn syntax_at(&self, path: &[impl AsRef<str>]) -> Option<Syntax> {
        syntax_at(&self.settings, path)
    }

    /// Adds the [`PlannedDefault`] of each setting that `config` does not give.
    pub fn add_planned_defaults(&self, mode: Mode, config: &mut Value) {
        for setting in &self.settings {
            let name = setting.spec.name;
            if let Some(default) = &setting.planned_default
                && config[name].is_null()
                && (default.when)(config, mode)
            {
                config[name] = default.value.clone();
            }
        }
    }

    /// The settings in `config` that are newer than the connector, each with its level: `catalog.path`, or `format: record` if only
    /// the value is new. A cluster checks by name that its processes have the connector itself.
    pub fn added_settings(&self, config: &Value) -> Vec<(String, u32)> {
        let mut found = Vec::new();
        if let Some(since) = self.since {
            find_added(&self.settings, config, "", since, &mut found);
        }
        found
    }
}

impl SettingInfo {
    fn from_spec(spec: &FieldSpec) -> Self {
        let item = item_kind(&spec.kind);
        let nested = match item {
            FieldKind::Object(fields) => fields.iter().map(Self::from_spec).collect(),
            _ => Vec::new(),
        };
        Self {
            spec: *spec,
            since: 1,
            added_words: &[],
            formerly: None,
            planned_default: None,
            purpose: released::purpose(spec.name),
            syntax: released::syntax(spec.name, item),
            nested,
        }
    }
}

/// The type inside any lists and maps.
fn item_kind(kind: &FieldKind) -> &FieldKind {
    match kind {
        FieldKind::List(item) | FieldKind::Map(item) => item_kind(item),
        _ => kind,
    }
}

/// The values inside any lists and maps.
fn items<'v>(kind: &FieldKind, value: &'v Value) -> Vec<&'v Value> {
    match (kind, value) {
        (FieldKind::List(item), Value::Array(list)) => list.iter().flat_map(|one| items(item, one)).collect(),
        (FieldKind::Map(item), Value::Object(map)) => map.values().flat_map(|one| items(item, one)).collect(),
        _ => vec![value],
    }
}

fn syntax_at(settings: &[SettingInfo], path: &[impl AsRef<str>]) -> Option<Syntax> {
    let (name, rest) = path.split_first()?;
    let mut forms = settings.iter().filter(|setting| setting.spec.name == name.as_ref());
    forms.find_map(|setting| match rest {
        [] => setting.syntax,
        _ => syntax_at(&setting.nested, rest),
    })
}

/// Collects what is newer in a mapping than the mapping itself, which has the level `outer`.
fn find_added(
    settings: &[SettingInfo],
    mapping: &Value,
    prefix: &str,
    outer: u32,
    found: &mut Vec<(String, u32)>,
) {
    for setting in settings {
        let value = &mapping[setting.spec.name];
        let is_other_form = value.is_object() != setting.spec.kind.is_mapping();
        let has_no_effect = match value {
            Value::Null => true,
            Value::Array(list) => list.is_empty(),
            Value::String(word) => setting.formerly == Some(word.as_str()),
            _ => false,
        };
        if is_other_form || has_no_effect {
            continue;
        }
        let path = format!("{prefix}{}", setting.spec.name);
        let since = setting.since.max(outer);
        if since > outer {
            found.push((path.clone(), since));
        }
        for item in items(&setting.spec.kind, value) {
            for &(word, added) in setting.added_words {
                if item == word && added > since {
                    found.push((format!("{path}: {word}"), added));
                }
            }
            find_added(&setting.nested, item, &format!("{path}."), since, found);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::secret::SecretRef;
    use crate::settings::Settings;

    /// A broker.
    #[derive(Settings)]
    #[setting(connector = "broker", since = 2)]
    #[allow(dead_code, reason = "only its description is tested")]
    struct Broker {
        /// Declares its purpose and syntax.
        #[setting(purpose = Address, syntax = Url)]
        host: Option<String>,
        /// A later form.
        #[setting(name = "host", since = 3)]
        secret_host: Option<SecretRef>,
        /// As old as the connector, with a purpose by its name.
        #[setting(since = 2)]
        follow: Option<bool>,
        /// Nested settings.
        #[setting(default, since = 3)]
        routes: Vec<Route>,
        /// The planner writes its default.
        #[setting(since = 4, formerly = "plain")]
        #[setting(edition2(default = "packed", when = is_job))]
        packing: Option<Packing>,
        #[setting(flatten, since = 4)]
        main: Route,
    }

    #[derive(Settings)]
    #[allow(dead_code, reason = "only its description is tested")]
    struct Route {
        /// Has a syntax by its name.
        topic: Option<String>,
        /// Has a later word.
        coding: Option<Packing>,
    }

    #[derive(Settings)]
    enum Packing {
        Plain,
        #[setting(since = 5)]
        Packed,
    }

    fn is_job(_: &Value, mode: Mode) -> bool {
        mode == Mode::Job
    }

    fn broker() -> Descriptor {
        Descriptor::from_settings::<Broker>(Role::Source)
    }

    #[test]
    fn added_settings_forms_and_words_are_found_at_any_depth() {
        let cases = [
            (json!({"host": "a", "follow": true, "routes": [], "packing": "plain"}), json!([])),
            (json!({"host": {"secret": {"env": "A"}}}), json!([["host", 3]])),
            (json!({"topic": "a"}), json!([["topic", 4]])),
            (json!({"packing": "packed"}), json!([["packing", 4], ["packing: packed", 5]])),
            (
                json!({"routes": [{"topic": "a"}, {"coding": "packed"}]}),
                json!([["routes", 3], ["routes.coding: packed", 5]]),
            ),
        ];
        for (config, expected) in cases {
            assert_eq!(json!(broker().added_settings(&config)), expected, "{config}");
            let third_party = Descriptor { since: None, ..broker() };
            assert!(third_party.added_settings(&config).is_empty());
        }
    }

    #[test]
    fn a_planned_default_is_added_unless_the_setting_is_given() {
        let cases = [
            (Mode::Job, None, Some("packed")),
            (Mode::Job, Some("plain"), Some("plain")),
            (Mode::Streaming, None, None),
        ];
        for (mode, given, planned) in cases {
            let mut config = json!({"packing": given});
            broker().add_planned_defaults(mode, &mut config);
            assert_eq!(config["packing"].as_str(), planned);
        }
    }

    #[test]
    fn names_decide_where_nothing_is_declared() {
        let undeclared = Descriptor::from_spec(&Broker::table(Role::Source).spec);
        assert_eq!(undeclared.names_for(Purpose::Address).next(), None);
        assert_eq!(undeclared.syntax_at(&["host"]), None);
        assert_eq!(broker().names_for(Purpose::Address).next(), Some("host"));
        assert_eq!(broker().syntax_at(&["host"]), Some(Syntax::Url));
        for descriptor in [undeclared, broker()] {
            assert_eq!(descriptor.names_for(Purpose::Incremental).next(), Some("follow"));
            assert_eq!(descriptor.syntax_at(&["routes", "topic"]), Some(Syntax::Target));
        }
    }
}
