//! Avro and Protobuf with a schema registry, against fastavro and Google's Protobuf.

use conveyor_tests::servers::service::{Kind, Service};
use serde_json::{Value, json};

use super::{Peer, assert_says, await_numbers, broker, cases, codes, copy, job, record, rig, run_cases};
use crate::rig::MANIFEST;

pub(super) struct Servers {
    pub(super) peer: Peer,
    registry: std::cell::RefCell<Service>,
    pub(super) url: String,
}

impl Servers {
    pub(super) fn register(&self, subject: &str, body: Value) -> u64 {
        self.peer.call(json!(["rest", format!("{}/subjects/{subject}/versions", self.url), body]))["id"]
            .as_u64()
            .unwrap()
    }

    pub(super) fn format(&self, format: &str) -> String {
        format!("format: {format}, registry: {{url: '{}'}}", self.url)
    }
}

#[test]
fn values_have_registered_schemas() {
    let (_broker, peer) = broker();
    let registry = Service::start(Kind::Registry).unwrap();
    let servers = Servers { peer, url: registry.url(), registry: registry.into() };
    run_cases(
        &servers,
        cases![
            avro_is_read_by_the_schema_of_each_record,
            versions_of_a_schema_may_have_more_and_fewer_fields,
            keys_are_decoded_by_their_schema,
            protobuf_is_read_with_all_kinds_of_fields,
            others_read_what_is_written,
            a_protobuf_field_keeps_its_number,
            a_registry_that_is_away_makes_no_letters,
        ],
    );
    run_cases(&servers, super::jobs::CASES);
}

fn order(fields: Value) -> Value {
    json!({"type": "record", "name": "Order", "namespace": "shop", "fields": fields})
}

fn changed(record: &Value, change: impl FnOnce(&str) -> String) -> Value {
    json!({"value": change(record["value"].as_str().unwrap())})
}

fn avro_is_read_by_the_schema_of_each_record(servers @ Servers { peer, .. }: &Servers) {
    let old = order(json!([{"name": "n", "type": "int"}]));
    let new = order(json!([{"name": "note", "type": ["null", "string"]}, {"name": "n", "type": "long"}]));
    let late = order(json!([{"name": "n", "type": "long"}, {"name": "note", "type": "string"}]));
    let register = |schema: &Value| servers.register("avro-value", json!({"schema": schema.to_string()}));
    let (old_id, new_id) = (register(&old), register(&new));
    let avro =
        |id: u64, schema: &Value, n: u64| peer.call(json!(["avro", id, schema, {"n": n, "note": "text"}]));
    let good = avro(new_id, &new, 1);
    peer.create("avro", 1);
    peer.produce(
        "avro",
        json!([
            avro(old_id, &old, 0),
            changed(&good, |value| value[..8].to_owned()),
            changed(&good, |value| value.replace('x', "\u{ff}")),
            changed(&good, |value| format!("{value}more")),
            good,
            avro(new_id + 1, &late, 3),
            {"value": "{}"},
            avro(old_id, &old, 2),
        ]),
    );
    let rig = job(&copy(peer, "job", "avro", [&servers.format("avro"), "", ""]));
    let rows = [None, Some("text"), None, Some("text")]
        .iter()
        .zip(0..)
        .map(|(note, n)| json!({"n": n, "note": note}))
        .collect::<Vec<_>>();
    assert_eq!(peer.rows("avro-out"), rows[..3]);
    assert_eq!(
        codes(&rig),
        ["avro-broken", "avro-broken", "avro-broken", "schema-id-missing", "schema-id-unknown"]
    );
    assert_eq!(register(&late), new_id + 1);
    rig.replay();
    assert_eq!(peer.rows("avro-out"), rows);

    rig.manifest(&copy(
        peer,
        "job",
        "avro",
        [&servers.format("avro").replace("/apis/ccompat/v6", ""), "", ""],
    ));
    assert_says(&rig.refused(&["doctor", MANIFEST]), "does not respond like a schema registry");
}

fn versions_of_a_schema_may_have_more_and_fewer_fields(servers @ Servers { peer, .. }: &Servers) {
    let int = |name: &str| json!({"name": name, "type": "int", "default": 7});
    let at =
        |fields: Value| json!({"name": "at", "type": {"type": "record", "name": "At", "fields": fields}});
    let versions = [
        order(json!([int("n"), at(json!([int("x")]))])),
        order(json!([int("n"), at(json!([int("x")])), int("passing")])),
        order(json!([int("n"), at(json!([int("x"), int("y")]))])),
    ];
    let records = versions.iter().zip(0..).map(|(schema, n)| {
        let id = servers.register("versions-value", json!({"schema": schema.to_string()}));
        peer.call(json!(["avro", id, schema, {"n": n, "at": {"x": 1, "y": 2}, "passing": 3}]))
    });
    peer.create("versions", 1);
    peer.produce("versions", records.collect());
    let rig = rig(&copy(peer, "job", "versions", [&servers.format("avro"), "", ""]));
    assert_says(&rig.ok(&["run", MANIFEST]).stderr, "`passing` is in the data but not in the plan");
    let rows = [(0, 7), (1, 7), (2, 2)].map(|(n, y)| json!({"n": n, "at": {"x": 1, "y": y}}));
    assert_eq!(peer.rows("versions-out"), rows);
}

fn keys_are_decoded_by_their_schema(servers @ Servers { peer, .. }: &Servers) {
    let schema = order(json!([{"name": "n", "type": "int"}]));
    let [key_id, id] = ["keyed-key", "keyed-value"]
        .map(|subject| servers.register(subject, json!({"schema": schema.to_string()})));
    let avro = |id: u64, n: u64| peer.call(json!(["avro", id, schema, {"n": n}]))["value"].clone();
    peer.create("keyed", 1);
    peer.produce(
        "keyed",
        json!([
            {"key": avro(key_id, 1), "value": avro(id, 1)},
            {"key": "plain", "value": avro(id, 2)},
            {"key": null, "value": avro(id, 3)},
            {"key": avro(key_id, 1000), "value": null},
        ]),
    );
    let source = servers.format("avro") + ", keyColumn: key, tombstoneColumn: gone";
    let rig = job(&copy(peer, "job", "keyed", [&source, "", ""]));
    let rows = [
        json!({"n": 1, "key": {"n": 1}, "gone": false}),
        json!({"n": 3, "key": null, "gone": false}),
        json!({"n": null, "key": {"n": 1000}, "gone": true}),
    ];
    assert_eq!(peer.rows("keyed-out"), rows);
    assert_eq!(codes(&rig), ["schema-id-missing"]);
}

const PROTO: &str = r#"syntax = "proto3";
package shop;
import "google/protobuf/timestamp.proto";
message Item { string name = 1; float price = 2; }
message Order {
  enum State { NEW = 0; PAID = 1; }
  int32 n = 1; sint64 change = 2; optional string note = 3; State state = 4; repeated fixed32 codes = 5; repeated Item items = 6;
  map<string, int64> counts = 7; google.protobuf.Timestamp at = 8; Item gift = 9; bool rush = 10; Order parent = 20;
}
"#;

fn protobuf_is_read_with_all_kinds_of_fields(servers @ Servers { peer, .. }: &Servers) {
    let id = servers.register("proto-value", json!({"schemaType": "PROTOBUF", "schema": PROTO}));
    let mut full = json!({
        "n": -1, "change": -5, "note": "", "state": "PAID", "codes": [1, 4_000_000_000_u32], "counts": {"a": 1, "": 0},
        "items": [{"name": "a", "price": 1.5}, {"name": "", "price": 2.5}], "at": "2026-03-01T09:00:00.123456789Z",
        "gift": {"name": "b", "price": 0.5}, "rush": true, "parent": {"n": 1},
    });
    let order = |row: &Value| peer.call(json!(["protobuf", id, PROTO, [2, 2], "Order", row]));
    let cut = changed(&order(&full), |value| value.chars().take(10).collect());
    let item = peer.call(json!(["protobuf", id, PROTO, [0], "Item", {"name": "a"}]));
    peer.create("proto", 1);
    peer.produce("proto", json!([order(&full), cut, item, order(&json!({}))]));
    let rig = job(&copy(peer, "job", "proto", [&(servers.format("protobuf") + ", message: Order"), "", ""]));
    full["parent"] = json!("CAE=");
    let empty = json!({
        "n": 0, "change": 0, "note": null, "state": "NEW", "codes": [], "items": [], "counts": {}, "at": null, "gift": null,
        "rush": false, "parent": null,
    });
    assert_eq!(peer.rows("proto-out"), [full, empty]);
    assert_eq!(codes(&rig), ["protobuf-broken", "schema-unusable"]);
}

fn others_read_what_is_written(servers @ Servers { peer, url, .. }: &Servers) {
    let row = |n: Value, at: &str| json!({"n": n, "x": 1.5, "ok": false, "tags": ["a", "b"], "who": {"name": "ada"}, "at": at});
    let at = "1969-12-31T23:59:59.500Z";
    let nulls = json!({"n": null, "x": null, "ok": null, "tags": [null], "who": null, "at": null});
    let expected = [
        ("avro", json!([nulls, row(json!(-7), "1969-12-31 23:59:59.500000+00:00")]), &[][..]),
        ("protobuf", json!([row(json!("-7"), at)]), &["format-value"]),
    ];
    for (format, rows, letters) in expected {
        let topic = format!("to-{format}");
        peer.create(&topic, 1);
        peer.produce(&topic, json!([record(nulls.clone()), record(row(json!(-7), at))]));
        let rig = job(&copy(peer, "job", &topic, ["", &servers.format(format), ""]));
        rig.ok(&["run", MANIFEST]);
        assert_eq!(peer.call(json!(["decoded", url, format!("{topic}-out")])), rows);
        assert_eq!(codes(&rig), letters);
    }
}

fn a_protobuf_field_keeps_its_number(servers @ Servers { peer, url, .. }: &Servers) {
    let with = |columns: &str| {
        copy(peer, "job", "numbered", ["", &servers.format("protobuf"), ""])
            + &format!("steps: [{{select: [{columns}]}}]\n")
    };
    let send = || peer.produce("numbered", json!([record(json!({"a": "x", "b": "y", "c": "z"}))]));
    peer.create("numbered", 1);
    send();
    let rig = job(&with("a, b"));
    send();
    rig.manifest(&with("b, c"));
    for verb in ["doctor", "run"] {
        assert_says(&rig.refused(&[verb, MANIFEST]), "`b` is field 2 there, and would become field 1");
    }
    rig.manifest(&with("a, c"));
    assert_says(&rig.refused(&["doctor", MANIFEST]), "field 2 is `b` there, and would become `c`");
    rig.manifest(&with("a, b").replace("protobuf", "avro"));
    assert_says(&rig.refused(&["doctor", MANIFEST]), "in another format");
    rig.manifest(&with("a, b, c"));
    rig.ok(&["doctor", MANIFEST]);
    rig.ok(&["run", MANIFEST]);
    let rows = json!([{"a": "x", "b": "y"}, {"a": "x", "b": "y", "c": "z"}]);
    assert_eq!(peer.call(json!(["decoded", url, "numbered-out"])), rows);
}

fn a_registry_that_is_away_makes_no_letters(servers @ Servers { peer, registry, .. }: &Servers) {
    let schemas = ["int", "long"].map(|kind| order(json!([{"name": "n", "type": kind, "doc": "a number"}])));
    let ids = schemas
        .each_ref()
        .map(|schema| servers.register("away-value", json!({"schema": schema.to_string()})));
    let send =
        |n: usize| peer.produce("away", json!([peer.call(json!(["avro", ids[n], schemas[n], {"n": n}]))]));
    peer.create("away", 1);
    send(0);
    let mut rig = rig(&copy(peer, "streaming", "away", [&servers.format("avro"), "", ""]));
    rig.start();
    await_numbers(&rig, peer, "away-out", 0..1);
    registry.borrow_mut().stop().unwrap();
    send(1);
    rig.wait("the reason", || rig.waits().filter(|why| why.contains("registry-unreachable")));
    registry.borrow_mut().resume().unwrap();
    await_numbers(&rig, peer, "away-out", 0..2);
}
