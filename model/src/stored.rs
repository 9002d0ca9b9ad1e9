//! Named, versioned texts in a cluster's log: Sources, Transforms, Lookups, Sinks, and whatever else routers keep by name.
//!
//! The log does not interpret them. All changes are guarded by one revision, so a writer may rely on everything that it has read,
//! including the absence of an object.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// Identifies a stored object. Displays as `Source/default/users`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ObjectKey {
    /// The kind, as in manifests: `Source`.
    pub kind: String,
    /// Namespace.
    pub namespace: String,
    /// Name.
    pub name: String,
}

impl ObjectKey {
    /// A key from its parts.
    pub fn new(kind: impl Into<String>, namespace: impl Into<String>, name: impl Into<String>) -> Self {
        Self { kind: kind.into(), namespace: namespace.into(), name: name.into() }
    }
}

impl fmt::Display for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.kind, self.namespace, self.name)
    }
}

/// One version of a stored object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ObjectVersion {
    /// The version, from 1.
    pub version: u64,
    /// The content. Its form depends on the kind.
    pub text: String,
    /// When it was proposed, microseconds since 1970.
    pub at_us: i64,
}

/// A change of one stored object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ObjectWrite {
    /// Appends a version, creating the object if needed.
    Put {
        /// The object.
        key: ObjectKey,
        /// Its new version.
        version: ObjectVersion,
        /// How many of the newest versions remain; 0 for all.
        keep: u32,
    },
    /// Removes an object with all its versions.
    Delete(ObjectKey),
}

/// All stored objects of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoredObjects {
    /// The number of log commands that have written objects.
    pub revision: u64,
    /// The retained versions of each object, oldest first; never none.
    pub all: BTreeMap<ObjectKey, Vec<ObjectVersion>>,
}

impl StoredObjects {
    /// The retained versions of an object, oldest first; none if it does not exist.
    pub fn versions(&self, key: &ObjectKey) -> &[ObjectVersion] {
        self.all.get(key).map_or(&[], Vec::as_slice)
    }

    /// The newest version of an object.
    pub fn newest(&self, key: &ObjectKey) -> Option<&ObjectVersion> {
        self.versions(key).last()
    }

    /// The objects of a kind, each with its newest version, by namespace and name.
    pub fn of_kind<'a>(&'a self, kind: &'a str) -> impl Iterator<Item = (&'a ObjectKey, &'a ObjectVersion)> {
        let all = self.all.range(ObjectKey::new(kind, "", "")..).take_while(move |(key, _)| key.kind == kind);
        all.filter_map(|(key, versions)| Some((key, versions.last()?)))
    }

    /// The write that gives an object its next version. `keep` is as in [`ObjectWrite::Put`].
    pub fn next(&self, key: ObjectKey, text: String, keep: u32, at_us: i64) -> ObjectWrite {
        let version = self.newest(&key).map_or(0, |newest| newest.version) + 1;
        ObjectWrite::Put { key, version: ObjectVersion { version, text, at_us }, keep }
    }

    /// Applies the writes of one log command.
    pub fn write(&mut self, writes: &[ObjectWrite]) {
        self.revision += u64::from(!writes.is_empty());
        for write in writes {
            match write {
                ObjectWrite::Put { key, version, keep } => {
                    let versions = self.all.entry(key.clone()).or_default();
                    versions.push(version.clone());
                    if *keep > 0 {
                        versions.drain(..versions.len().saturating_sub(*keep as usize));
                    }
                }
                ObjectWrite::Delete(key) => drop(self.all.remove(key)),
            }
        }
    }
}
