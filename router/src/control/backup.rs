//! Backups of the control state; see [`restore`](super::restore) for restoring them.
//!
//! A backup holds what the log holds: references and hashes of plans and manifests, never rows. The
//! referenced objects stay in the cluster's store and are verified before anything is restored.

use std::collections::BTreeSet;

use conveyor_model::log::PipelineState;
use conveyor_model::stored::{ObjectKey, ObjectVersion, StoredObjects};
use conveyor_model::text::hex;
use conveyor_model::{Error, PipelineId, Result};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};
use utoipa::ToSchema;

use super::Control;
use super::objects::record;
use crate::codes;

pub use conveyor_api::status::Restored;

/// The format that is written. Format 2 lacks stored objects, and format 1 also some fields of a pipeline's state.
pub(crate) const NEWEST: u64 = 3;

/// The control state of a cluster at one moment.
#[derive(Debug, Clone, PartialEq, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Backup {
    /// The format version: 1, 2 or 3.
    pub format: u64,
    /// Name of the cluster.
    pub cluster: String,
    /// When it was taken, microseconds since 1970.
    pub taken_at_us: i64,
    /// All pipelines that ever existed, in order. Deleted ones keep their counters.
    pub pipelines: Vec<SavedPipeline>,
    /// The stored objects, in order. From format 3 on.
    #[serde(default)]
    #[schema(value_type = Vec<Object>)]
    pub objects: Vec<SavedObject>,
    /// SHA-256 in hex of all of the above as JSON.
    pub sha256: String,
    /// The document as written, which the checksum covers.
    #[serde(skip)]
    #[schema(ignore)]
    document: Value,
}

impl Serialize for Backup {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.document.serialize(serializer)
    }
}

/// A pipeline of a backup.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SavedPipeline {
    /// Namespace.
    pub namespace: String,
    /// Name.
    pub name: String,
    /// Its state in the log.
    #[schema(value_type = Object)]
    pub state: PipelineState,
}

/// A stored object of a backup.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SavedObject {
    /// Its kind, namespace and name.
    #[schema(value_type = Object)]
    pub key: ObjectKey,
    /// Its retained versions, oldest first.
    #[schema(value_type = Vec<Object>)]
    pub versions: Vec<ObjectVersion>,
}

impl SavedPipeline {
    pub(super) fn id(&self) -> PipelineId {
        PipelineId::new(&self.namespace, &self.name)
    }
}

impl Backup {
    /// Reads a backup and checks that it is whole.
    ///
    /// # Errors
    /// `backup-format` if a later version wrote it, `backup-damaged` if it is not what was written.
    pub fn parse(bytes: &[u8]) -> Result<Self> {
        let value = serde_json::from_slice(bytes).map_err(|e| damaged("it is not JSON").because(e))?;
        Self::read(value)
    }

    /// As [`Backup::parse`].
    pub fn read(document: Value) -> Result<Self> {
        match document["format"].as_u64() {
            Some(1..=NEWEST) => {}
            Some(other) => {
                let why = format!(
                    "the backup's format is {other}, but the newest that this version supports is {NEWEST}"
                );
                return Err(later(why));
            }
            None => return Err(damaged("it names no format")),
        }
        let whole = document["sha256"] == checksum(&document)?;
        // The checksum holds, so anything unparsable was written by another version.
        let read = Self::deserialize(&document).map_err(|e| match whole {
            true => later("the backup has content that this version does not support".to_owned()).because(e),
            false => damaged("its checksum does not match").because(e),
        })?;
        // Tools may have sorted its fields.
        if !whole && read.sha256 != checksum(&read.sorted(&document)?)? {
            return Err(damaged("its checksum does not match"));
        }
        Ok(Self { document, ..read })
    }

    /// Creates a backup of these pipelines and stored objects.
    pub(super) fn write(
        cluster: &str,
        taken_at_us: i64,
        pipelines: Vec<(PipelineId, PipelineState)>,
        stored: &StoredObjects,
    ) -> Result<Self> {
        let pipelines = pipelines.into_iter().map(|(PipelineId { namespace, name }, state)| SavedPipeline {
            namespace,
            name,
            state,
        });
        let objects = stored.all.clone().into_iter().map(|(key, versions)| SavedObject { key, versions });
        let mut document = json!({
            "format": NEWEST,
            "cluster": cluster,
            "takenAtUs": taken_at_us,
            "pipelines": json(&Vec::from_iter(pipelines))?,
            "sha256": "",
            "objects": json(&Vec::from_iter(objects))?,
        });
        document["sha256"] = checksum(&document)?.into();
        Self::read(document)
    }

    /// The document with its fields in the order in which they are written.
    fn sorted(&self, document: &Value) -> Result<Value> {
        let pipelines = like(json(&self.pipelines)?, &document["pipelines"]);
        let Self { format, cluster, taken_at_us, .. } = self;
        let mut sorted =
            json!({ "format": format, "cluster": cluster, "takenAtUs": taken_at_us, "pipelines": pipelines });
        if document.get("objects").is_some() {
            sorted["objects"] = json(&self.objects)?;
        }
        Ok(sorted)
    }

    /// The number of pipelines that a restore brings back, including those that wait for their first plan.
    pub fn pipeline_count(&self) -> usize {
        let planned = self.pipelines.iter().filter(|saved| saved.state.plan.is_some()).map(SavedPipeline::id);
        let records = self.objects.iter().filter(|saved| saved.key.kind == record::KIND);
        let recorded = records.map(|saved| PipelineId::new(&saved.key.namespace, &saved.key.name));
        planned.chain(recorded).collect::<BTreeSet<_>>().len()
    }

    /// Its name in pipeline histories.
    pub(super) fn name(&self) -> String {
        format!("backup {}", self.sha256.get(..16).unwrap_or(&self.sha256))
    }
}

/// The hex SHA-256 of a document's contents, serialized as a list without spaces.
fn checksum(document: &Value) -> Result<String> {
    let mut said = ["format", "cluster", "takenAtUs", "pipelines"].map(|name| &document[name]).to_vec();
    said.extend(document.get("objects"));
    let bytes = serde_json::to_vec(&said).map_err(|e| not_json().because(e))?;
    Ok(hex(&Sha256::digest(&bytes)))
}

fn json(value: &impl Serialize) -> Result<Value> {
    serde_json::to_value(value).map_err(|e| not_json().because(e))
}

fn not_json() -> Error {
    Error::runtime(codes::NOT_JSON, "a backup cannot be written as JSON")
}

/// A value without the fields that its model does not have.
fn like(value: Value, model: &Value) -> Value {
    match (value, model) {
        (Value::Object(fields), Value::Object(model)) => {
            let kept = fields.into_iter().filter_map(|(name, value)| {
                let model = model.get(&name)?;
                Some((name, like(value, model)))
            });
            Value::Object(kept.collect::<Map<_, _>>())
        }
        (Value::Array(items), Value::Array(model)) => {
            items.into_iter().zip(model).map(|(item, model)| like(item, model)).collect()
        }
        (other, _) => other,
    }
}

pub(super) fn damaged(why: &str) -> Error {
    Error::bad_input(codes::BACKUP_DAMAGED, format!("the backup is damaged: {why}"))
        .help("nothing was restored; use another copy or an older backup")
}

fn later(why: String) -> Error {
    Error::bad_input(codes::BACKUP_FORMAT, why)
        .help("restore it with the version of conveyor that made it, or a later one")
}

impl Control {
    /// A backup of the committed control state.
    ///
    /// # Errors
    /// If no leader responds.
    pub async fn backup(&self) -> Result<Backup> {
        let log = self.replicated_log()?;
        let state = log.whole_state().await?;
        let pipelines = state.pipelines().clone().into_iter().collect();
        Backup::write(&log.identity().cluster, self.0.clock.wall_us(), pipelines, state.objects())
    }
}

#[cfg(test)]
#[path = "backup/tests.rs"]
mod tests;
