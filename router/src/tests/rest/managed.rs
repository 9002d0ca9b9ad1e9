//! Pipelines and objects that a program manages: ownership, request ids, and deletion that keeps state.

use conveyor_model::log::{Phase, What};
use conveyor_model::{PipelineId, level};
use serde_json::{Value, json};

use super::{ADMIN, JSON, Rest, World};
use crate::control::restore::Choice;
use crate::testing::{Fake, until};

const MANAGER: (&str, &str) = ("conveyor-manager", "kubernetes");
const P: &str = "/v1/pipelines/default/p";
const ROWS: &str = "/v1/objects/Source/default/rows";

fn body(kind: &str, name: &str, spec: &str) -> Value {
    json!({"manifest": format!("{{apiVersion: etl.router/v1, kind: {kind}, metadata: {{name: {name}}}, spec: {{{spec}}}}}")})
}

fn pipeline() -> Value {
    body("Pipeline", "p", "checkpoint: {interval: 50ms}, source: rows, sink: {out: {path: p}}")
}

fn id() -> PipelineId {
    PipelineId::new("default", "p")
}

/// `ok`, or the status and code of the problem.
async fn send(rest: &Rest, method: &str, path: &str, headers: &[(&str, &str)], body: Value) -> String {
    let (status, answer) =
        rest.ask(method, path, &[&[ADMIN, JSON], headers].concat(), &body.to_string()).await;
    answer["code"].as_str().map_or("ok".to_owned(), |code| format!("{} {code}", status.as_u16()))
}

async fn create(rest: &Rest) {
    assert_eq!(send(rest, "PUT", P, &[MANAGER], pipeline()).await, "ok");
    assert_eq!(
        send(rest, "POST", "/v1/objects", &[MANAGER], body("Source", "rows", "in: {path: a}")).await,
        "ok"
    );
    rest.world.commits(&id()).await;
}

async fn with_sidecar(world: &World) -> Fake {
    let sidecar = Fake::start("a", world.endpoints());
    until("the newest level", || (world.any().log().level() >= level::NEWEST).then_some(())).await;
    sidecar
}

#[tokio::test(flavor = "multi_thread")]
async fn only_its_manager_changes_a_pipeline_also_after_a_restore() {
    let rest = Rest::of(World::start_steady(1).await);
    let sidecar = with_sidecar(&rest.world).await;
    create(&rest).await;
    for (method, path, body) in [
        ("PUT", P.to_owned(), pipeline()),
        ("DELETE", P.to_owned(), Value::Null),
        ("POST", format!("{P}/pause"), Value::Null),
        ("POST", format!("{P}/drain"), Value::Null),
        ("POST", format!("{P}/resume"), Value::Null),
        ("POST", format!("{P}/rollback"), json!({"version": 1})),
        ("POST", "/v1/objects".to_owned(), body("Source", "rows", "in: {path: b}")),
        ("DELETE", ROWS.to_owned(), Value::Null),
    ] {
        for path in [format!("{path}?validate_only=true"), path] {
            assert_eq!(
                send(&rest, method, &path, &[], body.clone()).await,
                "409 managed-elsewhere",
                "{path}"
            );
        }
    }
    for path in [P, ROWS] {
        assert_eq!(rest.ask("GET", path, &[ADMIN], "").await.1["managedBy"], "kubernetes");
    }
    for query in ["", "?format=1", "?format=2", "?format=3"] {
        let path = format!("/v1/cluster/backup{query}");
        assert_eq!(rest.ask_all("GET", &path, &[ADMIN], "").await.1["conveyor-omitted-objects"], "0");
        let (_, backup) = rest.ask("GET", &path, &[ADMIN], "").await;
        assert_eq!(backup["format"], 3);
        assert_eq!(backup["objects"].as_array().map(Vec::len), Some(4));
    }

    assert_eq!(send(&rest, "POST", &format!("{P}/pause"), &[MANAGER], Value::Null).await, "ok");
    rest.world.state_when(&id(), "paused", |state| state.phase == Phase::Paused).await;
    let backup = rest.control().backup().await.expect("a backup");
    let Rest { mut world, routes, .. } = rest;
    drop((routes, sidecar));
    world.begin_anew().await;
    let _sidecar = with_sidecar(&world).await;
    let control = world.any().control();
    control.restore(backup, &Choice::default(), false).await.expect("restored");
    assert_eq!(control.resume(&id(), "a user", None).await.expect_err("managed").code(), "managed-elsewhere");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_id_acts_once_and_a_released_pipeline_resumes() {
    let rest = Rest::of(World::start_steady(1).await);
    let _sidecar = with_sidecar(&rest.world).await;
    create(&rest).await;
    let once = |ids| [MANAGER, ("conveyor-once", ids)];
    let reset = json!({"manifest": pipeline()["manifest"], "reset": true});
    for expected in ["ok", "409 already-done"] {
        assert_eq!(send(&rest, "PUT", P, &once("reset=a%20b"), reset.clone()).await, expected);
        rest.world.commits(&id()).await;
        assert_eq!(send(&rest, "POST", &format!("{P}/resume"), &once("run=1"), Value::Null).await, expected);
    }

    for _ in 0..2 {
        assert_eq!(
            send(&rest, "DELETE", &format!("{P}?keep_state=true"), &[MANAGER], Value::Null).await,
            "ok"
        );
    }
    let kept = rest.world.state_when(&id(), "paused", |state| state.phase == Phase::Paused).await;
    let shown = rest.ask("GET", P, &[ADMIN], "").await.1;
    assert_eq!((&shown["managedBy"], &shown["done"]), (&Value::Null, &json!({"reset": "a b", "run": "1"})));
    assert_eq!(send(&rest, "DELETE", ROWS, &[MANAGER], Value::Null).await, "ok");
    create(&rest).await;
    let resumed = rest.world.state(&id()).await;
    assert_eq!((resumed.version, resumed.forgotten), (kept.version, kept.forgotten));
    assert_eq!(resumed.history.iter().filter(|change| change.what == What::Reset).count(), 1);

    for path in [P, ROWS] {
        assert_eq!(send(&rest, "DELETE", path, &[MANAGER], Value::Null).await, "ok");
    }
    assert!(rest.control().stored().await.expect("read").all.is_empty());
}
