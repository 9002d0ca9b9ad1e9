//! Calls to the REST routes in this process, with the credentials of a gRPC request.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, IF_MATCH, IF_NONE_MATCH};
use axum::http::{HeaderMap, Method, Request};

use conveyor_model::text::truncated;
use conveyor_proto::api::{ListRequest, WatchRequest};
use futures::{Stream, stream};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tonic::{Code, Status};
use tower::ServiceExt as _;

use crate::rest::problem::Problem;

/// How often a watch looks for changes. Each look checks the token again.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// Clients limit the size of the metadata that carries an error.
const MESSAGE_CHARS: usize = 1500;

pub(super) struct Caller {
    rest: Router,
    headers: HeaderMap,
}

impl Caller {
    pub(super) fn of<T>(rest: &Router, request: tonic::Request<T>) -> (Self, T) {
        let (metadata, _, message) = request.into_parts();
        let all = metadata.into_headers();
        let passed =
            all.iter().filter(|(name, _)| *name == AUTHORIZATION || name.as_str().starts_with("conveyor-"));
        let headers = passed.map(|(name, value)| (name.clone(), value.clone())).collect();
        (Self { rest: rest.clone(), headers }, message)
    }

    pub(super) async fn send(
        &self,
        method: Method,
        uri: &str,
        version: Option<u64>,
        body: Option<Value>,
    ) -> Result<Value, Status> {
        match to_bytes(self.open(method, uri, version, body).await?, usize::MAX).await.map_err(internal)? {
            bytes if bytes.is_empty() => Ok(json!({})),
            bytes => conveyor_model::nested::from_json(&bytes).map_err(internal),
        }
    }

    /// The body of a successful response.
    pub(super) async fn open(
        &self,
        method: Method,
        uri: &str,
        version: Option<u64>,
        body: Option<Value>,
    ) -> Result<Body, Status> {
        let request = Request::builder().method(method).uri(uri).header(CONTENT_TYPE, "application/json");
        let request = match version {
            Some(0) => request.header(IF_NONE_MATCH, "*"),
            Some(version) => request.header(IF_MATCH, format!("\"{version}\"")),
            None => request,
        };
        let body = body.map_or_else(Body::empty, |body| body.to_string().into());
        let mut request = request.body(body).map_err(|error| Status::invalid_argument(error.to_string()))?;
        request.headers_mut().extend(self.headers.clone());
        let Ok(response) = self.rest.clone().oneshot(request).await;
        if response.status().is_success() {
            return Ok(response.into_body());
        }
        let problem = to_bytes(response.into_body(), usize::MAX).await.map_err(internal)?;
        Err(status(&serde_json::from_slice(&problem).map_err(internal)?))
    }

    pub(super) async fn page(&self, path: &str, page: &ListRequest) -> Result<Value, Status> {
        let size = (page.page_size > 0).then(|| format!("page_size={}", page.page_size));
        let token =
            (!page.page_token.is_empty()).then(|| format!("page_token={}", encoded(&page.page_token)));
        let uri = format!("{path}?{}", Vec::from_iter(size.into_iter().chain(token)).join("&"));
        self.send(Method::GET, &uri, None, None).await
    }

    async fn all<T: DeserializeOwned>(
        &self,
        path: &str,
        only: &WatchRequest,
    ) -> Result<BTreeMap<String, T>, Status> {
        let (mut all, mut next) = (BTreeMap::new(), ListRequest::default());
        loop {
            let page = self.page(path, &next).await?;
            for item in page["items"].as_array().into_iter().flatten() {
                let matches = |field: &str, wanted: &str| wanted.is_empty() || item[field] == wanted;
                if matches("namespace", &only.namespace) && matches("name", &only.name) {
                    all.insert(
                        json!([item["kind"], item["namespace"], item["name"]]).to_string(),
                        message(item.clone())?,
                    );
                }
            }
            let Some(token) = page["nextPageToken"].as_str() else { return Ok(all) };
            token.clone_into(&mut next.page_token);
        }
    }

    /// A list only leaves out a namespace that the token lacks, but the route of any pipeline in it is refused.
    async fn check_namespace(&self, namespace: &str) -> Result<(), Status> {
        if namespace.is_empty() {
            return Ok(());
        }
        let answer =
            self.open(Method::GET, &format!("/v1/pipelines/{}/any", encoded(namespace)), None, None).await;
        answer.err().filter(|refusal| refusal.code() == Code::PermissionDenied).map_or(Ok(()), Err)
    }

    /// The items of a list, and then those that have changed and those that are gone.
    pub(super) fn watch<T>(
        self,
        path: &'static str,
        only: WatchRequest,
    ) -> impl Stream<Item = Result<(Vec<T>, Vec<T>), Status>>
    where
        T: DeserializeOwned + Clone + PartialEq,
    {
        stream::try_unfold((self, only, None), move |(caller, only, sent)| async move {
            if sent.is_none() {
                caller.check_namespace(&only.namespace).await?;
            }
            let now = loop {
                if sent.is_some() {
                    tokio::time::sleep(WATCH_INTERVAL).await;
                }
                let now = caller.all::<T>(path, &only).await?;
                if sent.as_ref() != Some(&now) {
                    break now;
                }
            };
            let mut gone = sent.unwrap_or_default();
            let changed = now.iter().filter(|(key, item)| gone.remove(*key).as_ref() != Some(item));
            let changed = changed.map(|(_, item)| item.clone()).collect();
            Ok(Some(((changed, gone.into_values().collect()), (caller, only, Some(now)))))
        })
    }
}

/// A response as the message whose fields have the same names.
pub(super) fn message<T: DeserializeOwned>(mut response: Value) -> Result<T, Status> {
    remove_nulls(&mut response);
    serde_json::from_value(response).map_err(internal)
}

fn remove_nulls(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        Value::Object(members) => {
            members.retain(|_, member| !member.is_null());
            members.values_mut().for_each(remove_nulls);
        }
        _ => {}
    }
}

pub(in crate::rest) fn encoded(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-');
    utf8_percent_encode(text, ESCAPED).to_string()
}

pub(super) fn status(problem: &Problem) -> Status {
    let code = match problem.status {
        401 => Code::Unauthenticated,
        403 => Code::PermissionDenied,
        404 => Code::NotFound,
        409 => Code::FailedPrecondition,
        412 => Code::Aborted,
        413 | 429 | 507 => Code::ResourceExhausted,
        400..=499 => Code::InvalidArgument,
        501 => Code::Unimplemented,
        502..=504 => Code::Unavailable,
        _ => Code::Internal,
    };
    let mut lines = vec![problem.detail.to_string()];
    for found in &problem.findings {
        lines.push(format!("line {}, column {}: {}", found.line, found.column, found.message));
        lines.extend(found.help.iter().map(|help| format!("  help: {help}")));
    }
    lines.extend(problem.help.iter().map(|help| format!("help: {help}")));
    let mut status = Status::new(code, truncated(&lines.join("\n"), MESSAGE_CHARS));
    if let Ok(stable) = problem.code.parse() {
        status.metadata_mut().insert("conveyor-code", stable);
    }
    status
}

pub(super) fn internal(error: impl std::fmt::Display) -> Status {
    Status::internal(format!("the response cannot be converted: {error}"))
}
