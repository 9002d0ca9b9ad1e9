//! Resources as they arrive after kubectl.

use serde_json::json;

use super::*;

fn resource(kind: &str, spec: &str) -> Value {
    json!({"kind": kind, "metadata": {"name": "a"}, "spec": spec.parse::<Value>().unwrap()})
}

fn step(step: &str) -> Value {
    resource("EtlPipeline", &format!(r#"{{"source": "a", "steps": [{step}], "sink": "b"}}"#))
}

#[test]
fn what_kubectl_may_have_changed_is_refused_with_the_form_to_write() {
    for (given, expected) in [
        (r#"{"compute": {"false": "1"}}"#, r#"`"n": …`"#),
        (
            r#"{"compute": {"f": 2}}"#,
            r#"spec.steps[0].compute.f: expected text, found `2`; write it in quotes"#,
        ),
        (r#"{"compute": {"f": true}}"#, "in quotes"),
        (r#"{"select": ["x", true]}"#, "in quotes"),
        (r#"{"select": {"a": "b", "z": "c"}}"#, r#"`[{a: "b"}, {z: "c"}]`; these items are sorted"#),
        (r#"{"compute": [{"a": "b", "z": "c"}]}"#, "compute[0]: kubectl sorts"),
        (r#"{"validate": {"rules": {"a": "b", "z": "c"}}}"#, r#"{name: a, rule: "b"}"#),
        (r#"{"parse": {"column": "a", "format": "csv", "fields": {"a": "date", "b": "date"}}}"#, "sorts"),
        (r#"{"grpc": {"endpoint": "a"}, "config": {"version": 1.1}}"#, "in quotes"),
        (r#"{"filtre": "a"}"#, "no such key"),
        (r#"{"filter": "a", "drop": "b"}"#, "both given"),
        (r#"{"dedupe": {"key": "a", "within": "soon"}}"#, "like `250ms`"),
        (r#""a.b""#, "no dots"),
    ] {
        let error = check(&step(given)).unwrap_err().to_string();
        assert!(error.contains(expected), "{given}: {error}");
    }
    assert!(check(&resource("EtlSink", "{}")).unwrap_err().message().contains("`NAME: {}`"));
}

#[test]
fn what_survives_is_accepted() {
    for (given, warnings) in [
        (r#"{"lookup": {"table": "t", "true": {"a": "b"}, "select": [{"z": "b"}, "a"]}}"#, 0),
        (r#"{"compute": [{"n": "2.0"}, {"a": "y"}]}"#, 0),
        (r#"{"validate": {"rules": [{"name": "a", "rule": "b"}]}}"#, 0),
        (r#"{"mask": {"a": "hash", "key": {"secret": {"name": "s", "key": "k"}}}}"#, 0),
        (r#"{"grpc": {"endpoint": "a"}, "config": {"a": {"secret": {"name": "s", "key": "k"}}}}"#, 0),
        (r#"{"rename": {"2013": "a", "b": "c"}}"#, 1),
        (r#"{"own_connector": {}}"#, 1),
    ] {
        assert_eq!(check(&step(given)).unwrap().len(), warnings, "{given}");
    }
}

#[test]
fn a_schedule_needs_a_job_and_a_time_that_exists() {
    for (mode, schedule, is_valid) in [
        ("job", "@daily", true),
        ("job", "*/5 * * * * *", true),
        ("streaming", "@daily", false),
        ("job", "daily", false),
        ("job", "0 0 30 2 *", false),
    ] {
        let spec = json!({"source": "a", "sink": "b", "mode": mode, "schedule": schedule});
        assert_eq!(check(&resource("EtlPipeline", &spec.to_string())).is_ok(), is_valid, "{spec}");
    }
}

#[test]
fn a_time_zone_that_would_have_no_effect_is_refused() {
    let with = |keys: &str| {
        check(&resource("EtlPipeline", &format!(r#"{{"source": "a", "sink": "b", "mode": "job", {keys}}}"#)))
    };
    let error = with(r#""timeZone": "Asia/Tokyo""#).unwrap_err();
    assert!(error.message().contains("rename it to `sqlTimeZone`"), "{error}");
    for keys in [
        r#""timeZone": "Asia/Tokyo", "schedule": "@daily""#,
        r#""timeZone": "Asia/Tokyo", "sqlTimeZone": "UTC""#,
        r#""sqlTimeZone": "source""#,
    ] {
        assert!(with(keys).is_ok(), "{keys}");
    }
    assert!(with(r#""sqlTimeZone": 1"#).is_err());
}

#[test]
fn the_metadata_of_an_invalid_resource_can_be_changed() {
    let invalid = resource("EtlSink", "{}");
    assert!(admit(&json!({"object": invalid})).is_err());
    assert!(admit(&json!({"object": invalid, "oldObject": invalid})).is_ok());
}

#[test]
fn an_unknown_key_gets_one_hint() {
    let message = |given| check(&step(given)).unwrap_err().message().to_owned();
    assert_eq!(
        message(r#"{"fliter": "a"}"#),
        "spec.steps[0].fliter: there is no such key; did you mean `filter`?"
    );
    let listed = message(r#"{"lookup": {"table": "t", "true": "a", "unheard": 1}}"#);
    assert!(listed.contains("match") && !listed.contains("true"), "{listed}");
}

#[test]
fn a_source_listens_where_a_service_can_reach_it() {
    let is_valid =
        |listen| check(&resource("EtlSource", &json!({"http": {"listen": listen}}).to_string())).is_ok();
    assert!(is_valid("0.0.0.0:9000"));
    assert_eq!(
        ["0.0.0.0:8080", "0.0.0.0:7070", "127.0.0.1:7099", "localhost:7099"].map(is_valid),
        [false; 4]
    );
}

#[test]
fn a_dropped_null_is_refused_when_it_is_applied() {
    let old = step(r#"{"compute": {"z": "a"}}"#);
    let mut new = old.clone();
    new["metadata"]["annotations"][LAST_APPLIED] =
        step(r#"{"compute": {"url": null, "z": "a"}}"#).to_string().into();
    let error = admit(&json!({"object": new, "oldObject": old})).unwrap_err();
    assert!(error.message().starts_with("spec.steps[0].compute.url: kubectl drops"), "{error}");
    assert!(admit(&json!({"object": new, "oldObject": new})).is_ok());
}
