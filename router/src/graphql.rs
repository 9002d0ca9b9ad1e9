//! The GraphQL API. Its schema is derived from the OpenAPI document, and each top-level field calls its REST route in
//! this process with the caller's credentials. So both APIs have the same types, answers and roles.

mod call;
mod limits;
mod operation;
mod order;
mod schema;
mod shortcuts;
mod types;

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use async_graphql::dynamic::Schema;
use async_graphql::parser::types::{ExecutableDocument, OperationDefinition, OperationType};
use async_graphql::{Pos, ServerError, Variables};
use axum::extract::State;
use axum::http::header::{ACCEPT, ALLOW};
use axum::http::{HeaderMap, StatusCode};
use axum::response::sse::{Event, Sse};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use axum::{Json, Router};
use futures::{Stream, StreamExt as _, stream};
use serde::Deserialize;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use self::call::{Caller, error_of};
use self::limits::Budget;
use crate::codes;
use crate::rest::{CREDENTIALS, EVENT_STREAM, JsonBody, Problem, QueryParams};

/// Time between two results of a subscription.
const PERIOD: Duration = Duration::from_secs(2);

/// Built at the first request, once for all servers of a process.
static SCHEMA: LazyLock<Schema> = LazyLock::new(schema::build);

/// `/graphql`. `rest` must authorize each request itself.
pub(crate) fn routes(rest: Router) -> Router {
    let server = Server { rest, running: Arc::new(Semaphore::new(limits::MAX_RUNNING)) };
    Router::new().route("/graphql", get(get_query).post(post)).with_state(server)
}

#[derive(Clone)]
struct Server {
    rest: Router,
    running: Arc<Semaphore>,
}

/// The body of a request.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Body {
    query: String,
    operation_name: Option<String>,
    #[serde(default)]
    variables: Variables,
}

/// The same in the query string.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Parameters {
    query: Option<String>,
    operation_name: Option<String>,
    /// JSON.
    variables: Option<String>,
}

/// A request. A subscription executes it once for each result, which checks the credentials again.
struct Job {
    server: Server,
    body: Body,
    credentials: HeaderMap,
    accepts_events: bool,
}

/// The result of one execution.
struct Outcome {
    response: async_graphql::Response,
    is_subscription: bool,
}

/// Answers a query or a subscription. Without one, it leads to the dashboard's page.
async fn get_query(
    server: State<Server>,
    headers: HeaderMap,
    QueryParams(given): QueryParams<Parameters>,
) -> Result<Response, Problem> {
    let Some(query) = given.query else { return Ok(Redirect::to("./#/graphql").into_response()) };
    let variables =
        serde_json::from_str(given.variables.as_deref().filter(|text| !text.is_empty()).unwrap_or("{}"))
            .map_err(|e| {
                Problem::bad_request(codes::QUERY_INVALID, format!("`variables` is not a JSON object: {e}"))
            })?;
    let body = Body { query, operation_name: given.operation_name, variables };
    if body.parse().is_ok_and(|all| body.operation(&all).is_some_and(|it| it.ty == OperationType::Mutation)) {
        let problem =
            Problem::new(StatusCode::METHOD_NOT_ALLOWED, codes::METHOD_NOT_ALLOWED, "a mutation needs POST");
        return Ok(([(ALLOW, "POST")], problem).into_response());
    }
    Ok(post(server, headers, JsonBody(body)).await)
}

async fn post(State(server): State<Server>, headers: HeaderMap, JsonBody(body): JsonBody<Body>) -> Response {
    let accepts =
        |media| headers.get(ACCEPT).is_some_and(|all| all.to_str().is_ok_and(|all| all.contains(media)));
    let (accepts_events, accepts_json) = (accepts(EVENT_STREAM), accepts("json"));
    let credentials = headers.iter().filter(|(name, _)| CREDENTIALS.contains(name));
    let credentials = credentials.map(|(name, value)| (name.clone(), value.clone())).collect();
    let job = Arc::new(Job { server, body, credentials, accepts_events });
    let first = job.clone().run().await;
    if first.is_subscription || (accepts_events && !accepts_json) {
        return Sse::new(events(job, first)).into_response();
    }
    Json(first.response).into_response()
}

/// The events of the protocol "GraphQL over Server-Sent Events", in its distinct connections mode.
fn events(job: Arc<Job>, first: Outcome) -> impl Stream<Item = Result<Event, axum::Error>> {
    let later = stream::unfold(first.continues().then_some(job), |job| async {
        let job = job?;
        tokio::time::sleep(PERIOD).await;
        let outcome = job.clone().run().await;
        let job = outcome.continues().then_some(job);
        Some((outcome, job))
    });
    let results = stream::iter([first]).chain(later);
    // Browsers drop an event without data.
    let complete = Event::default().event("complete").data("null");
    results
        .map(|outcome| Event::default().event("next").json_data(outcome.response))
        .chain(stream::iter([Ok(complete)]))
}

impl Job {
    /// Executes on its own thread, since a large result would delay the log's heartbeats. Dropping the future stops it.
    async fn run(self: Arc<Self>) -> Outcome {
        let permit = self.server.running.clone().acquire_owned().await;
        let dropped = CancellationToken::new();
        let _stop = dropped.clone().drop_guard();
        let done = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            Handle::current().block_on(dropped.run_until_cancelled(self.execute()))
        });
        let done = done.await.ok().flatten().unwrap_or_else(|| {
            let why = "the operation ended without a result";
            let problem = Problem::new(StatusCode::INTERNAL_SERVER_ERROR, codes::GRAPHQL_FAILED, why);
            Err(request_error(problem.help("see the server's log")))
        });
        done.unwrap_or_else(|error| Outcome {
            response: async_graphql::Response::from_errors(vec![*error]),
            is_subscription: false,
        })
    }

    async fn execute(&self) -> Result<Outcome, Box<ServerError>> {
        let document = self.body.parse()?;
        let operation = self.body.operation(&document);
        let is_subscription = operation.is_some_and(|it| it.ty == OperationType::Subscription);
        if is_subscription && !self.accepts_events {
            let why = "the results of a subscription are server-sent events";
            let problem = Problem::new(StatusCode::NOT_ACCEPTABLE, codes::GRAPHQL_SUBSCRIPTION, why);
            return Err(request_error(problem.help("send the header `Accept: text/event-stream`")));
        }
        let budget = Arc::new(Budget::default());
        let caller = Caller::new(self.server.rest.clone(), self.credentials.clone(), budget.clone());
        let mut request =
            async_graphql::Request::new(&self.body.query).variables(self.body.variables.clone());
        request.operation_name = self.body.operation_name.clone().filter(|name| !name.is_empty());
        request.set_parsed_query(document.clone());
        let mut results = SCHEMA.execute_stream(request.data(caller));
        let mut response = budget.limit(results.next()).await.map_err(request_error)?.unwrap_or_default();
        if let Some(operation) = operation {
            order::as_selected(&mut response.data, &[&operation.selection_set.node], &document);
        }
        Ok(Outcome { response, is_subscription })
    }
}

impl Body {
    /// The document, if it is within the limits.
    fn parse(&self) -> Result<ExecutableDocument, Box<ServerError>> {
        limits::check_text(&self.query, &self.variables).map_err(request_error)?;
        let document = async_graphql::parser::parse_query(&self.query).map_err(ServerError::from)?;
        limits::check_document(&document).map_err(request_error)?;
        Ok(document)
    }

    /// The operation to execute.
    fn operation<'a>(&self, document: &'a ExecutableDocument) -> Option<&'a OperationDefinition> {
        let wanted = self.operation_name.as_deref().filter(|name| !name.is_empty());
        let mut all = document.operations.iter();
        all.find(|(name, _)| wanted.is_none() || name.map(|n| n.as_str()) == wanted).map(|(_, it)| &it.node)
    }
}

impl Outcome {
    /// A subscription ends at an error, unless that is temporary, as during an election.
    fn continues(&self) -> bool {
        let unavailable = async_graphql::Value::from(StatusCode::SERVICE_UNAVAILABLE.as_u16());
        let is_temporary = |error: &ServerError| {
            error.extensions.as_ref().and_then(|all| all.get("status")) == Some(&unavailable)
        };
        self.is_subscription && self.response.errors.iter().all(is_temporary)
    }
}

/// An error of the whole request.
fn request_error(problem: Problem) -> Box<ServerError> {
    Box::new(ServerError { locations: Vec::new(), ..error_of(&problem).into_server_error(Pos::default()) })
}
