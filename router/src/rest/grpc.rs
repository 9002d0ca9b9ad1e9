//! The public gRPC API. Each call becomes a REST request in this process, so both have the same checks and effects.

mod call;
#[cfg(feature = "query")]
mod flight_sql;
#[cfg(feature = "query")]
mod tables;

use axum::Router;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, StatusCode};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::IntoResponse as _;
use conveyor_net::Guard;
use conveyor_net::limits::MAX_REST_BODY;
use conveyor_proto::api::control_server::{Control, ControlServer};
use conveyor_proto::api::*;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tonic::{Request, Response, Status};

pub(super) use self::call::encoded;
use self::call::{Caller, message, status};
use super::access::bearer;

const PIPELINES: &str = "/v1/pipelines";
const OBJECTS: &str = "/v1/objects";

type Answer<T> = Result<Response<T>, Status>;

/// The service, Arrow Flight SQL, and both versions of reflection. `rest` must authorize each request itself.
pub(super) fn routes(rest: Router, guard: Guard) -> Router {
    let reflection =
        || tonic_reflection::server::Builder::configure().register_encoded_file_descriptor_set(DESCRIPTORS);
    let valid = "the descriptors are made by the build";
    let routes = Router::new();
    #[cfg(feature = "query")]
    let routes = routes
        .route_service("/arrow.flight.protocol.FlightService/{method}", flight_sql::service(rest.clone()));
    routes
        .route_service(
            "/conveyor.api.v1.Control/{method}",
            ControlServer::new(Api(rest)).max_decoding_message_size(MAX_REST_BODY),
        )
        .route_service("/grpc.reflection.v1.ServerReflection/{method}", reflection().build_v1().expect(valid))
        .route_service(
            "/grpc.reflection.v1alpha.ServerReflection/{method}",
            reflection().build_v1alpha().expect(valid),
        )
        .route_layer(from_fn_with_state(guard, admit))
}

/// Authenticates before a message is read. No page of another site can make a browser send gRPC's media type.
async fn admit(
    State(guard): State<Guard>,
    request: axum::extract::Request,
    next: Next,
) -> axum::response::Response {
    if !request
        .headers()
        .get(CONTENT_TYPE)
        .is_some_and(|media| media.as_bytes().starts_with(b"application/grpc"))
    {
        return StatusCode::UNSUPPORTED_MEDIA_TYPE.into_response();
    }
    match bearer(&guard, request.headers()) {
        Ok(_) => next.run(request).await,
        Err(denied) => status(&denied.into()).into_http(),
    }
}

fn answer<T: DeserializeOwned>(response: Value) -> Answer<T> {
    message(response).map(Response::new)
}

fn named(namespace: &str, name: &str) -> Result<String, Status> {
    if name.is_empty() {
        return Err(Status::invalid_argument("`name` is required"));
    }
    Ok(format!("{}/{}", encoded(if namespace.is_empty() { "default" } else { namespace }), encoded(name)))
}

fn pipeline(namespace: &str, name: &str) -> Result<String, Status> {
    Ok(format!("{PIPELINES}/{}", named(namespace, name)?))
}

struct Api(Router);

impl Api {
    async fn submit(&self, request: Request<ApplyRequest>, validate_only: bool) -> Answer<ApplyResponse> {
        let (caller, asked) = Caller::of(&self.0, request);
        if validate_only
            && asked.pipeline.is_none()
            && asked.plan_sha256.is_none()
            && !asked.accept_state_loss
            && !asked.reset
        {
            let body = json!({"manifest": asked.manifest, "values": asked.values});
            return answer(caller.send(Method::POST, "/v1/plan", None, Some(body)).await?);
        }
        let mut body = json!({"manifest": asked.manifest, "acceptStateLoss": asked.accept_state_loss, "reset": asked.reset});
        if let Some(one) = asked.pipeline {
            (body["values"], body["planSha256"]) = (json!(asked.values), json!(asked.plan_sha256));
            let uri = format!("{}?validate_only={validate_only}", pipeline(&one.namespace, &one.name)?);
            let applied = caller.send(Method::PUT, &uri, one.expected_version, Some(body)).await?;
            return answer(json!({"pipelines": [applied]}));
        }
        if !asked.values.is_empty() || asked.plan_sha256.is_some() {
            return Err(Status::invalid_argument(
                "`values` and `plan_sha256` belong to one pipeline: name it in `pipeline`",
            ));
        }
        answer(
            caller
                .send(Method::POST, &format!("/v1/apply?validate_only={validate_only}"), None, Some(body))
                .await?,
        )
    }

    async fn store(
        &self,
        request: Request<ApplyObjectsRequest>,
        validate_only: bool,
    ) -> Answer<ApplyResponse> {
        let (caller, asked) = Caller::of(&self.0, request);
        let body = json!({"manifest": asked.manifest, "acceptStateLoss": asked.accept_state_loss});
        let uri = format!("{OBJECTS}?validate_only={validate_only}");
        answer(caller.send(Method::POST, &uri, asked.expected_version, Some(body)).await?)
    }

    async fn act(&self, request: Request<PipelineRequest>, method: Method, action: &str) -> Answer<Pipeline> {
        let (caller, asked) = Caller::of(&self.0, request);
        let uri = pipeline(&asked.namespace, &asked.name)? + action;
        answer(caller.send(method, &uri, asked.expected_version, None).await?)
    }

    async fn object<T: DeserializeOwned>(
        &self,
        request: Request<ObjectRequest>,
        method: Method,
    ) -> Answer<T> {
        let (caller, asked) = Caller::of(&self.0, request);
        let uri = format!("{OBJECTS}/{}/{}", encoded(&asked.kind), named(&asked.namespace, &asked.name)?);
        answer(caller.send(method, &uri, asked.expected_version, None).await?)
    }
}

#[tonic::async_trait]
impl Control for Api {
    type WatchPipelinesStream = BoxStream<'static, Result<PipelineChanges, Status>>;
    type WatchObjectsStream = BoxStream<'static, Result<ObjectChanges, Status>>;

    async fn plan(&self, request: Request<ApplyRequest>) -> Answer<ApplyResponse> {
        self.submit(request, true).await
    }

    async fn apply(&self, request: Request<ApplyRequest>) -> Answer<ApplyResponse> {
        self.submit(request, false).await
    }

    async fn get_pipeline(&self, request: Request<PipelineRequest>) -> Answer<Pipeline> {
        self.act(request, Method::GET, "").await
    }

    async fn pause_pipeline(&self, request: Request<PipelineRequest>) -> Answer<Pipeline> {
        self.act(request, Method::POST, "/pause").await
    }

    async fn resume_pipeline(&self, request: Request<PipelineRequest>) -> Answer<Pipeline> {
        self.act(request, Method::POST, "/resume").await
    }

    async fn drain_pipeline(&self, request: Request<DrainRequest>) -> Answer<Pipeline> {
        let (caller, asked) = Caller::of(&self.0, request);
        let uri = format!("{}/drain?final={}", pipeline(&asked.namespace, &asked.name)?, asked.close_windows);
        answer(caller.send(Method::POST, &uri, asked.expected_version, None).await?)
    }

    async fn delete_pipeline(&self, request: Request<DeleteRequest>) -> Answer<DeleteResponse> {
        let (caller, asked) = Caller::of(&self.0, request);
        let uri = format!(
            "{}?force={}&keep_state={}",
            pipeline(&asked.namespace, &asked.name)?,
            asked.force,
            asked.keep_state
        );
        answer(caller.send(Method::DELETE, &uri, asked.expected_version, None).await?)
    }

    async fn list_pipelines(&self, request: Request<ListRequest>) -> Answer<PipelineList> {
        let (caller, asked) = Caller::of(&self.0, request);
        answer(caller.page(PIPELINES, &asked).await?)
    }

    async fn watch_pipelines(&self, request: Request<WatchRequest>) -> Answer<Self::WatchPipelinesStream> {
        let (caller, asked) = Caller::of(&self.0, request);
        let changes = caller.watch(PIPELINES, asked);
        Ok(Response::new(changes.map_ok(|(changed, deleted)| PipelineChanges { changed, deleted }).boxed()))
    }

    async fn list_objects(&self, request: Request<ListRequest>) -> Answer<ObjectList> {
        let (caller, asked) = Caller::of(&self.0, request);
        answer(caller.page(OBJECTS, &asked).await?)
    }

    async fn watch_objects(&self, request: Request<WatchRequest>) -> Answer<Self::WatchObjectsStream> {
        let (caller, asked) = Caller::of(&self.0, request);
        let changes = caller.watch(OBJECTS, asked);
        Ok(Response::new(changes.map_ok(|(changed, deleted)| ObjectChanges { changed, deleted }).boxed()))
    }

    async fn plan_objects(&self, request: Request<ApplyObjectsRequest>) -> Answer<ApplyResponse> {
        self.store(request, true).await
    }

    async fn apply_objects(&self, request: Request<ApplyObjectsRequest>) -> Answer<ApplyResponse> {
        self.store(request, false).await
    }

    async fn get_object(&self, request: Request<ObjectRequest>) -> Answer<StoredObject> {
        self.object(request, Method::GET).await
    }

    async fn delete_object(&self, request: Request<ObjectRequest>) -> Answer<DeleteResponse> {
        self.object(request, Method::DELETE).await
    }
}
