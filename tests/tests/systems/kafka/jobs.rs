//! The examples for Kafka: copies, takeovers, existing schemas and change events.

use serde_json::{Value, json};

use super::formats::Servers;
use super::{Case, assert_says, await_numbers, cases, codes, copy, example, job, record, rig};
use crate::postgres::database::Database;
use crate::rig::MANIFEST;

pub(super) const CASES: &[Case<Servers>] = cases![
    hosted_copies_are_faithful,
    copies_keep_partitions_and_settings,
    a_renamed_sink_of_another_data_directory_is_refused,
    debezium_updates_keep_values_and_move_keys,
    debezium_updates_stop_an_aggregate,
    hosted_patterns_follow_topics,
    hosted_groups_and_schemas_are_taken_over,
    hosted_events_of_debezium_are_changes,
    hosted_tables_pass_through_topics
];

const BROKERS: &str = "127.0.0.1:9092";
const JOB: (&str, &str) = ("streaming", "job");

fn hosted_copies_are_faithful(Servers { peer, .. }: &Servers) {
    peer.create("shop.a", 2);
    let headers = json!([["b", "\u{ff}"], ["a", null], ["b", ""]]);
    peer.produce(
        "shop.a",
        json!([
            {"key": "\0\u{fe}", "value": "\u{ff}", "timestamp": 5000, "headers": headers, "partition": 1},
            {"key": "\0\u{fe}", "timestamp": 7, "partition": 0},
            {"value": "", "timestamp": 9, "partition": 1},
        ]),
    );
    let spec = example("kafka-copy", &[(BROKERS, &peer.brokers), JOB]);
    job(&spec.replace("topic: ", "partitionColumn: _partition, partitions: 2, topic: "));
    assert_eq!(peer.call(json!(["whole", "copy.shop.a"])), peer.call(json!(["whole", "shop.a"])));
    peer.call(json!(["create", "recent.shop.a", 1, {"message.timestamp.before.max.ms": "60000"}]));
    assert_eq!(codes(&job(&spec.replace("copy.", "recent."))), ["kafka-timestamp"; 3]);
    assert_says(&rig(&spec.replace("[shop.*]", "['*']")).refused(&["run", MANIFEST]), "reads-own-output");
    let said = rig(&spec.replace("[shop.*]", "['*o*'], exclude: [copy.*]")).ok(&["doctor", MANIFEST]).stdout;
    assert_says(&said, "may read `shop.a`");
    assert!(
        ["copy", "_", "conveyor"].iter().all(|name| !said.contains(&format!("may read `{name}"))),
        "{said}"
    );
}

fn copies_keep_partitions_and_settings(Servers { peer, .. }: &Servers) {
    let settings = json!({"cleanup.policy": "compact", "max.message.bytes": "3000000", "min.compaction.lag.ms": "900000"});
    peer.call(json!(["create", "crm.people", 3, settings]));
    peer.create("crm.empty", 2);
    let to = |partition: i32| json!({"key": "same", "value": "v", "partition": partition});
    peer.produce("crm.people", json!([to(0), to(1), to(2)]));
    let rig =
        job(&example("kafka-copy", &[(BROKERS, &peer.brokers), JOB, ("shop.", "crm."), ("copy.", "twin.")]));
    for (name, value) in settings.as_object().unwrap() {
        assert_eq!(peer.call(json!(["setting", "twin.crm.people", name])), *value);
    }
    peer.call(json!(["await_partitions", "twin.crm.empty", 2]));
    peer.call(json!(["grow", "crm.people", 4]));
    peer.produce("crm.people", json!([to(3)]));
    rig.ok(&["run", MANIFEST]);
    assert_eq!(peer.call(json!(["whole", "twin.crm.people"])), peer.call(json!(["whole", "crm.people"])));
}

fn a_renamed_sink_of_another_data_directory_is_refused(Servers { peer, .. }: &Servers) {
    peer.create("again", 1);
    peer.produce("again", json!([record(json!({"n": 1}))]));
    let spec = copy(peer, "job", "again", ["", "", "schema: {n: int64}"]);
    job(&spec);
    let renamed = rig(&spec.replace("name: out", "name: other"));
    assert_says(&renamed.refused(&["run", MANIFEST]), "rows-again");
    assert_eq!(peer.numbers("again-out"), [1]);
    renamed.ok(&["run", MANIFEST, "--accept-state-loss"]);
    assert_eq!(peer.numbers("again-out"), [1, 1]);
}

fn debezium_updates_keep_values_and_move_keys(Servers { peer, .. }: &Servers) {
    let database =
        Database::with("CREATE TABLE pages (id int PRIMARY KEY, n int, body text NOT NULL, own text)");
    database.sql("INSERT INTO pages VALUES (1, 0, 'stored', 'a'), (2, 0, 'b', 'b'), (3, 0, 'c', 'c')");
    let row = |id: i32, n: i32, body: &str| json!({"id": id, "n": n, "body": body});
    let event =
        |op: &str, before: Value, after: Value| record(json!({"op": op, "before": before, "after": after}));
    let mut partial = event("u", row(1, 0, ""), row(1, 1, "SAME"));
    partial["key"] = r#"{"id":1}"#.into();
    peer.create("pages", 1);
    peer.produce(
        "pages",
        json!([
            partial,
            event("u", row(2, 0, "b"), row(2, 1, "b")),
            event("u", row(3, 0, "c"), row(4, 0, "c")),
            event("c", Value::Null, row(5, 0, "new")),
            event("u", Value::Null, row(5, 1, "SAME")),
            // The placeholder in an array of UUIDs.
            event(
                "u",
                Value::Null,
                json!({"id": 5, "n": 2, "body": ["c706ffd8-0b0a-30a4-af60-5c581e95252b"]})
            ),
        ]),
    );
    let login = database.settings(json!({})).to_string();
    let replaced = [
        (BROKERS, peer.brokers.as_str()),
        ("url: 'postgres://conveyor@127.0.0.1/shop'", &login[1..login.len() - 1]),
        ("db.public.orders", "pages"),
        ("reports.orders", "pages"),
        ("debezium}", "debezium, unavailableValue: SAME}, schema: {id: int32, n: int32, body: string}"),
        JOB,
    ];
    let spec = example("debezium-to-postgres", &replaced);
    let (rig, expected) = (job(&spec), ["1|1|stored|a", "2|1|b|b", "4|0|c|null", "5|2|new|null"]);
    assert_eq!(database.sql("TABLE pages ORDER BY id"), expected);
    let moved = [event("d", row(1, 0, ""), Value::Null), event("c", Value::Null, row(6, 1, "SAME"))];
    peer.produce("pages", json!(moved));
    assert_says(&rig.refused(&["run", MANIFEST]), "onIncompleteInsert");
    assert_eq!(database.sql("TABLE pages ORDER BY id"), expected);
    rig.manifest(&spec.replace("SAME", "SAME, onIncompleteInsert: dlq"));
    rig.ok(&["run", MANIFEST]);
    assert_eq!(codes(&rig), ["debezium-unavailable"]);
}

fn debezium_updates_stop_an_aggregate(Servers { peer, .. }: &Servers) {
    let event = |op: &str, table: &str, n: i32| {
        record(json!({"op": op, "after": {"n": n}, "source": {"table": table}}))
    };
    peer.create("sums", 1);
    peer.produce("sums", json!([event("c", "a", 3), event("u", "b", 50)]));
    let spec = |filter: &str| {
        let steps = format!(
            "steps: [{{filter: \"{filter}\"}}, {{aggregate: {{emit: updates, compute: {{total: sum(n)}}}}}}]"
        );
        format!("{}\n{steps}\n", copy(peer, "job", "sums", ["envelope: debezium", "", "schema: {n: int64}"]))
    };
    let rig = job(&spec("_table = 'a' AND n > 0 AND _change <> 'delete'"));
    peer.produce("sums", json!([event("u", "a", -1), event("c", "a", 4)]));
    assert_says(&rig.refused(&["run", MANIFEST]), "would take an update");
    rig.manifest(&spec("_change = 'insert'"));
    rig.ok(&["run", MANIFEST]);
    assert_eq!(json!(peer.rows("sums-out")), json!([{"total": 3}, {"total": 7}]));
}

fn hosted_patterns_follow_topics(Servers { peer, .. }: &Servers) {
    let add = |topic, numbers| {
        peer.create(topic, 2);
        peer.feed(topic, numbers);
    };
    let settings = ["start: latest, properties: {metadata.max.age.ms: 100}", "", super::NUMBERS];
    let spec = |mode| copy(peer, mode, "many", settings).replace("[many]", "[many.*]");
    add("many.old", 100..103);
    let mut rig = job(&spec("job"));
    add("many.a", 0..3);
    rig.manifest(&spec("streaming"));
    rig.start();
    await_numbers(&rig, peer, "many-out", 0..3);
    peer.call(json!(["delete", "many.a"]));
    add("many.b", 3..6);
    await_numbers(&rig, peer, "many-out", 0..6);
    rig.kill(0);
    add("many.c", 6..9);
    await_numbers(&rig, peer, "many-out", 0..9);
}

fn hosted_groups_and_schemas_are_taken_over(servers @ Servers { peer, url, .. }: &Servers) {
    let schema = json!({"type": "record", "name": "Invoice", "fields": [
        {"name": "status", "type": {"type": "enum", "name": "Status", "symbols": ["NEW", "PAID"]}},
        {"name": "id", "type": "int"},
        {"name": "amount", "type": [{"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 3}, "null"]},
        {"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}},
        {"name": "unit", "type": "string", "default": "EUR"},
    ]});
    servers.register("invoices-value", json!({"schema": schema.to_string()}));
    let at = "2026-03-01T09:00:00Z";
    let bills = [(1, "NEW"), (2, "PAID"), (3, "LOST"), (1_i64 << 40, "NEW")];
    peer.create("bills", 1);
    peer.produce(
        "bills",
        json!(
            bills.map(|(id, status)| record(json!({"id": id, "status": status, "amount": -1.5, "at": at})))
        ),
    );
    let spec = example("kafka-takeover", &[(BROKERS, &peer.brokers), ("http://127.0.0.1:8081", url), JOB]);
    assert_says(&rig(&spec).refused(&["run", MANIFEST]), "has no offsets");
    peer.call(json!(["set_group_offset", "billing", "bills", 1]));
    assert_says(
        &rig(&spec.replace("id: int64", "id: bool")).refused(&["plan", "--check", MANIFEST]),
        "`id`: it is bool",
    );
    assert_eq!(
        codes(&job(&spec.replace("latest", "'1'").replace("name: out", "name: avro"))),
        ["format-value"; 2]
    );
    let row = json!({"status": "PAID", "id": 2, "amount": "-1.500", "at": "2026-03-01 09:00:00+00:00", "unit": "EUR"});
    assert_eq!(peer.call(json!(["decoded", url, "invoices"])), json!([row]));
    assert_eq!(peer.call(json!(["rest", format!("{url}/subjects/invoices-value/versions")])), json!([1]));

    let text = "syntax = \"proto3\"; import \"google/protobuf/timestamp.proto\"; message Row { enum S { NEW = 0; PAID = 4; }
        sint32 id = 7; S status = 2; string amount = 30; google.protobuf.Timestamp at = 1; }";
    servers.register("receipts-value", json!({"schema": text, "schemaType": "PROTOBUF"}));
    assert_eq!(
        codes(&job(&spec.replace("invoices, format: avro", "receipts, format: protobuf"))),
        ["format-value"; 2]
    );
    assert_eq!(
        peer.call(json!(["decoded", url, "receipts"])),
        json!([{"id": 2, "status": "PAID", "amount": "-1.50", "at": at}])
    );
}

fn hosted_events_of_debezium_are_changes(Servers { peer, .. }: &Servers) {
    let row = |note| json!({"id": 1, "price": "MDk=", "at": 1500, "note": note});
    let (lacking, source) =
        (row("__debezium_unavailable_value"), json!({"db": "shop", "table": "t", "ts_ms": 1000}));
    peer.create("cdc", 1);
    peer.produce(
        "cdc",
        json!([
            record(json!({"op": "u", "before": row("long"), "after": lacking, "source": source})),
            record(json!({"op": "u", "after": lacking})),
            record(json!({"op": "m"})),
            record(json!({"ts_ms": 1})),
            {"key": r#"{"id":1}"#},
        ]),
    );
    let settings = "envelope: debezium, encodings: {price: base64, at: millis}, tombstoneColumn: gone";
    let schema = "schema: {id: int32, price: 'decimal(9, 2)', at: timestamp_local, note: string}";
    assert_eq!(
        codes(&job(&copy(peer, "job", "cdc", [settings, "", schema]))),
        ["debezium-event", "debezium-unavailable"]
    );
    let rows = peer.rows("cdc-out");
    let shown: Value = rows
        .iter()
        .map(|row| json!(["_change", "_table", "id", "price", "note"].map(|name| &row[name])))
        .collect();
    assert_eq!(shown, json!([["update", "shop.t", 1, 123.45, "long"], ["delete", null, 1, null, null]]));
    assert_says(rows[0]["at"].as_str().unwrap(), "1970-01-01T00:00:01.5");
}

fn hosted_tables_pass_through_topics(servers @ Servers { peer, url, .. }: &Servers) {
    let insert = r#"INSERT INTO orders SELECT n, -12345678901234567890.12, '1969-12-31', '01:02:03.000004', now(), now(),
        gen_random_uuid(), '{"a": [1]}', '\xff00', '{1.5,NULL}', 0.1, true FROM generate_series(1, 3) n"#;
    let database = Database::with(&format!(
        r#"CREATE SCHEMA reports; CREATE TABLE "no rows" (id int PRIMARY KEY);
        CREATE TABLE orders (id int PRIMARY KEY, price numeric(30, 2), day date, t time, l timestamp, z timestamptz,
            u uuid, j jsonb, bin bytea, list numeric(4, 1)[], f real, ok bool); {insert}"#
    ));
    let login = database.settings(json!({})).to_string();
    let replaced = [
        (BROKERS, peer.brokers.as_str()),
        ("url: 'postgres://conveyor@127.0.0.1/shop'", &login[1..login.len() - 1]),
        JOB,
    ];
    let (write, read) = (example("postgres-to-kafka", &replaced), example("debezium-to-postgres", &replaced));
    let avro = |spec: &str| {
        spec.replace("db.", "av.").replace("envelope", &format!("{}, envelope", servers.format("avro")))
    };
    let flat = write.replace("db.", "flat.").replace(", envelope: debezium", "");
    let writers = [
        job(&write),
        job(&avro(&write).replace("name: in", "name: avro")),
        job(&flat.replace("name: in", "name: flat")),
    ];
    database.sql(&format!("TRUNCATE orders; {insert} WHERE n > 1; DELETE FROM orders WHERE id = 2"));
    database.sql("ALTER TABLE orders ADD note text; UPDATE orders SET note = 'new'");
    for writer in writers {
        writer.ok(&["run", MANIFEST]);
        assert_eq!(codes(&writer), [""; 0]);
    }
    for (spec, table) in [(avro(&read), "reports.avro"), (read, "reports.orders")] {
        assert_eq!(job(&spec.replace("reports.orders", table)).letters(), [Value::Null; 0]);
        database.assert_same("orders", table);
    }
    let events = peer.call(json!(["decoded", url, "av.public.orders"]));
    let ops: String = events.as_array().unwrap().iter().filter_map(|event| event["op"].as_str()).collect();
    assert_eq!(ops, "rrrtccdu");
    assert_eq!(events[0]["after"]["price"], "-12345678901234567890.12");
    let records = peer.records("db.public.orders");
    assert!(records[7]["value"].is_null() && records[7]["key"] == records[1]["key"]);
    assert_eq!(peer.records("flat.public.orders")[0]["key"], r#"{"id":1}"#);
    assert_eq!(peer.call(json!(["replicas", "db.public.no-20rows"])), 1);
}
