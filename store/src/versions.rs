//! The manifest text and the author of each plan version. They are for people: nothing that runs depends on them.

use bytes::Bytes;
use conveyor_model::log::PlanVersion;
use conveyor_model::{PipelineId, Result};
use serde::{Deserialize, Serialize};

use crate::{Store, paths};

const FORMAT: u32 = 1;

/// Where a plan version came from, as far as that is known.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Provenance {
    /// Who applied it.
    pub applied_by: Option<String>,
    /// The YAML that it was compiled from.
    pub manifest: Option<String>,
}

#[derive(Serialize)]
struct Stored<'a> {
    format: u32,
    #[serde(flatten)]
    provenance: &'a Provenance,
}

impl Store {
    /// The provenance of a version; empty if none was recorded.
    ///
    /// # Errors
    /// If the store is unavailable, or the object is damaged.
    pub async fn provenance(&self, id: &PipelineId, version: &PlanVersion) -> Result<Provenance> {
        let key = paths::provenance(id, version.version, version.at_us);
        match self.objects.get(&key).await? {
            Some(bytes) => self.parse("version record", &key, &bytes, FORMAT),
            None => Ok(Provenance::default()),
        }
    }

    /// Records the provenance of a version, replacing an earlier record.
    pub async fn put_provenance(
        &self,
        id: &PipelineId,
        version: &PlanVersion,
        provenance: &Provenance,
    ) -> Result<()> {
        let key = paths::provenance(id, version.version, version.at_us);
        let bytes = serde_json::to_vec(&Stored { format: FORMAT, provenance }).expect("it consists of text");
        self.objects.delete(&key).await?;
        self.objects.create(&key, Bytes::from(bytes)).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use conveyor_model::manifest::ManifestRef;

    use super::*;

    #[tokio::test]
    async fn the_stored_form_is_fixed_and_belongs_to_one_version() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::open(folder.path().to_str().unwrap()).unwrap();
        let id = PipelineId::new("n", "p");
        let plan = ManifestRef { key: String::new(), sha256: String::new() };
        let version = PlanVersion { version: 2, plan, at_us: 7 };
        let provenance = Provenance { applied_by: Some("ada".into()), manifest: Some("a: 1\n".into()) };
        store.put_provenance(&id, &version, &Provenance::default()).await.unwrap();
        store.put_provenance(&id, &version, &provenance).await.unwrap();
        let file = folder.path().join("pipelines/n/p/versions/00000000000000000002-7.json");
        assert_eq!(
            std::fs::read_to_string(file).unwrap(),
            r#"{"format":1,"appliedBy":"ada","manifest":"a: 1\n"}"#
        );
        assert_eq!(store.provenance(&id, &version).await.unwrap(), provenance);
        let of_another_log = PlanVersion { at_us: 8, ..version };
        assert_eq!(store.provenance(&id, &of_another_log).await.unwrap(), Provenance::default());
    }
}
