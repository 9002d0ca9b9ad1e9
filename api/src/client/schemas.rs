//! The routes of named schemas.

use conveyor_model::Result;
use hyper::Method;
use serde_json::json;

use super::routes::escaped;
use super::{ChangeOptions, Client, Typed};
use crate::schemas::{RegisteredSchema, SchemaBody, SchemaVersion};

impl Client {
    /// The active version of each schema, by name.
    pub async fn schemas(&self) -> Result<Vec<Typed<SchemaVersion>>> {
        self.list_of("/v1/schemas").await
    }

    /// All versions of a schema, oldest first.
    pub async fn schema_versions(&self, name: &str) -> Result<Vec<Typed<SchemaVersion>>> {
        self.list_of(&format!("/v1/schemas/{}/versions", escaped(name))).await
    }

    /// Registers a schema, unless it is one of the existing versions.
    pub async fn register_schema(
        &self,
        body: &SchemaBody,
        validate_only: bool,
    ) -> Result<Typed<RegisteredSchema>> {
        let options = ChangeOptions { validate_only, if_version: None };
        Ok(self.change(Method::POST, "/v1/schemas", Some(json!(body)), options).await?)
    }
}
