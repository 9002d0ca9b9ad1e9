//! One typed method for each route.

use std::ops::Deref;

use conveyor_model::stored::ObjectKey;
use conveyor_model::{Error, PipelineId, Result};
use hyper::Method;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{Client, Rejection};
use crate::apply::ApplyAllBody;
use crate::codes;
use crate::objects::{ObjectsBody, StoredObject};
use crate::open::{AppliedObjects, AppliedPipeline, History, Overview, PipelineStatus, PipelineSummary};
use crate::rows::Rows;
use crate::status::{ClusterStatus, LineFilter, LogLine, Restored, SidecarStatus};
use crate::versions::VersionDiff;
use crate::views::{ApplyBody, ObjectKind, PlanBody, PlanDocument, PlanObject, RollbackBody, RouterBody};

/// A response. Dereferences to its typed value.
#[derive(Debug, Clone, PartialEq)]
pub struct Typed<T> {
    /// The fields that this version knows.
    pub value: T,
    /// The document exactly as the router sent it.
    pub json: Value,
}

impl<T> Deref for Typed<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T: DeserializeOwned> Typed<T> {
    /// Parses a document. Fails with `answer-malformed` if it is not a `T`.
    pub fn parse(json: Value) -> Result<Self> {
        let value = T::deserialize(&json).map_err(|e| {
            Error::runtime(codes::ANSWER_MALFORMED, "a router's answer cannot be read").because(e)
        })?;
        Ok(Self { value, json })
    }

    /// Parses each item of the list `key` of a document.
    fn parse_items(mut json: Value, key: &str) -> Result<Vec<Self>> {
        let items = Typed::<Vec<Value>>::parse(json.get_mut(key).map(Value::take).unwrap_or_default())?;
        items.value.into_iter().map(Self::parse).collect()
    }
}

/// Conditions of a request that changes a pipeline.
#[derive(Debug, Clone, Copy, Default)]
pub struct ChangeOptions {
    /// Checks everything and changes nothing.
    pub validate_only: bool,
    /// Fails with `stale-plan` unless the plan has this version; 0 means that the pipeline must not exist.
    pub if_version: Option<u64>,
}

/// A change of a pipeline's phase.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Commits what was read, then stops.
    Pause,
    /// Runs again.
    Resume,
    /// Pauses for a while, as before an upgrade.
    Drain,
}

impl Action {
    /// Its name in the route.
    pub fn name(self) -> &'static str {
        match self {
            Self::Pause => "pause",
            Self::Resume => "resume",
            Self::Drain => "drain",
        }
    }
}

/// All of these fail as [`Client::send`] does, or with `answer-malformed`. Lists are read to their last page.
impl Client {
    /// All pipelines, by namespace and name.
    pub async fn pipelines(&self) -> Result<Vec<Typed<PipelineSummary>>> {
        self.list_of("/v1/pipelines").await
    }

    /// All pipelines with their rates, backlog and waits.
    pub async fn overview(&self) -> Result<Typed<Overview>> {
        Typed::parse(self.get("/v1/overview").await?)
    }

    /// One pipeline.
    pub async fn pipeline(&self, id: &PipelineId) -> Result<Typed<PipelineSummary>> {
        Typed::parse(self.get(&path(id, "")).await?)
    }

    /// The tasks, counters and epochs of a pipeline.
    pub async fn status(&self, id: &PipelineId) -> Result<Typed<PipelineStatus>> {
        Typed::parse(self.get(&path(id, "/status")).await?)
    }

    /// The current plan of a pipeline, and where its objects are stored.
    pub async fn plan(&self, id: &PipelineId) -> Result<Typed<PlanDocument>> {
        Typed::parse(self.get(&path(id, "/plan")).await?)
    }

    /// The changes and plan versions of a pipeline.
    pub async fn history(&self, id: &PipelineId) -> Result<Typed<History>> {
        Typed::parse(self.get(&path(id, "/history")).await?)
    }

    /// What applying the manifests would do to each of their pipelines.
    pub async fn dry_run(&self, body: &PlanBody) -> Result<Vec<Typed<AppliedPipeline>>, Rejection> {
        let reply = self.try_all(Method::POST, "/v1/plan", Some(&json!(body)), None).await?;
        Ok(Typed::parse_items(reply.body, "pipelines")?)
    }

    /// Creates or changes a pipeline.
    pub async fn apply(
        &self,
        id: &PipelineId,
        body: &ApplyBody,
        options: ChangeOptions,
    ) -> Result<Typed<AppliedPipeline>, Rejection> {
        self.change(Method::PUT, &path(id, ""), Some(json!(body)), options).await
    }

    /// Creates or changes all pipelines of a manifest, or none.
    pub async fn apply_all(
        &self,
        body: &ApplyAllBody,
        validate_only: bool,
    ) -> Result<Typed<AppliedObjects>, Rejection> {
        let options = ChangeOptions { validate_only, if_version: None };
        self.change(Method::POST, "/v1/apply", Some(json!(body)), options).await
    }

    /// How two versions of a pipeline differ.
    pub async fn diff(&self, id: &PipelineId, from: u64, to: u64) -> Result<Typed<VersionDiff>> {
        Typed::parse(self.get(&path(id, &format!("/diff?from={from}&to={to}"))).await?)
    }

    /// Pauses, resumes or drains a pipeline, and returns it as it is afterwards.
    pub async fn act(
        &self,
        id: &PipelineId,
        action: Action,
        options: ChangeOptions,
    ) -> Result<Typed<PipelineSummary>> {
        Ok(self.change(Method::POST, &path(id, &format!("/{}", action.name())), None, options).await?)
    }

    /// Drains a pipeline and closes its open windows, even if it is paused.
    pub async fn drain_final(
        &self,
        id: &PipelineId,
        options: ChangeOptions,
    ) -> Result<Typed<PipelineSummary>> {
        let route = format!("/drain?final=true&validate_only={}", options.validate_only);
        Typed::parse(self.send(Method::POST, &path(id, &route), None, options.if_version).await?.body)
    }

    /// Makes an older plan the newest one.
    pub async fn rollback(
        &self,
        id: &PipelineId,
        body: &RollbackBody,
        options: ChangeOptions,
    ) -> Result<Typed<PipelineSummary>> {
        Ok(self.change(Method::POST, &path(id, "/rollback"), Some(json!(body)), options).await?)
    }

    /// Drains and deletes a pipeline. With `force`, open windows and unpublished rows are lost.
    pub async fn delete(&self, id: &PipelineId, force: bool, options: ChangeOptions) -> Result<()> {
        let query = format!("?validate_only={}&force={force}", options.validate_only);
        self.send(Method::DELETE, &path(id, &query), None, options.if_version).await.map(drop)
    }

    /// The sources, steps, lookups or sinks of all pipelines.
    pub async fn objects(&self, kind: ObjectKind) -> Result<Vec<Typed<PlanObject>>> {
        let path = match kind {
            ObjectKind::Source => "/v1/sources",
            ObjectKind::Step => "/v1/transforms",
            ObjectKind::Lookup => "/v1/lookups",
            ObjectKind::Sink => "/v1/sinks",
        };
        self.list_of(path).await
    }

    /// The Sources, Transforms, Lookups and Sinks that the cluster stores.
    pub async fn stored_objects(&self) -> Result<Vec<Typed<StoredObject>>> {
        self.list_of("/v1/objects").await
    }

    /// A stored object with its versions.
    pub async fn stored_object(&self, key: &ObjectKey) -> Result<Typed<StoredObject>> {
        Typed::parse(self.get(&object_path(key)).await?)
    }

    /// Stores objects, and plans the pipelines that use them.
    pub async fn apply_objects(
        &self,
        body: &ObjectsBody,
        options: ChangeOptions,
    ) -> Result<Typed<AppliedObjects>, Rejection> {
        self.change(Method::POST, "/v1/objects", Some(json!(body)), options).await
    }

    /// Deletes a stored object that no pipeline uses.
    pub async fn delete_object(&self, key: &ObjectKey, options: ChangeOptions) -> Result<()> {
        let path = format!("{}?validate_only={}", object_path(key), options.validate_only);
        self.send(Method::DELETE, &path, None, options.if_version).await.map(drop)
    }

    /// All sidecars.
    pub async fn sidecars(&self) -> Result<Vec<Typed<SidecarStatus>>> {
        self.list_of("/v1/sidecars").await
    }

    /// The services that sidecars report.
    pub async fn services(&self) -> Result<Vec<Typed<crate::status::ServiceInstance>>> {
        self.list_of("/v1/services").await
    }

    /// Up to `limit` rows that pass a link in the next two seconds and meet an SQL condition.
    pub async fn tap(
        &self,
        id: &PipelineId,
        link: &str,
        condition: Option<&str>,
        limit: usize,
    ) -> Result<Typed<Rows>> {
        let query = format!("/tap?link={}&limit={limit}{}", escaped(link), parameter("where", condition));
        Typed::parse(self.get(&path(id, &query)).await?)
    }

    /// The routers and their leader.
    pub async fn cluster(&self) -> Result<Typed<ClusterStatus>> {
        Typed::parse(self.get("/v1/cluster").await?)
    }

    /// Adds a router, and returns the cluster as it is afterwards.
    pub async fn add_router(&self, body: &RouterBody, validate_only: bool) -> Result<Typed<ClusterStatus>> {
        let options = ChangeOptions { validate_only, if_version: None };
        Ok(self.change(Method::POST, "/v1/cluster/routers", Some(json!(body)), options).await?)
    }

    /// Removes a router, and returns the cluster as it is afterwards.
    pub async fn remove_router(&self, id: u64, validate_only: bool) -> Result<Typed<ClusterStatus>> {
        let options = ChangeOptions { validate_only, if_version: None };
        Ok(self.change(Method::DELETE, &format!("/v1/cluster/routers/{id}"), None, options).await?)
    }

    /// Recent log lines, oldest first.
    pub async fn logs(&self, filter: &LineFilter) -> Result<Vec<Typed<LogLine>>> {
        let LineFilter { pipeline, step, process, after_us, limit } = filter;
        let after_us = &after_us.map(|us| us.to_string());
        let given = [("pipeline", pipeline), ("step", step), ("process", process), ("after_us", after_us)];
        let query: String = given.iter().map(|(name, value)| parameter(name, value.as_deref())).collect();
        Typed::parse_items(self.get(&format!("/v1/logs?limit={limit}{query}")).await?, "items")
    }

    /// A backup of the complete control state. It is opaque: a checksum covers the document.
    pub async fn backup(&self) -> Result<Value> {
        // Routers of the previous release default to an incomplete format.
        self.get("/v1/cluster/backup?format=3").await
    }

    /// Restores a backup, or `only` some of its pipelines, or all `except` some. After `restore-goes-on`, call it again to keep waiting.
    pub async fn restore(
        &self,
        backup: &Value,
        only: &[PipelineId],
        except: &[PipelineId],
        validate_only: bool,
    ) -> Result<Typed<Restored>> {
        let mut path = format!("/v1/cluster/restore?validate_only={validate_only}");
        for (name, ids) in [("except", except), ("only", only)] {
            let list = ids.iter().map(ToString::to_string).reduce(|a, b| format!("{a},{b}"));
            path.push_str(&parameter(name, list.as_deref()));
        }
        Typed::parse(self.send(Method::POST, &path, Some(backup), None).await?.body)
    }

    pub(super) async fn list_of<T: DeserializeOwned>(&self, path: &str) -> Result<Vec<Typed<T>>> {
        self.list(path).await?.into_iter().map(Typed::parse).collect()
    }

    pub(super) async fn change<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
        options: ChangeOptions,
    ) -> Result<Typed<T>, Rejection> {
        let query = if options.validate_only { "?validate_only=true" } else { "" };
        let reply =
            self.try_all(method, &format!("{path}{query}"), body.as_ref(), options.if_version).await?;
        Ok(Typed::parse(reply.body)?)
    }
}

pub(super) fn path(id: &PipelineId, suffix: &str) -> String {
    format!("/v1/pipelines/{}/{}{suffix}", escaped(&id.namespace), escaped(&id.name))
}

fn object_path(key: &ObjectKey) -> String {
    format!("/v1/objects/{}/{}/{}", escaped(&key.kind), escaped(&key.namespace), escaped(&key.name))
}

/// `&name=value`, or nothing without a value.
fn parameter(name: &str, value: Option<&str>) -> String {
    value.map_or(String::new(), |value| format!("&{name}={}", escaped(value)))
}

pub(super) fn escaped(text: &str) -> PercentEncode<'_> {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
    utf8_percent_encode(text, RESERVED)
}
