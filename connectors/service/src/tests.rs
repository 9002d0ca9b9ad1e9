//! Tests of the connectors against a Flight service in the test's process.

mod contract;
mod fake;
mod stages;
mod transform;

use std::sync::Arc;

use serde_json::{Value, json};

use crate::connector::Connector;
use crate::settings::{Command, Config, Grpc};

fn grpc() -> Arc<Connector> {
    Arc::new(Connector::of::<Grpc>())
}

/// `base` with the members of `more`.
fn with(mut base: Value, more: Value) -> Value {
    base.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    base
}

#[test]
fn settings_that_cannot_work_are_refused() {
    let secret = json!({"secret": {"env": "TOKEN"}});
    for (config, why) in [
        (json!({}), "exactly one of"),
        (json!({"endpoint": "a:1", "service": "b"}), "exactly one of"),
        (json!({"endpoint": "http://a:1"}), "not a host and a port"),
        (json!({"endpoint": "a"}), "not a host and a port"),
        (json!({"endpoint": "a:1", "key": ["id"]}), "only work together"),
        (json!({"service": "a", "balance": "key", "key": ["id"]}), "fixed list"),
        (json!({"endpoint": "a:1", "token": secret}), "without TLS"),
        (json!({"endpoint": "a:1", "config": {"password": secret}}), "without TLS"),
    ] {
        let error = Config::parse::<Grpc>(&config).unwrap_err();
        assert!(error.message().contains(why), "{config}: {error}");
    }
    for more in [json!({"tls": {}}), json!({"insecure": true}), json!({"endpoint": "[::1]:1"})] {
        Config::parse::<Grpc>(&with(json!({"endpoint": "a:1", "token": secret}), more)).unwrap();
    }
}

#[tokio::test]
async fn a_program_that_does_not_start_is_reported_with_its_output() {
    for (run, why) in [
        (
            json!(["sh", "-c", "echo no such module >&2; exit 3"]),
            "(exit status: 3) after this output:\nno such module",
        ),
        (json!(["/no/such/program"]), "No such file"),
    ] {
        let service = crate::Service::new(Config::parse::<Command>(&json!({"run": run})).unwrap());
        let error = service.pool.pick().await.err().unwrap();
        assert_eq!(error.code(), "service-not-started");
        assert!(error.to_string().contains(why), "{error}");
    }
}
