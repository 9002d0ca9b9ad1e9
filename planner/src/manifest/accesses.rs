//! The secrets and paths that manifests name, so that a caller can check them before any is used.

use conveyor_model::secret::{SecretPlace, SecretRef};

use crate::codes;
use crate::diagnostic::At;
use crate::manifest::check::Checker;
use crate::manifest::defs::ObjectId;
use crate::yaml::Node;

/// Something that a process opens for a pipeline.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Access {
    /// A secret.
    Secret(SecretRef),
    /// A local path or the URL of an object store.
    Path(String),
}

/// Collects accesses while manifests are read.
#[derive(Debug, Default)]
pub(crate) struct Accesses {
    /// The object whose spec is being read.
    pub(crate) object: Option<ObjectId>,
    pub(crate) all: Vec<(ObjectId, At, Access)>,
}

impl Checker<'_> {
    /// Records an access of the current object.
    pub(crate) fn access(&mut self, at: &At, access: Access) {
        let object = self.accesses.object.clone().expect("only specs have paths and secrets");
        self.accesses.all.push((object, at.clone(), access));
    }

    /// Reads a setting that must be a reference to a secret.
    pub(crate) fn secret(&mut self, node: &Node) -> Option<SecretRef> {
        if let Some(place) = node.get("secret").filter(|_| node.entries().len() == 1) {
            if is_named(place) {
                return self.named_secret(place);
            }
            let text = |key| Some(place.get(key)?.text()?.to_owned());
            let secret = text("env").map(SecretPlace::Env).or(text("file").map(SecretPlace::File));
            if let Some(secret) = secret.filter(|_| place.entries().len() == 1) {
                return Some(self.secret_at(place, secret));
            }
        }
        let help = "use a secret reference: `{secret: {env: NAME}}`, `{secret: {file: PATH}}` or `{secret: {name: SECRET, key: KEY}}`";
        self.diags.error_help(
            codes::BAD_SECRET,
            &node.at,
            "this is not a reference to a secret",
            help.to_owned(),
        );
        None
    }

    /// Reads `{name: SECRET, key: KEY}` as a secret of the current object's namespace.
    pub(crate) fn named_secret(&mut self, place: &Node) -> Option<SecretRef> {
        let namespace = self.accesses.object.as_ref().map_or("", |object| &object.namespace);
        let text = |key| place.get(key).and_then(Node::text).unwrap_or_default();
        let found = SecretRef::named(namespace, text("name"), text("key"));
        let Some(found) = found.filter(|_| place.entries().len() == 2) else {
            let help = "write `{secret: {name: SECRET, key: KEY}}`. A name has lower-case letters, digits, `-` and `.`, and a \
                        key also capitals and `_`; together with the namespace they have at most 251 characters";
            let message = "this does not name a secret and one of its keys";
            self.diags.error_help(codes::BAD_SECRET, &place.at, message, help.to_owned());
            return None;
        };
        Some(self.secret_at(place, found.secret))
    }

    /// Records a reference to a secret, and returns it.
    pub(crate) fn secret_at(&mut self, place: &Node, secret: SecretPlace) -> SecretRef {
        let reference = SecretRef { secret };
        self.access(&place.at, Access::Secret(reference.clone()));
        reference
    }
}

/// Whether the value of `secret` is meant as `{name: SECRET, key: KEY}`.
pub(crate) fn is_named(place: &Node) -> bool {
    place.get("name").or(place.get("key")).is_some()
}
