//! The pipelines of `examples/webhooks` against stand-ins for their senders, and ports that pipelines share.

use std::net::SocketAddr;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use conveyor_model::text::hex;
use conveyor_tests::cluster::{Cluster, Options};
use conveyor_tests::servers::free_address;
use conveyor_tests::workspace::root;
use hmac::{Hmac, KeyInit as _, Mac as _};
use serde_json::{Value, json};

use super::peer::Message;
use super::server::{ask, rig, serve, spec};
use super::{put, written, written_to};
use crate::rig::{Form, MANIFEST, Rig};

const SECRET: &str = "never-shown";
const FORM: &str = "application/x-www-form-urlencoded";

fn post(path: &str, body: &str) -> Message {
    let media = if body.starts_with(['{', '[']) { "application/json" } else { FORM };
    Message::request("POST", &format!("/{path}"), body).with("content-type", media)
}

/// A request as this sender signs it, `age` seconds ago.
fn signed(sender: &str, body: &str, age: u64) -> Message {
    let time = std::time::UNIX_EPOCH.elapsed().expect("a time").as_secs() - age;
    let mac = |before: &str| {
        let mac = Hmac::<sha2::Sha256>::new_from_slice(SECRET.as_bytes()).expect("a key");
        mac.chain_update(before).chain_update(body).finalize().into_bytes()
    };
    let request = post(sender, body);
    match sender {
        "github" => request.with("x-hub-signature-256", format!("sha256={}", hex(&mac("")))),
        "shopify" => request.with("x-shopify-hmac-sha256", BASE64_STANDARD.encode(mac(""))),
        "stripe" => {
            request.with("stripe-signature", format!("t={time},v1={}", hex(&mac(&format!("{time}.")))))
        }
        _ => (request.with("x-slack-request-timestamp", time))
            .with("x-slack-signature", format!("v0={}", hex(&mac(&format!("v0:{time}:"))))),
    }
}

/// Whether a path's source runs, without sending it rows.
fn serves(address: SocketAddr, path: &str) -> Option<()> {
    let answer = Message::request("GET", &format!("/{path}"), "").send(address)?;
    (answer.status() == 405).then_some(())
}

fn examples() -> (Rig, SocketAddr) {
    let names = ["GITHUB_SECRET", "STRIPE_SECRET", "SHOPIFY_SECRET", "SLACK_SECRET", "SIGNUPS_PASSWORD"];
    let (rig, address) =
        (Rig::new(Form::Run, &names.map(|name| (name, SECRET))), free_address().expect("a port"));
    let read = |name| std::fs::read_to_string(root().join(format!("examples/webhooks/{name}.yaml")));
    let all =
        ["pipeline", "stripe", "shopify", "slack", "signups"].map(|name| read(name).expect("an example"));
    put(&rig, MANIFEST, &all.join("---\n").replace("127.0.0.1:7080", &address.to_string()));
    (rig, address)
}

fn deliveries(attempt: u64) -> [Message; 7] {
    let github =
        |id, body| signed("github", body, 0).with("x-github-delivery", id).with("x-github-event", "issues");
    let order = signed("shopify", r#"{"id":1,"total_price":"9.50"}"#, 0).with("x-shopify-event-id", "e");
    let invoice = json!({"id": "evt_1", "type": "invoice.paid", "pending_webhooks": attempt});
    [
        github(1, r#"{"action": "opened", "event": "own"}"#),
        github(2, "payload=%7B%22action%22%3A%22closed%22%7D"),
        signed("stripe", &invoice.to_string(), attempt),
        order.clone().with("x-shopify-topic", "orders/create"),
        order.with("x-shopify-topic", "orders/paid"),
        signed("slack", r#"{"event_id":"Ev1","event":{"type":"message"}}"#, attempt),
        post("signups", "email=a%2Bb+%C3%A9&seats=&topics=x&topics=y")
            .with("authorization", format!("Basic {}", BASE64_STANDARD.encode(format!("site:{SECRET}"))))
            .with("idempotency-key", "a"),
    ]
}

#[test]
fn the_examples_share_a_port_and_store_each_signed_event_once() {
    let (mut rig, address) = examples();
    assert!(rig.ok(&["plan", MANIFEST]).stdout.contains("X-GitHub-Delivery"));
    rig.start();
    for attempt in 0..2 {
        if attempt > 0 {
            rig.kill(0);
        }
        for request in deliveries(attempt) {
            rig.wait(request.target(), || request.send(address).filter(|answer| answer.status() == 200));
            ask(&request, address, 200);
        }
    }
    for sender in ["github", "stripe", "shopify", "slack"] {
        ask(&post(sender, "{}"), address, 401);
        // Decompressing or parsing would give 400.
        ask(&signed(sender, "{}", 0).with_body(b"{").with("content-encoding", "gzip"), address, 401);
        ask(&signed(sender, "{}", 0).gzip(), address, 401);
        ask(&signed(sender, "{", 0), address, 400);
    }
    let handshake = r#"{"type":"url_verification","challenge":"abc"}"#;
    assert_eq!(ask(&signed("slack", handshake, 0), address, 200).json(), json!({"challenge": "abc"}));
    assert_eq!(ask(&signed("slack", handshake, 600), address, 401).json()["code"], "http-signature-time");
    ask(&post("slack", "ssl_check=1&token=t"), address, 200);
    ask(&signed("slack", "ssl_check=1&token=t", 0), address, 200);
    ask(&post("slack", "event_id=Ev2"), address, 401);
    ask(&signed("slack", "event_id=Ev2", 600), address, 401);
    let wrong = post("signups", "email=a").with("authorization", "Basic c2l0ZTp4");
    assert!(ask(&wrong, address, 401).header("www-authenticate").starts_with("Basic"));
    ask(&post("other", "{}"), address, 404);
    rig.drain();
    for (name, column, expected) in [
        ("github", "action", json!(["closed", "opened"])),
        ("github", "event", json!(["issues", "issues"])),
        ("github", "payload", json!([r#"{"action": "opened", "event": "own"}"#, r#"{"action":"closed"}"#])),
        ("stripe", "id", json!(["evt_1"])),
        ("shopify", "topic", json!(["orders/create", "orders/paid"])),
        ("slack", "event_id", json!(["Ev1"])),
        ("signups", "email", json!(["a+b é"])),
        ("signups", "topics", json!([["x", "y"]])),
    ] {
        let rows = written_to(&rig, &format!("out/webhooks/{name}"));
        let mut values: Vec<_> = rows.iter().map(|row| row[column].clone()).collect();
        values.sort_by_key(Value::to_string);
        assert_eq!(json!(values), expected);
    }
    assert!(!rig.said().contains(SECRET));
}

#[test]
fn dead_letters_keep_headers_and_body_and_any_body_can_be_a_row() {
    let (mut rig, address) = rig();
    put(&rig, "token", SECRET);
    let settings =
        "token: {secret: {file: token}}, tokenHeader: X-Pin, headerColumns: {X-Kind: kind}, bodyColumn: raw";
    let (spec, body) = (spec(address, settings), "{\"id\": 1,\n \"key\": \"x\"}");
    serve(&mut rig, address, &spec);
    ask(&post("", body).with("authorization", format!("Bearer {SECRET}")), address, 401);
    ask(&post("", "id=1").with("x-pin", SECRET), address, 415);
    ask(&post("", body).with("x-pin", SECRET).with("x-kind", "a"), address, 200);
    rig.drain();
    rig.manifest(&spec.replace("key: int64", "key: string"));
    rig.replay();
    assert_eq!(written(&rig), [json!({"id": 1, "key": "x", "kind": "a", "raw": body})]);

    let mut rig = Rig::new(Form::Run, &[]);
    put(&rig, "token", SECRET);
    serve(&mut rig, address, &spec.replace("id: int64, key: int64", "raw: binary"));
    ask(&Message::post("image/png", [0xff, 0]).gzip().with("x-pin", SECRET), address, 200);
    assert_eq!(written(&rig), [json!({"raw": "/wA=", "kind": null})]);
}

fn pipeline(name: &str, address: SocketAddr, settings: &str) -> String {
    format!(
        "---\napiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: {name}}}\nspec:\n  \
         checkpoint: {{interval: 1h}}\n  sink: {{name: out, blackhole: {{}}}}\n  \
         source: {{name: in, http: {{listen: '{address}', {settings}}}, schema: {{id: int64}}}}\n"
    )
}

#[test]
fn conflicts_are_explained_and_a_backlog_affects_only_its_path() {
    let (mut rig, address) = rig();
    let first = pipeline("a", address, "path: /a, commitDelay: 1h, maxConnections: 1");
    for (name, settings, why) in [
        ("b", "path: /a", "both have the path `/a`"),
        ("b", "", "whole port"),
        ("b", "path: /b, tls: {cert: b.pem, key: {secret: {file: b.key}}}", "`tls` settings differ"),
        ("b, namespace: other", "path: /b", "different namespaces"),
    ] {
        put(&rig, MANIFEST, &(first.clone() + &pipeline(name, address, settings)));
        let said = rig.refused(&["run", MANIFEST]);
        assert!(said.contains("port-conflict") && said.contains(why), "{said}");
    }
    put(&rig, MANIFEST, &(first + &pipeline("b", address, "path: /b, maxConnections: 1")));
    rig.start();
    rig.wait("both paths", || serves(address, "a").and(serves(address, "b")));
    let (tell, statuses) = std::sync::mpsc::channel();
    for tell in [tell.clone(), tell] {
        std::thread::spawn(move || tell.send(post("a", r#"{"id":1}"#).send(address).map(|a| a.status())));
    }
    assert_eq!(statuses.recv(), Ok(Some(429)));
    ask(&post("b", r#"{"id":1}"#), address, 200);
    rig.drain();
    assert_eq!(statuses.recv(), Ok(Some(200)));
}

#[test]
fn in_a_cluster_the_paths_of_a_port_stay_together_and_a_paused_one_gets_503() -> anyhow::Result<()> {
    let (folder, address) = (tempfile::tempdir()?, free_address()?);
    let mut cluster =
        Cluster::start(&Options { routers: 1, sidecars: 3, ..Options::default() }, folder.path())?;
    let (file, names) = (folder.path().join(MANIFEST), ["a", "b", "c"]);
    let mut all = names.map(|name| pipeline(name, address, &format!("path: /{name}")));
    // The first pipeline has two sources.
    let (head, source) = all[0].trim_end().split_once("source: ").expect("a source");
    let second = source.replace("name: in", "name: more").replace("/a", "/more");
    all[0] = format!("{}sources: [{source}, {second}]\n", head.replace("out,", "out, from: [in, more],"));
    std::fs::write(&file, all.concat())?;
    cluster.apply(&file)?;
    let status = |path: &str| post(path, r#"{"id":1}"#).send(address).map(|answer| answer.status());
    let accept = |cluster: &Cluster, paths: &[&str]| {
        cluster.wait("every path", |_| paths.iter().all(|path| status(path) == Some(200)).then_some(()))
    };
    accept(&cluster, &names)?;
    // The operator makes its Services from these.
    let items = cluster.get("/v1/overview")?["items"].take();
    let listeners = [0, 1, 2].map(|at| &items[at]["listeners"][0]);
    assert_eq!(listeners, [listeners[0]; 3]);
    cluster.run(&["pause", "c"])?;
    cluster.wait_phase("c", "paused")?;
    assert_eq!(names.map(status), [200, 200, 503].map(Some));
    let host = cluster.sidecars.iter_mut().find(|one| listeners[0]["sidecar"] == one.name());
    host.expect("their sidecar").kill()?;
    accept(&cluster, &["a", "more", "b"])?;
    assert_eq!(["c", "d"].map(status), [503, 404].map(Some));
    cluster.run(&["resume", "c"])?;
    accept(&cluster, &names)
}
