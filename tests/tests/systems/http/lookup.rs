//! Lookups by key and of whole tables.

use serde_json::{Value, json};

use super::peer::{Api, Message};
use super::poll::Table;
use super::{TO_FILES, id, put, written};
use crate::rig::{Form, MANIFEST, Rig};

/// A job that looks the column `user` up.
fn job(users: &[Value], table: &str, step: &str) -> Rig {
    let rig = Rig::new(Form::Run, &[("PASSWORD", "open sesame")]);
    let rows = users.iter().enumerate().map(|(id, user)| format!("{}\n", json!({"id": id, "user": user})));
    put(&rig, "in.ndjson", &rows.collect::<String>());
    let source = "source: {name: in, file: {path: in.ndjson}}";
    rig.manifest(&format!(
        "mode: job\nparallelism: 1\n{source}\nsteps: [{{lookup: {{table: users, {step}}}}}]\n{TO_FILES}"
    ));
    let pipeline = std::fs::read_to_string(rig.path(MANIFEST)).expect("the manifest");
    let head = "apiVersion: etl.router/v1\nkind: Lookup\nmetadata: {name: users}";
    put(&rig, MANIFEST, &format!("{pipeline}---\n{head}\nspec: {{{table}}}\n"));
    rig
}

fn found(rig: &Rig) -> Value {
    rig.ok(&["run", MANIFEST]);
    let mut rows = written(rig);
    rows.sort_by_key(id);
    rows.iter().map(|row| row["found"].clone()).collect()
}

#[test]
fn each_key_is_asked_for_once_and_stays_in_its_place_in_the_url() {
    let api = Api::start(Vec::new(), |asked, request| {
        let name = request.target().trim_start_matches("/users/").to_owned();
        let answer = match name.as_str() {
            _ if request.header("authorization") != "Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==" => {
                Message::answer(401, "")
            }
            "ada" if !asked.contains(&name) => Message::answer(503, ""),
            "ada" => Message::answer(200, json!({"age": 36})),
            "a%2Fb%20%3F" => {
                Message::answer(200, json!([{"name": "other", "age": 1}, {"name": "a/b ?", "age": 2}]))
            }
            "broken" => Message::answer(200, json!({"age": "old"})),
            _ => Message::answer(404, ""),
        };
        asked.push(name);
        Some(answer)
    });
    let http = format!(
        "url: 'http://{}/users/{{name}}', username: Aladdin, password: {{secret: {{env: PASSWORD}}}}",
        api.address
    );
    let table = format!("http: {{{http}}}, schema: {{name: string, age: int64}}");
    let step = "on: {user: name}, select: {age: found}";
    let rig = job(
        &[json!("ada"), json!("a/b ?"), json!("none"), json!(".."), json!(null), json!("ada")],
        &table,
        step,
    );
    assert_eq!(found(&rig), json!([36, 2, null, null, null, 36]));
    api.state().sort();
    assert_eq!(*api.state(), ["a%2Fb%20%3F", "ada", "ada", "none"]);
    rig.ok(&["doctor", MANIFEST]);
    let said = job(&[json!("broken")], &table, step).refused(&["run", MANIFEST]);
    assert!(said.contains("http-lookup-record") && said.contains("/users/broken"), "{said}");
}

#[test]
fn a_url_without_keys_is_loaded_with_all_its_pages() {
    let api = Table { rows: 20, page: 7, bad: None }.start();
    let table =
        format!("http: {{url: 'http://{}/', records: /data/items, paging: {{by: offset}}}}", api.address);
    let rig = job(&[json!(0), json!(19), json!(20)], &table, "on: {user: id}, select: {at: found}");
    assert_eq!(found(&rig), json!([0, 6, null]));
    let rig = job(&[json!(0)], &table.replace(", paging: {by: offset}", ""), "on: {user: id}");
    let said = rig.ok(&["plan", MANIFEST]).stderr;
    assert!(said.contains("users: the answer links to a next page"), "{said}");
    assert!(rig.refused(&["run", MANIFEST]).contains("allowPartial"));
}

#[test]
fn an_error_with_status_200_is_retried_or_a_miss() {
    let api = Api::start(true, |is_busy, request| {
        Some(Message::answer(
            200,
            match request.target() {
                "/ada" if std::mem::take(is_busy) => json!({"ok": false, "error": "rate_limited"}),
                "/ada" => json!({"age": 36}),
                "/eve" => json!({"ok": false, "error": "database_down"}),
                _ => json!({"ok": false, "error": "user_not_found"}),
            },
        ))
    });
    let table =
        format!("http: {{url: 'http://{}/{{name}}'}}, schema: {{name: string, age: int64}}", api.address);
    let rig =
        job(&[json!("ada"), json!("bob")], &table, "on: {user: name}, select: {age: found}, onMiss: drop");
    assert_eq!(found(&rig), json!([36]));
    let said = job(&[json!("eve")], &table, "on: {user: name}").refused(&["run", MANIFEST]);
    assert!(said.contains("database_down"), "{said}");
}
