//! Connectors to users' services in manifests: their `config`, and their use as a step.

use conveyor_model::connector::{ConnectorSpec, FieldKind, Registry};
use serde_json::{Map, Value as Json};

use super::check::{Checker, descriptor, specs};
use super::defs::ConnectorDef;
use super::read::fields;
use super::schemas::{SCHEMA_REF, reference};
use super::shape::{Role, Table};
use super::tables::TYPES;
use crate::codes;
use crate::diagnostic::did_you_mean;
use crate::steps::remote::Remote;
use crate::yaml::{Entry, Node, Value, shown};

/// The service's own settings. They may be written inside the connector's settings, or next to its key.
pub(crate) const CONFIG: &str = "config";
pub(crate) const CONFIG_DOC: &str =
    "With a connector to a service: the service's own settings, each a single value or a secret.";
/// The key that declares the output of a remote transform.
pub(crate) const SCHEMA: &str = "schema";
pub(crate) const SCHEMA_DOC: &str =
    "With a connector to a service: the output columns, for a service that declares none.";

/// Whether the connector of this name connects to users' services.
pub(crate) fn is_service(registry: &Registry, connector: &str) -> bool {
    registry.transform(connector).is_some()
}

/// Whether a key of `node` names a connector to a service.
pub(crate) fn has_service(registry: &Registry, node: &Node) -> bool {
    node.entries().iter().any(|entry| is_service(registry, &entry.key))
}

impl Checker<'_> {
    /// Checks a key of a step or Transform that is not in its table. The connector's settings are checked when they are read.
    pub(super) fn transform_key(&mut self, node: &Node, entry: &Entry, table: &Table) {
        let key = entry.key.as_str();
        let remote = has_service(self.registry, node);
        if remote && key == SCHEMA {
            return self.check(&entry.node, &TYPES);
        }
        if remote && key == SCHEMA_REF.name {
            return self.check(&entry.node, &SCHEMA_REF.shape);
        }
        if remote && key == CONFIG || is_service(self.registry, key) {
            return;
        }
        let connectors: Vec<_> = specs(self.registry, Role::Transform).iter().map(|spec| spec.name).collect();
        let own = table.fields.iter().map(|field| field.name);
        let companions = [CONFIG, SCHEMA, SCHEMA_REF.name].into_iter().filter(|_| remote);
        let all = own.clone().chain(connectors.iter().copied()).chain(companions);
        let help = match conveyor_expr::nearest(key, all) {
            _ if [CONFIG, SCHEMA, SCHEMA_REF.name].contains(&key) && !connectors.is_empty() => {
                Some(format!("it needs a connector to a service next to it: {}", connectors.join(", ")))
            }
            _ if key == "wasm" => Some(
                "this program was built without the cargo feature `wasm`: install a release, or build it without \
                 `--no-default-features`"
                    .to_owned(),
            ),
            Some(near) => Some(format!("did you mean `{near}`?")),
            None => did_you_mean(key, own),
        };
        let message = format!("there is no `{}` here", shown(key));
        self.diags.error_help(codes::UNKNOWN_KEY, &entry.at, message, help);
    }

    /// The checked settings of the connector at `entry` of `node`, with `config` inside them.
    pub(super) fn service_settings(&mut self, node: &Node, entry: &Entry, spec: &ConnectorSpec) -> Json {
        let mut rest = entry.node.clone();
        if let Value::Map(entries) = &mut rest.value {
            entries.retain(|setting| setting.key != CONFIG);
        }
        let mut settings = self.settings(&rest, spec.fields);
        let (inside, outside) = (entry.node.get(CONFIG), node.get(CONFIG));
        if let (Some(_), Some(second)) = (inside, outside) {
            let message = format!("`config` is given both inside `{}` and next to it", spec.name);
            self.diags.error_help(codes::CONFLICTING_KEYS, &second.at, message, "keep one".to_owned());
        }
        if let (Some(config), Json::Object(settings)) = (inside.or(outside), &mut settings) {
            settings.insert(CONFIG.to_owned(), self.config(config).into());
        }
        settings
    }

    /// Numbers and booleans become text, as they were written.
    fn config(&mut self, node: &Node) -> Map<String, Json> {
        if !matches!(node.value, Value::Map(_)) {
            self.diags.error(
                codes::WRONG_TYPE,
                &node.at,
                format!("expected a mapping, found {}", node.kind()),
            );
        }
        let mut all = Map::new();
        for Entry { key, node, .. } in node.entries() {
            let value = match node.scalar() {
                Some(text) => Some(Json::from(text)),
                None if node.get("secret").is_some() => self.setting(node, &FieldKind::Secret),
                None => {
                    let message = format!("expected a single value or a secret, found {}", node.kind());
                    let help = "a service gets its settings as text: put the whole value in quotes";
                    self.diags.error_help(codes::WRONG_TYPE, &node.at, message, help.to_owned());
                    None
                }
            };
            all.extend(value.map(|value| (key.clone(), value)));
        }
        all
    }

    /// The remote transform at `entry` of a step or Transform, with its connector's name. `None` after a mistake.
    pub(super) fn remote(&mut self, node: &Node, entry: &Entry) -> Option<(&'static str, Remote)> {
        let transform = self.registry.transform(&entry.key)?;
        let (spec, before) = (transform.spec(), self.diags.errors());
        let config = self.service_settings(node, entry, spec);
        if self.diags.errors() > before {
            return None;
        }
        let connector = ConnectorDef { name: spec.name.to_owned(), config, at: entry.at.clone() };
        self.remote_of(connector, node)
    }

    /// Like [`Self::remote`], for a connector that has been read. `None` if it is not one to a service.
    pub(super) fn remote_of(&self, connector: ConnectorDef, node: &Node) -> Option<(&'static str, Remote)> {
        let transform = self.registry.transform(&connector.name)?;
        let (spec, config) = (transform.spec(), &connector.config);
        let required: Vec<_> = spec.fields.iter().filter(|f| f.required).map(|f| &config[f.name]).collect();
        let service = serde_json::json!([transform.service(config), required]).to_string();
        let descriptor = descriptor(self.registry, Role::Transform, spec);
        Some((
            spec.name,
            Remote {
                connector,
                descriptor,
                declared: fields(node.get(SCHEMA)),
                schema_ref: reference(node),
                service,
            },
        ))
    }
}
