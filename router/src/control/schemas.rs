//! Named schemas, as stored objects whose versions are all kept.

use conveyor_model::stored::{ObjectKey, ObjectVersion, ObjectWrite, StoredObjects};
use conveyor_model::{Error, Result};
use conveyor_planner::Objects;
use conveyor_planner::schemas::{Draft, Version};

use super::Control;
use crate::codes;
use crate::manifests::NAMESPACE;

/// The kind of the stored objects. Their text is a [`Version`] as JSON.
const KIND: &str = "Schema";

pub(super) fn key(name: &str) -> ObjectKey {
    ObjectKey::new(KIND, NAMESPACE, name)
}

fn read(stored: &ObjectVersion) -> Result<Version> {
    serde_json::from_str(&stored.text).map_err(|e| {
        Error::corrupt(codes::SCHEMA_UNREADABLE, "a stored version of a schema cannot be read")
            .because(e)
            .help("if a newer release registered it, upgrade this router")
    })
}

/// The versions of a schema, oldest first; none if it does not exist.
pub(crate) fn versions(stored: &StoredObjects, name: &str) -> Result<Vec<Version>> {
    stored.versions(&key(name)).iter().map(read).collect()
}

/// The active version of each schema, by name.
pub(crate) fn active(stored: &StoredObjects) -> Result<Vec<Version>> {
    stored.of_kind(KIND).map(|(_, newest)| read(newest)).collect()
}

/// Whether a version that [`Draft::among`] has returned is not registered yet.
pub(super) fn is_new(stored: &StoredObjects, found: &Version) -> bool {
    stored.newest(&key(&found.name)).is_none_or(|newest| newest.version < found.version)
}

/// The write that registers a version, if it [is new](is_new).
pub(super) fn write(stored: &StoredObjects, found: &Version, at_us: i64) -> Option<ObjectWrite> {
    let text = || serde_json::to_string(found).expect("a version is JSON with text keys");
    is_new(stored, found).then(|| stored.next(key(&found.name), text(), 0, at_us))
}

/// The schemas that manifests are planned with in a cluster.
#[derive(Clone, Copy)]
pub(crate) struct Known<'a> {
    pub(crate) stored: &'a StoredObjects,
    /// The versions that the same change brings, which may be new.
    pub(crate) applied: &'a [Version],
}

impl Known<'_> {
    /// Resolves the references of manifests.
    pub(crate) fn resolve(self, objects: &mut Objects) -> Result<()> {
        let mut all = Vec::new();
        for name in objects.schema_names() {
            all.extend(versions(self.stored, &name)?);
        }
        all.extend(self.applied.iter().filter(|found| is_new(self.stored, found)).cloned());
        objects.use_registered(&all);
        Ok(())
    }
}

impl Control {
    /// Registers a schema unless it is an existing version. Returns its version, and the number of the one that was active before
    /// (0 for none), which must be `expect` if that is given.
    ///
    /// # Errors
    /// Those of [`Draft::among`] and of the log; `stale-schema`.
    pub(crate) async fn register_schema(
        &self,
        draft: &Draft,
        expect: Option<u64>,
        validate_only: bool,
    ) -> Result<(Version, u64)> {
        let at_us = self.0.clock.wall_us();
        self.change_stored(|stored| {
            let known = versions(stored, &draft.name)?;
            let before = known.last().map_or(0, |active| active.version);
            if let Some(expect) = expect.filter(|expect| *expect != before) {
                let why =
                    format!("version {expect} of the schema was expected to be active, and it is {before}");
                return Err(Error::fenced(codes::STALE_SCHEMA, why)
                    .help("list its versions to see what has changed, and try again"));
            }
            let found = draft.among(&known)?;
            let write = write(stored, &found, at_us).filter(|_| !validate_only);
            Ok((write.into_iter().collect(), (found, before)))
        })
        .await
    }
}
