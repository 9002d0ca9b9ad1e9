//! Conversions of stored objects, and of the command that changes them.

use conveyor_model::log::Command;
use conveyor_model::stored::{ObjectKey, ObjectVersion, ObjectWrite, StoredObjects};
use conveyor_model::{Error, Result};

use crate::v1;
use crate::wire::malformed;

const WHAT: &str = "stored object";

fn key_to_wire(key: &ObjectKey) -> v1::ObjectKey {
    v1::ObjectKey { kind: key.kind.clone(), namespace: key.namespace.clone(), name: key.name.clone() }
}

fn key_from_wire(key: Option<v1::ObjectKey>) -> Result<ObjectKey> {
    let v1::ObjectKey { kind, namespace, name } = key.ok_or_else(|| malformed(WHAT, "has no name"))?;
    Ok(ObjectKey { kind, namespace, name })
}

fn version_to_wire(version: &ObjectVersion) -> v1::ObjectVersion {
    v1::ObjectVersion { version: version.version, text: version.text.clone(), at_us: version.at_us }
}

fn version_from_wire(v1::ObjectVersion { version, text, at_us }: v1::ObjectVersion) -> ObjectVersion {
    ObjectVersion { version, text, at_us }
}

pub(crate) fn change_to_wire(
    expect_revision: u64,
    writes: &[ObjectWrite],
    commands: &[Command],
) -> v1::command::Command {
    let write = |write: &ObjectWrite| match write {
        ObjectWrite::Put { key, version, keep } => v1::ObjectWrite {
            key: Some(key_to_wire(key)),
            version: Some(version_to_wire(version)),
            keep: *keep,
        },
        ObjectWrite::Delete(key) => v1::ObjectWrite { key: Some(key_to_wire(key)), version: None, keep: 0 },
    };
    v1::command::Command::ChangeObjects(v1::ChangeObjects {
        expect_revision,
        writes: writes.iter().map(write).collect(),
        commands: commands.iter().map(v1::Command::from).collect(),
    })
}

pub(crate) fn change_from_wire(change: v1::ChangeObjects) -> Result<Command> {
    let write = |write: v1::ObjectWrite| -> Result<ObjectWrite> {
        let key = key_from_wire(write.key)?;
        Ok(match write.version {
            Some(version) => ObjectWrite::Put { key, version: version_from_wire(version), keep: write.keep },
            None => ObjectWrite::Delete(key),
        })
    };
    Ok(Command::ChangeObjects {
        expect_revision: change.expect_revision,
        writes: change.writes.into_iter().map(write).collect::<Result<_>>()?,
        commands: change.commands.into_iter().map(Command::try_from).collect::<Result<_>>()?,
    })
}

impl From<&StoredObjects> for v1::StoredObjects {
    fn from(stored: &StoredObjects) -> Self {
        let objects = stored.all.iter().map(|(key, versions)| v1::StoredObject {
            key: Some(key_to_wire(key)),
            versions: versions.iter().map(version_to_wire).collect(),
        });
        Self { revision: stored.revision, objects: objects.collect() }
    }
}

impl TryFrom<v1::StoredObjects> for StoredObjects {
    type Error = Error;

    fn try_from(message: v1::StoredObjects) -> Result<Self> {
        let mut stored = Self { revision: message.revision, ..Self::default() };
        for object in message.objects {
            let versions = object.versions.into_iter().map(version_from_wire).collect();
            stored.all.insert(key_from_wire(object.key)?, versions);
        }
        Ok(stored)
    }
}
