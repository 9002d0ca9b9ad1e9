//! Builds the schema: GET routes become queries, event streams subscriptions, and other routes mutations.

use std::sync::Arc;

use async_graphql::dynamic::{Object, Schema, Subscription};
use serde_json::{Value, json};

use super::limits::ChargeValues;
use super::operation::Operation;
use super::shortcuts;
use super::types::Types;

pub(super) fn build() -> Schema {
    let document = json!(crate::rest::document());
    let mut types = Types::new(&document["components"]["schemas"]);
    let (mut query, mut mutation) = (Object::new("Query"), Object::new("Mutation"));
    let mut subscription = Subscription::new("Subscription");
    for (path, methods) in members(&document["paths"]) {
        for (method, described) in members(methods).filter(|(method, _)| has_field(method, path)) {
            let operation = Arc::new(Operation::new(method, path, described, &mut types));
            let id = operation.id.as_str();
            match operation.method.as_str() {
                _ if operation.is_stream => subscription = subscription.field(operation.subscription(id)),
                "GET" => query = query.field(operation.field(&query_name(id))),
                _ => mutation = mutation.field(operation.field(id)),
            }
            if id == "getPipelineStatus" {
                subscription = subscription.field(operation.subscription(&query_name(id)));
            }
        }
    }
    shortcuts::extend_pipelines(&mut types);
    shortcuts::extend_cluster(&mut types);
    let schema = Schema::build("Query", Some("Mutation"), Some("Subscription"))
        .register(query)
        .register(mutation.field(shortcuts::create_pipeline(&mut types)))
        .register(subscription)
        .extension(ChargeValues);
    types
        .finish()
        .fold(schema, |schema, of| schema.register(of))
        .finish()
        .expect("a test builds the same schema")
}

/// Probes, metrics and exports are not JSON, and signing in and out needs cookies.
fn has_field(method: &str, path: &str) -> bool {
    path.starts_with("/v1/")
        && !path.ends_with("/export")
        && (method == "get" || !path.starts_with("/v1/session"))
}

/// An operation id without its verb: `listPipelines` becomes `pipelines`.
fn query_name(id: &str) -> String {
    if id == "getCluster" {
        return "clusterStatus".to_owned();
    }
    let noun = ["get", "list", "take"].iter().find_map(|verb| id.strip_prefix(verb)).unwrap_or(id);
    noun[..1].to_lowercase() + &noun[1..]
}

fn members(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}
