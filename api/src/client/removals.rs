//! Requests about removals and the trash.

use conveyor_model::{PipelineId, Result};
use hyper::Method;
use serde_json::json;

use super::routes::path;
use super::{ChangeOptions, Client, Typed};
use crate::removals::{PipelineRemovals, TrashEntry, TrashSize};

impl Client {
    /// What the next start of a pipeline may remove, and the size of its trash.
    pub async fn removals(&self, id: &PipelineId) -> Result<Typed<PipelineRemovals>> {
        Typed::parse(self.get(&path(id, "/removals")).await?)
    }

    /// The entries that a pipeline has moved to the trash of its targets, oldest first.
    pub async fn trash(&self, id: &PipelineId) -> Result<Vec<Typed<TrashEntry>>> {
        self.list_of(&path(id, "/trash")).await
    }

    /// Deletes such entries permanently.
    pub async fn purge_trash(&self, id: &PipelineId, ids: &[&str]) -> Result<Typed<TrashSize>> {
        let body = json!({ "ids": ids });
        Ok(self.change(Method::POST, &path(id, "/trash/purge"), Some(body), ChangeOptions::default()).await?)
    }
}
