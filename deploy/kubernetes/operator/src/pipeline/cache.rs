//! A copy of all custom resources, kept current by one watch for each kind.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kube::api::DynamicObject;
use kube::runtime::watcher::Event;
use serde_json::{Value, json};

use crate::form;
use crate::kubernetes::{Kind, name, namespace};

pub(super) const KINDS: [Kind; 6] =
    [Kind::CLUSTER, Kind::PIPELINE, Kind::SOURCE, Kind::TRANSFORM, Kind::LOOKUP, Kind::SINK];

/// Namespace and name.
pub(super) type Key = (String, String);

pub(super) fn key(object: &Value) -> Key {
    (namespace(object).to_owned(), name(object).to_owned())
}

/// A custom resource.
pub(super) struct Resource {
    pub(super) object: Value,
    /// What is wrong with its form.
    pub(super) mistakes: Option<String>,
}

type ByKind = BTreeMap<&'static str, BTreeMap<Key, Arc<Resource>>>;

#[derive(Default)]
pub(super) struct Cache {
    listed: ByKind,
    /// Lists that are still being read.
    partial: ByKind,
    /// The namespaces in which a spec has changed, appeared or disappeared. The reader clears it.
    pub(super) edited: BTreeSet<String>,
}

impl Cache {
    /// Whether each kind has been listed, so that what is not here does not exist.
    pub(super) fn is_complete(&self) -> bool {
        self.listed.len() == KINDS.len()
    }

    pub(super) fn get(&self, kind: Kind, namespace: &str, name: &str) -> Option<&Arc<Resource>> {
        self.listed.get(kind.name)?.get(&(namespace.to_owned(), name.to_owned()))
    }

    pub(super) fn all(&self, kind: Kind) -> impl Iterator<Item = (&Key, &Arc<Resource>)> {
        self.listed.get(kind.name).into_iter().flatten()
    }

    pub(super) fn observe(&mut self, kind: Kind, event: Event<DynamicObject>) {
        match event {
            Event::Init => drop(self.partial.remove(kind.name)),
            Event::InitApply(object) => {
                let object = reduced(kind, object);
                self.partial.entry(kind.name).or_default().insert(key(&object), checked(object));
            }
            Event::InitDone => {
                let new = self.partial.remove(kind.name).unwrap_or_default();
                let old = self.listed.entry(kind.name).or_default();
                self.edited.extend(old.keys().chain(new.keys()).map(|key| key.0.clone()));
                *old = new;
            }
            Event::Apply(object) => self.put(kind, reduced(kind, object)),
            Event::Delete(object) => {
                let key = key(&reduced(kind, object));
                self.listed.entry(kind.name).or_default().remove(&key);
                self.edited.insert(key.0);
            }
        }
    }

    pub(super) fn put(&mut self, kind: Kind, object: Value) {
        let (all, key) = (self.listed.entry(kind.name).or_default(), key(&object));
        let is_same = |old: &Value| {
            old["spec"] == object["spec"] && old["metadata"]["uid"] == object["metadata"]["uid"]
        };
        let resource = match all.get(&key).filter(|old| is_same(&old.object)) {
            Some(old) => Arc::new(Resource { object, mistakes: old.mistakes.clone() }),
            None => {
                self.edited.insert(key.0.clone());
                checked(object)
            }
        };
        all.insert(key, resource);
    }
}

fn checked(object: Value) -> Arc<Resource> {
    Arc::new(Resource { mistakes: form::check(&object).err().map(|e| e.message().to_owned()), object })
}

/// Leaves out the metadata that is as large as the spec.
fn reduced(kind: Kind, mut object: DynamicObject) -> Value {
    (object.metadata.managed_fields, object.metadata.annotations) = (None, None);
    kind.typed(json!(object))
}
