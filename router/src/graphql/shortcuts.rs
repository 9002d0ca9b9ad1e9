//! Fields that have no route of their own. They are computed from the answers of other routes.

use std::borrow::Cow;

use async_graphql::Result;
use async_graphql::dynamic::{Field, FieldFuture, InputValue, ResolverContext, TypeRef};
use axum::http::Request;
use axum::http::header::IF_NONE_MATCH;
use conveyor_api::status::VOTER;
use serde_json::{Value, json};

use super::call::{Caller, encode, text};
use super::operation::{DEFAULT_NAMESPACE, or_null};
use super::types::{Shape, Side, Types, items, non_null_if, parent};

/// Adds `id`, `source`, `stages` and `sink` to pipelines.
pub(super) fn extend_pipelines(types: &mut Types<'_>) {
    let id = Field::new("id", TypeRef::named_nn(TypeRef::ID), |context| {
        FieldFuture::from_value(Some(id_of(parent(&context)).into()))
    });
    let string = || (TypeRef::named(TypeRef::STRING), Shape::Leaf);
    let stages = types.of(&json!({"type": "array", "items": {"$ref": "Stage"}}), "Stage", Side::Output);
    for field in [
        id.description("`NAMESPACE/NAME`."),
        from_stages("source", string(), |stages| names(stages, "source")).description(
            "The name of its source; several are separated by commas. Null until it has a plan.",
        ),
        from_stages("sink", string(), |stages| names(stages, "sink"))
            .description("The name of its sink; several are separated by commas. Null until it has a plan."),
        from_stages("stages", stages, Value::clone)
            .description("Its sources, steps and sinks, in topological order."),
    ] {
        types.extend("PipelineSummary", field);
    }
}

/// Adds `nodes` to the cluster's status.
pub(super) fn extend_cluster(types: &mut Types<'_>) {
    let schema = json!({"type": "array", "items": {
        "description": "A router, as the leader sees it.",
        "required": ["id", "address", "role", "healthy"],
        "properties": {
            "id": {"type": "integer", "description": "Its id."},
            "address": {"type": "string", "description": "`host:port` of its gRPC service."},
            "role": {"type": "string", "description": "`leader`, `follower` or `learner`."},
            "healthy": {"type": "boolean", "description": "Whether it leads, or responds to the leader."},
        },
    }});
    let (of, shape) = types.of(&schema, "ClusterNode", Side::Output);
    let nodes = Field::new("nodes", non_null_if(true, of), move |context| {
        let cluster = parent(&context);
        let nodes = items(&cluster["routers"]).map(|router| node(router, router["id"] == cluster["leader"]));
        FieldFuture::Value(shape.output(Cow::Owned(nodes.collect())))
    });
    types.extend("ClusterStatus", nodes.description("The role and health of each router."));
}

/// The mutation `createPipeline`.
pub(super) fn create_pipeline(types: &mut Types<'_>) -> Field {
    let input = json!({
        "description": "A pipeline of stored objects.",
        "required": ["name", "source", "sink"],
        "properties": {
            "namespace": {"type": "string", "description": "Of the pipeline and the objects; `default` if absent."},
            "name": {"type": "string", "description": "Name of the pipeline."},
            "source": {"type": "string", "description": "Name of a Source."},
            "steps": {"type": "array", "items": {"type": "string"}, "description": "Names of Transforms and Lookups."},
            "sink": {"type": "string", "description": "Name of a Sink."},
            "edition": {"type": "integer", "description": "The pipeline's `spec.edition`, which is not needed."},
        },
    });
    let result = json!({
        "description": "A new pipeline.",
        "required": ["success", "pipelineId", "pipeline"],
        "properties": {
            "success": {"type": "boolean", "description": "Always true: a failure is an error."},
            "pipelineId": {"type": "string", "description": "`NAMESPACE/NAME`."},
            "pipeline": {"$ref": "AppliedPipeline", "description": "Its plan, or what it waits for."},
        },
    });
    let (input, shape) = types.of(&input, "CreatePipeline", Side::Input);
    let field =
        Field::new("createPipeline", types.of(&result, "CreatedPipeline", Side::Output).0, move |context| {
            let input = shape.argument(&context, "input").unwrap_or_default();
            FieldFuture::new(async move {
                let created = create(&context, &input).await;
                Ok(Shape::Object.output(or_null(&context, created)))
            })
        });
    field
        .argument(InputValue::new("input", non_null_if(true, input)))
        .description("Creates a pipeline from stored objects. Fails if the pipeline has a plan already.")
}

async fn create(context: &ResolverContext<'_>, input: &Value) -> Result<Value> {
    let namespace = input["namespace"].as_str().unwrap_or(DEFAULT_NAMESPACE);
    let metadata = json!({"namespace": namespace, "name": input["name"]});
    let mut spec =
        json!({"source": input["source"], "steps": items(&input["steps"]).as_slice(), "sink": input["sink"]});
    if !input["edition"].is_null() {
        spec["edition"] = input["edition"].clone();
    }
    // JSON is YAML.
    let manifest =
        json!({"apiVersion": "etl.router/v1", "kind": "Pipeline", "metadata": metadata, "spec": spec});
    let body = json!({"manifest": format!("{manifest:#}\n")});
    let request = Request::put(path_of(&metadata)).header(IF_NONE_MATCH, "*");
    let applied = context.data::<Caller>()?.send(request, Some(&body)).await?;
    Ok(json!({"success": true, "pipelineId": id_of(&applied), "pipeline": applied}))
}

/// A field of a pipeline that is computed from the stages of its graph.
fn from_stages(name: &str, (of, shape): (TypeRef, Shape), compute: fn(&Value) -> Value) -> Field {
    Field::new(name, of, move |context| {
        let shape = shape.clone();
        FieldFuture::new(async move {
            let pipeline = parent(&context);
            if pipeline["version"] == 0 {
                return Ok(shape.output(Cow::Owned(compute(&json!([])))));
            }
            let path = format!("{}/graph?version={}", path_of(pipeline), pipeline["version"]);
            let graph = context.data::<Caller>()?.get_shared(path).await;
            Ok(shape.output(or_null(&context, graph.map(|graph| compute(&graph["stages"])))))
        })
    })
}

fn names(stages: &Value, kind: &str) -> Value {
    let names = items(stages).filter(|stage| stage["kind"] == kind).map(|stage| text(&stage["name"]));
    names.reduce(|all, name| format!("{all},{name}")).into()
}

fn node(router: &Value, leads: bool) -> Value {
    let role = match router["role"].as_str() {
        _ if leads => Some("leader"),
        Some(VOTER) => Some("follower"),
        other => other,
    };
    let healthy = leads || router["answers"] == true;
    json!({"id": router["id"], "address": router["address"], "role": role, "healthy": healthy})
}

fn id_of(pipeline: &Value) -> String {
    format!("{}/{}", text(&pipeline["namespace"]), text(&pipeline["name"]))
}

fn path_of(pipeline: &Value) -> String {
    format!("/v1/pipelines/{}/{}", encode(&pipeline["namespace"]), encode(&pipeline["name"]))
}
