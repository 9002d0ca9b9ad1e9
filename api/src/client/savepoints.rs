//! Requests about savepoints and stored state.

use conveyor_model::{PipelineId, Result};
use hyper::Method;
use serde_json::json;

use super::routes::{escaped, path};
use super::{ChangeOptions, Client, Rejection, Typed};
use crate::savepoints::{RewindBody, Rewound, SavepointInfo};

impl Client {
    /// The savepoints of a pipeline, oldest first.
    pub async fn savepoints(&self, id: &PipelineId) -> Result<Vec<Typed<SavepointInfo>>> {
        self.list_of(&path(id, "/savepoints")).await
    }

    /// Retains the newest checkpoint of a pipeline.
    pub async fn create_savepoint(
        &self,
        id: &PipelineId,
        name: Option<&str>,
    ) -> Result<Typed<SavepointInfo>> {
        Ok(self
            .change(
                Method::POST,
                &path(id, "/savepoints"),
                Some(json!({ "name": name })),
                ChangeOptions::default(),
            )
            .await?)
    }

    /// Deletes a savepoint.
    pub async fn delete_savepoint(&self, id: &PipelineId, name: &str) -> Result<()> {
        self.send(Method::DELETE, &path(id, &format!("/savepoints/{}", escaped(name))), None, None)
            .await
            .map(drop)
    }

    /// Lets a pipeline continue from a savepoint, or creates it from one.
    pub async fn rewind(
        &self,
        id: &PipelineId,
        body: &RewindBody,
        options: ChangeOptions,
    ) -> Result<Typed<Rewound>, Rejection> {
        self.change(Method::POST, &path(id, "/rewind"), Some(json!(body)), options).await
    }

    /// Removes the state of a deleted pipeline from the store.
    pub async fn purge_state(&self, id: &PipelineId) -> Result<()> {
        self.send(Method::DELETE, &path(id, "/state"), None, None).await.map(drop)
    }
}
