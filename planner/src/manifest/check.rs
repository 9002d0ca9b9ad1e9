//! Validates YAML nodes against the schema tables, reports all errors, and converts settings to JSON.

use conveyor_model::connector::{ConnectorSpec, Descriptor, FieldKind, FieldSpec, Registry};
use conveyor_model::units::{duration_ms, size_bytes};
use serde_json::{Map, Value as Json};

use super::other_tools::{suggest_connector, suggest_key};
use super::service::{CONFIG, has_service};
use super::shape::{Forms, Role, Shape, Table};
use super::tables::STEP;
use crate::codes;
use crate::diagnostic::{At, Diagnostics, did_you_mean};
use crate::manifest::accesses::{Access, Accesses};
use crate::names::is_name;
use crate::steps::windowed::period::Period;
use crate::yaml::{Node, Value, shown};

/// The key under which an imported manifest lists what its user must decide.
pub(crate) const OPEN_KEYS: &str = "TODO";

pub(crate) struct Checker<'a> {
    pub(crate) registry: &'a Registry,
    pub(crate) diags: &'a mut Diagnostics,
    pub(crate) accesses: &'a mut Accesses,
}

impl Checker<'_> {
    /// Reports whatever in `node` is not of this shape.
    pub(crate) fn check(&mut self, node: &Node, shape: &Shape) {
        match shape {
            Shape::List(item) => match &node.value {
                Value::List(items) => items.iter().for_each(|i| self.check(i, item)),
                _ => self.no_list(node),
            },
            Shape::Map(item) => match &node.value {
                Value::Map(entries) => entries.iter().for_each(|e| self.check(&e.node, item)),
                _ => {
                    let pair = node.text().and_then(|text| text.split_once('='));
                    let help = pair.map(|(name, value)| {
                        format!("write `{{{}: {}}}`", shown(name.trim()), shown(value.trim()))
                    });
                    self.diags.error_help(
                        codes::WRONG_TYPE,
                        &node.at,
                        format!("expected a mapping, found {}", node.kind()),
                        help,
                    );
                }
            },
            Shape::Object(table) => self.object(node, table),
            Shape::Either(Forms { list: Some(Shape::List(map @ Shape::Map(_))), .. }) => {
                self.pairs(node, map)
            }
            Shape::Either(forms) => self.either(node, forms),
            Shape::Row if !matches!(node.value, Value::Map(_)) => {
                self.wrong_type(node, "a row such as `{id: 1}`")
            }
            Shape::Setting(_) | Shape::Row => {}
            _ => self.scalar(node, shape),
        }
    }

    fn either(&mut self, node: &Node, forms: &Forms) {
        let form = match node.value {
            Value::List(_) => forms.list,
            Value::Map(_) => forms.map,
            Value::Null => None,
            _ => forms.scalar,
        };
        if let Some(shape) = form {
            return self.check(node, shape);
        }
        let allowed = [(forms.scalar, "text"), (forms.list, "a list"), (forms.map, "a mapping")];
        let allowed: Vec<_> = allowed.iter().filter(|(f, _)| f.is_some()).map(|(_, word)| *word).collect();
        let help =
            node.scalar().filter(|_| forms.list.is_some()).map(|text| format!("write `[{}]`", shown(text)));
        let message = format!("expected {}, found {}", allowed.join(" or "), node.kind());
        self.diags.error_help(codes::WRONG_TYPE, &node.at, message, help);
    }

    fn scalar(&mut self, node: &Node, shape: &Shape) {
        match shape {
            Shape::Name | Shape::PartName => {
                if let Some(name) = self.wanted_text(node)
                    && !is_name(name)
                    && !(matches!(shape, Shape::PartName) && is_name(&name.replace('_', "-")))
                {
                    let message = format!("`{}` is not a valid name", shown(name));
                    self.diags.error_help(codes::BAD_NAME, &node.at, message, name_help(name));
                }
            }
            Shape::Sql => {
                if node.scalar().is_none_or(|t| t.trim().is_empty()) {
                    let parts = node
                        .items()
                        .iter()
                        .filter_map(Node::scalar)
                        .chain(node.entries().iter().map(|e| e.key.as_str()));
                    let whole = parts.collect::<Vec<_>>().join(" AND ");
                    let help = (!whole.is_empty())
                        .then(|| format!("write it as text: {}", shown(&crate::text::quoted(&whole))));
                    self.diags.error_help(
                        codes::WRONG_TYPE,
                        &node.at,
                        format!("expected an SQL expression, found {}", node.kind()),
                        help,
                    );
                }
            }
            Shape::Type => {
                if let Some(name) = self.wanted_text(node)
                    && let Err(message) = crate::types::parse_type(name)
                {
                    self.diags.error(codes::UNKNOWN_TYPE, &node.at, message);
                }
            }
            Shape::Integer { min, max } => {
                self.integer(node, *min, *max);
            }
            Shape::Number { min, max } => {
                if let Some(value) = self.number(node)
                    && !(*min..=*max).contains(&value)
                {
                    self.diags.error(
                        codes::OUT_OF_BOUNDS,
                        &node.at,
                        format!("{value} is not between {min} and {max}"),
                    );
                }
            }
            Shape::OneOf(words) => {
                self.one_of(node, words);
            }
            Shape::Bool => {
                self.truth(node);
            }
            Shape::Duration => {
                self.duration(node);
            }
            Shape::Period if node.text().and_then(Period::parse).is_none() => {
                self.wrong_type(node, "a length such as `10s`, `5m`, `1h`, `1d`, `1w`, `1mo`, `1q` or `1y`")
            }
            Shape::Size => {
                self.size(node);
            }
            _ => {
                self.wanted_text(node);
            }
        }
    }

    /// Checks the keys of a mapping, and its connector where it has one.
    pub(crate) fn object(&mut self, node: &Node, table: &Table) {
        let Value::Map(entries) = &node.value else {
            let fields = table.fields.iter();
            return self.no_settings(
                node,
                fields.clone().find(|f| f.required).or(fields.clone().next()).map(|f| f.name),
            );
        };
        for entry in entries {
            if let Some(field) = table.fields.iter().find(|f| f.name == entry.key) {
                self.check(&entry.node, &field.shape);
            } else if table.connector == Some(Role::Transform) {
                self.transform_key(node, entry, table);
            } else if table.connector.is_none() && entry.key == OPEN_KEYS {
                let why = format!("`{OPEN_KEYS}` lists what the import could not translate");
                self.diags.error_help(
                    codes::UNKNOWN_KEY,
                    &entry.at,
                    why,
                    "resolve each entry, and then delete the list".to_owned(),
                );
            } else if table.connector.is_none() {
                let names = table.fields.iter().map(|f| f.name);
                let help = suggest_key(&entry.key, names.clone()).or_else(|| did_you_mean(&entry.key, names));
                self.diags.error_help(
                    codes::UNKNOWN_KEY,
                    &entry.at,
                    format!("there is no `{}` here", shown(&entry.key)),
                    help,
                );
            }
        }
        for field in table.fields.iter().filter(|f| f.required && !entries.iter().any(|e| e.key == f.name)) {
            self.missing(&node.at, field.name, field.doc);
        }
        if table.connector.is_some() {
            self.one_schema(node);
        }
        if let Some(role) = table.connector.filter(|role| *role != Role::Transform) {
            self.connector(node, table, role);
        }
    }

    pub(crate) fn missing(&mut self, at: &At, name: &str, doc: &str) {
        let at = At { path: at.path.key(name), ..at.clone() };
        self.diags.error_help(codes::MISSING_KEY, &at, format!("`{name}` is missing"), doc.to_owned());
    }

    /// Keys outside the table: there must be one, and it must name a connector.
    fn connector(&mut self, node: &Node, table: &Table, role: Role) {
        let known = specs(self.registry, role);
        let service = has_service(self.registry, node);
        let is_own = |key: &str| service && key == CONFIG || table.fields.iter().any(|f| f.name == key);
        let others: Vec<_> = node.entries().iter().filter(|e| !is_own(&e.key)).collect();
        let mut found = 0;
        for entry in &others {
            if known.iter().any(|s| s.name == entry.key) {
                found += 1;
                if found > 1 {
                    let message =
                        format!("a {} has one connector; `{}` is a second one", role.word(), entry.key);
                    self.diags.error(codes::TWO_CONNECTORS, &entry.at, message);
                }
                continue;
            }
            let keys = table.fields.iter().map(|f| f.name).chain(known.iter().map(|s| s.name));
            let (code, message) = match entry.node.value {
                Value::Map(_) => (
                    codes::UNKNOWN_CONNECTOR,
                    format!("there is no {} connector `{}`", role.word(), shown(&entry.key)),
                ),
                _ => (codes::UNKNOWN_KEY, format!("there is no `{}` here", shown(&entry.key))),
            };
            let named = |spec: &&&ConnectorSpec| others.iter().any(|other| other.key == spec.name);
            let has = |spec: &&&ConnectorSpec| spec.fields.iter().any(|f| f.name == entry.key);
            let setting_of = known
                .iter()
                .filter(has)
                .find(named)
                .or_else(|| known.iter().find(has).filter(|_| !known.iter().any(|s| named(&s))));
            let help = match (suggest_connector(&entry.key, &known), conveyor_expr::nearest(&entry.key, keys))
            {
                _ if setting_of.is_some() => {
                    let connector = setting_of.map_or("", |spec| spec.name);
                    format!(
                        "it is a setting of `{connector}` and belongs inside it: `{connector}: {{{}: …}}`",
                        shown(&entry.key)
                    )
                }
                (Some(help), _) if code == codes::UNKNOWN_CONNECTOR => help,
                (_, Some(near)) => format!("did you mean `{near}`?"),
                _ => known_connectors(&known),
            };
            self.diags.error_help(code, &entry.at, message, help);
        }
        let named = matches!(role, Role::InlineLookup) && node.get("table").is_some()
            || matches!(role, Role::Sink) && node.get("ref").is_some();
        if others.is_empty() && !named {
            let message = match role {
                Role::InlineLookup => "`table` is missing".to_owned(),
                _ => format!("the {} names no connector", role.word()),
            };
            self.diags.error_help(codes::MISSING_CONNECTOR, &node.at, message, known_connectors(&known));
        }
        if found > 0 && named {
            let message = "both a name and a connector are given; give only one";
            self.diags.error(codes::TWO_CONNECTORS, &node.at, message);
        }
    }

    fn wrong_type(&mut self, node: &Node, wanted: &str) {
        let message = format!("expected {wanted}, found {}", node.kind());
        self.diags.error(codes::WRONG_TYPE, &node.at, message);
    }

    /// Reports a value given instead of a settings mapping; `first` is the setting most likely meant.
    fn no_settings(&mut self, node: &Node, first: Option<&str>) {
        let message = format!("expected a mapping, found {}", node.kind());
        let help =
            node.scalar().zip(first).map(|(text, first)| format!("write `{{{first}: {}}}`", shown(text)));
        self.diags.error_help(codes::WRONG_TYPE, &node.at, message, help);
    }

    fn no_list(&mut self, node: &Node) {
        let message = format!("expected a list, found {}", node.kind());
        let help = match (node.entries().first(), node.scalar()) {
            (Some(first), _) => {
                Some(format!("each element begins with a dash and a space: `- {}: …`", shown(&first.key)))
            }
            (_, Some(text)) => Some(format!("write `[{}]`", shown(text))),
            _ => None,
        };
        self.diags.error_help(codes::WRONG_TYPE, &node.at, message, help);
    }

    fn truth(&mut self, node: &Node) -> Option<bool> {
        if let Value::Bool(value, _) = node.value {
            return Some(value);
        }
        let meant = match node.scalar().map(str::to_lowercase).as_deref() {
            Some("yes" | "y" | "on" | "1") => Some("write `true`".to_owned()),
            Some("no" | "n" | "off" | "0") => Some("write `false`".to_owned()),
            _ => None,
        };
        let message = format!("expected `true` or `false`, found {}", described(node));
        self.diags.error_help(codes::WRONG_TYPE, &node.at, message, meant);
        None
    }

    fn wanted_text<'n>(&mut self, node: &'n Node) -> Option<&'n str> {
        if let Some(text) = node.text() {
            return Some(text);
        }
        let message = format!("expected text, found {}", node.kind());
        let help = node.scalar().map(|s| format!("write it in quotes: \"{}\"", shown(s)));
        self.diags.error_help(codes::WRONG_TYPE, &node.at, message, help);
        None
    }

    fn integer(&mut self, node: &Node, min: i64, max: i64) -> Option<i64> {
        let Value::Int(value, _) = node.value else {
            self.wrong_type(node, "an integer");
            return None;
        };
        if (min..=max).contains(&value) {
            return Some(value);
        }
        self.diags.error(codes::OUT_OF_BOUNDS, &node.at, format!("{value} is not between {min} and {max}"));
        None
    }

    fn number(&mut self, node: &Node) -> Option<f64> {
        match node.value {
            Value::Int(value, _) => Some(value as f64),
            Value::Float(value, _) if value.is_finite() => Some(value),
            _ => {
                self.wrong_type(node, "a number");
                None
            }
        }
    }

    fn one_of(&mut self, node: &Node, words: &[&'static str]) -> Option<&'static str> {
        let text = self.wanted_text(node)?;
        let found = words.iter().find(|w| **w == text).copied();
        if found.is_none() {
            let all: Vec<_> = words.iter().map(|w| format!("`{w}`")).collect();
            let help = match conveyor_expr::nearest(text, words.iter().copied()) {
                Some(near) => format!("did you mean `{near}`?"),
                None => format!("one of {}", all.join(", ")),
            };
            self.diags.error_help(
                codes::UNKNOWN_WORD,
                &node.at,
                format!("`{}` is not known here", shown(text)),
                help,
            );
        }
        found
    }

    fn duration(&mut self, node: &Node) -> Option<u64> {
        let value = node.text().and_then(duration_ms);
        if value.is_none() {
            let message = format!("expected a duration, found {}", described(node));
            self.diags.error_help(
                codes::WRONG_TYPE,
                &node.at,
                message,
                "write it like `250ms`, `10s`, `5m`, `1h`".to_owned(),
            );
        }
        value
    }

    fn size(&mut self, node: &Node) -> Option<u64> {
        let value = match &node.value {
            Value::Int(..) | Value::Text(_) => node.scalar().and_then(size_bytes),
            _ => None,
        };
        if value.is_none() {
            let message = format!("expected a size, found {}", described(node));
            self.diags.error_help(
                codes::WRONG_TYPE,
                &node.at,
                message,
                "write it like `64KiB`, `128MB` or `4096`".to_owned(),
            );
        }
        value
    }

    /// A connector's settings, checked: durations in milliseconds, sizes in bytes.
    pub(crate) fn settings(&mut self, node: &Node, fields: &[FieldSpec]) -> Json {
        let entries = match &node.value {
            Value::Map(entries) => entries.as_slice(),
            // `console:` without a value: all settings have defaults.
            Value::Null => &[],
            _ => {
                self.no_settings(node, fields.iter().find(|f| f.required).map(|f| f.name));
                return Json::Null;
            }
        };
        let mut out = Map::new();
        for entry in entries {
            let is_map = matches!(entry.node.value, Value::Map(_));
            let forms = fields.iter().filter(|f| f.name == entry.key);
            let Some(field) = forms.min_by_key(|f| f.kind.is_mapping() != is_map) else {
                let help = did_you_mean(&entry.key, fields.iter().map(|f| f.name));
                let message = format!("there is no setting `{}` here", shown(&entry.key));
                self.diags.error_help(codes::UNKNOWN_KEY, &entry.at, message, help);
                continue;
            };
            if matches!(entry.node.value, Value::Null) && !field.required {
                continue;
            }
            if let Some(value) = self.setting(&entry.node, &field.kind) {
                out.insert(entry.key.clone(), value);
            }
        }
        for field in fields.iter().filter(|f| f.required && !entries.iter().any(|e| e.key == f.name)) {
            self.missing(&node.at, field.name, field.doc);
        }
        Json::Object(out)
    }

    /// One setting of a connector, checked.
    pub(crate) fn setting(&mut self, node: &Node, kind: &FieldKind) -> Option<Json> {
        match kind {
            FieldKind::Text => self.wanted_text(node).map(Json::from),
            FieldKind::Path => {
                let path = self.wanted_text(node)?;
                self.access(&node.at, Access::Path(path.to_owned()));
                Some(path.into())
            }
            FieldKind::Bool => self.truth(node).map(Json::from),
            FieldKind::Integer { min, max } => self.integer(node, *min, *max).map(Json::from),
            FieldKind::Number => self.number(node).map(Json::from),
            FieldKind::Duration => self.duration(node).map(Json::from),
            FieldKind::Size => self.size(node).map(Json::from),
            FieldKind::OneOf(words) => self.one_of(node, words).map(Json::from),
            FieldKind::List(item) => match &node.value {
                Value::List(items) => Some(items.iter().filter_map(|i| self.setting(i, item)).collect()),
                _ => {
                    self.no_list(node);
                    None
                }
            },
            FieldKind::Map(item) => match &node.value {
                Value::Map(entries) => {
                    let values = entries.iter();
                    Some(values.filter_map(|e| Some((e.key.clone(), self.setting(&e.node, item)?))).collect())
                }
                _ => {
                    self.wrong_type(node, "a mapping");
                    None
                }
            },
            FieldKind::Object(fields) => Some(self.settings(node, fields)),
            FieldKind::Secret => self.secret(node).map(|reference| serde_json::json!(reference)),
        }
    }
}

pub(crate) fn specs(registry: &Registry, role: Role) -> Vec<&'static ConnectorSpec> {
    match role {
        Role::Source => registry.sources.values().map(|c| c.spec()).collect(),
        Role::Given => {
            registry.file_source().map(|(name, _)| registry.sources[name].spec()).into_iter().collect()
        }
        Role::Sink => registry.sinks.values().map(|c| c.spec()).collect(),
        Role::Lookup | Role::InlineLookup => {
            registry.lookups.values().filter(|c| !c.is_only_transform()).map(|c| c.spec()).collect()
        }
        Role::Transform => registry.lookups.values().filter_map(|c| Some(c.as_transform()?.spec())).collect(),
    }
}

/// The descriptor of one of the [`specs`] of a role.
pub(crate) fn descriptor(registry: &Registry, role: Role, spec: &ConnectorSpec) -> Descriptor {
    let declared = match role {
        Role::Source | Role::Given => registry.sources.get(spec.name).map(|source| source.descriptor()),
        Role::Sink => registry.sinks.get(spec.name).map(|sink| sink.descriptor()),
        Role::Lookup | Role::InlineLookup => {
            registry.lookups.get(spec.name).map(|lookup| lookup.descriptor())
        }
        // A transform is described by its lookup, unless it has other settings.
        Role::Transform => {
            let lookup = registry.lookups.get(spec.name).filter(|lookup| std::ptr::eq(lookup.spec(), spec));
            lookup.map(|lookup| lookup.descriptor())
        }
    };
    declared.unwrap_or_else(|| Descriptor::from_spec(spec))
}

fn known_connectors(known: &[&'static ConnectorSpec]) -> String {
    let names: Vec<_> = known.iter().map(|s| format!("`{}`", s.name)).collect();
    format!("connectors: {}", names.join(", "))
}

fn described(node: &Node) -> String {
    node.scalar().map_or_else(|| node.kind().to_owned(), |s| format!("`{}`", shown(s)))
}

/// Suggests a fix for an invalid name.
fn name_help(name: &str) -> String {
    let mut help =
        "names are 1 to 63 lower-case letters, digits and `-`, and begin and end with a letter or digit"
            .to_owned();
    if let Some((key, rest)) =
        name.split_once(' ').filter(|(key, _)| STEP.fields.iter().any(|f| f.name == *key))
    {
        help = format!("a colon is missing: `{key}: {}`", shown(rest));
    } else if name.contains(['/', '.']) {
        help = format!("if it is a file, write `file: {{path: {}}}`; {help}", shown(name));
    }
    help
}
