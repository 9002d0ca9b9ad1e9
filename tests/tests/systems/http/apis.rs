//! The pipelines of `examples/apis` and their variants, against stand-ins that check each request.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use conveyor_tests::workspace::root;
use serde_json::{Value, json};

use super::peer::{Api, Message};
use super::{TO_FILES, id, put, written, written_to};
use crate::rig::{Form, MANIFEST, Rig, assert_each_once};

const SECRET: &str = "never:shown";
const RUN: [&str; 2] = ["run", MANIFEST];
const AS_JOB: (&str, &str) = ("spec:", "spec:\n  mode: job");

/// An example that talks to `api`, with these replacements.
fn example<S>(name: &str, api: &Api<S>, edits: &[(&str, &str)]) -> Rig {
    let rig =
        Rig::new(Form::Run, &["STRIPE_KEY", "CLIENT_SECRET", "ELASTIC_AUTH"].map(|name| (name, SECRET)));
    let local = format!("http://{}", api.address);
    let hosts = [("https://api.stripe.com", local.as_str()), ("https://api.example", local.as_str())];
    let text = edits
        .iter()
        .chain(&hosts)
        .fold(read(&format!("{name}.yaml")), |text, (old, new)| text.replace(old, new));
    assert!(!text.contains("https://"), "{text}");
    put(&rig, MANIFEST, &(text + "  dlq: {maxRatio: 1.0}\n"));
    add_products(&rig, &[]);
    rig
}

fn read(name: &str) -> String {
    std::fs::read_to_string(root().join("examples/apis").join(name)).expect("an example")
}

fn add_products(rig: &Rig, rows: &[(&str, &str, u64)]) {
    let lines = rows
        .iter()
        .map(|(sku, shop, stock)| json!({"sku": sku, "shop": shop, "stock": stock}).to_string() + "\n");
    put(rig, "examples/apis/products.ndjson", &(read("products.ndjson") + &String::from_iter(lines)));
}

/// Runs a job, and returns the codes of its dead letters.
fn rejected(rig: &Rig) -> Vec<String> {
    assert!(!rig.ok(&RUN).stderr.contains("taken literally"));
    let mut codes: Vec<_> =
        rig.letters().iter().map(|letter| letter["code"].as_str().expect("a code").to_owned()).collect();
    codes.sort();
    codes
}

fn query<'a>(request: &'a Message, name: &str) -> Option<&'a str> {
    request.target().split(['?', '&']).find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

fn time(second: usize) -> String {
    format!("2026-01-01T00:00:{second:02}Z")
}

/// Each charge's `created`. Lists have the newest first.
fn stripe() -> Api<Vec<usize>> {
    Api::start(Vec::new(), |created, request| {
        assert_eq!(request.header("authorization"), format!("Bearer {SECRET}"));
        let since = request.param("created%5Bgte%5D");
        let mut all: Vec<_> = (0..created.len()).filter(|n| Some(created[*n]) >= since).collect();
        all.sort_by_key(|n| std::cmp::Reverse((created[*n], *n)));
        let after = |id| all.iter().position(|n| format!("ch_{n}") == id).expect("a charge") + 1;
        let (rest, limit) =
            (&all[query(request, "starting_after").map_or(0, after)..], request.param("limit")?);
        let charge = |n: &usize| json!({"id": format!("ch_{n}"), "created": created[*n], "amount": n + 1, "views": all.len()});
        let data: Value = rest.iter().take(limit).map(charge).collect();
        Some(Message::answer(200, json!({"object": "list", "data": data, "has_more": rest.len() > limit})))
    })
}

#[test]
fn late_charges_are_written_once_across_kills() {
    let api = stripe();
    let quick = [("Interval: 1m", "Interval: 100ms"), ("spec:", "spec:\n  checkpoint: {interval: 100ms}")];
    let mut rig = example("pipeline", &api, &quick);
    let rows = |rig: &Rig| written_to(rig, "out/apis/charges");
    api.state().extend(1000..2000);
    assert!(rig.ok(&["plan", MANIFEST]).stdout.contains("600s late"));
    rig.start();
    for round in 0..3 {
        let (count, newest) = (api.state().len(), 1999 + 300 * round);
        rig.wait("the charges", || (rows(&rig).len() >= count).then_some(()));
        api.state().extend((newest - 300..=newest + 300).step_by(2));
        rig.wait("some more", || (rows(&rig).len() > count).then_some(()));
        rig.kill(0);
    }
    api.state().push(2299);
    let count = api.state().len();
    rig.wait("all charges", || (rows(&rig).len() >= count).then_some(()));
    rig.drain();
    assert_each_once(
        rows(&rig).iter().map(|row| row["amount"].as_u64().expect("an amount") - 1),
        count as u64,
    );
}

#[test]
fn graphql_gets_token_and_cursor_as_variables() {
    let api = Api::start((5, Value::Null), |(rows, last), request| {
        assert!(
            request.first_line.starts_with("POST ") && request.header("content-type") == "application/json"
        );
        assert!(request.json()["query"].as_str()?.starts_with("query($after"));
        *last = request.json()["variables"].take();
        let token = |n: usize| format!("\"{n}\\");
        let is_due = |n: &usize| {
            Some(&*time(*n)) >= last["since"].as_str() && Some(&*token(*n)) > last["after"].as_str()
        };
        let page: Vec<_> = (0..*rows).filter(is_due).take(2).collect();
        let nodes: Value =
            page.iter().map(|n| json!({"id": n, "title": "t", "updatedAt": time(*n)})).collect();
        let info = json!({"endCursor": token(*page.last()?), "hasNextPage": page.last()? + 1 < *rows});
        Some(Message::answer(200, json!({"data": {"issues": {"nodes": nodes, "pageInfo": info}}})))
    });
    let rig = example("graphql", &api, &[AS_JOB]);
    rig.ok(&RUN);
    api.state().0 = 9;
    rig.ok(&RUN);
    assert_each_once(written_to(&rig, "out/apis/graphql").iter().map(id), 9);
    assert_eq!(api.state().1, json!({"since": time(4), "after": "\"7\\"}));
}

#[test]
fn tokens_and_cursors_come_from_headers_and_last_records() {
    for settings in [
        "incremental: {nextHeader: X-Next, param: from}",
        "incremental: {nextField: id, param: from}",
        "paging: {by: token, nextHeader: X-Next, param: from}, incremental: {column: id}",
        "body: '{}', paging: {by: token, nextField: sort, param: /search_after}, incremental: {column: id}",
    ] {
        let api = Api::start(0, |rows: &mut usize, request| {
            let after = || serde_json::from_slice::<Value>(&request.body).ok()?["search_after"][0].as_u64();
            let first = request.param("from").unwrap_or(after().map_or(0, |n| n as usize + 1));
            let end = (first + 3).min(*rows);
            let page: Value = (first..end).map(|n| json!({"id": n, "sort": [n, 0]})).collect();
            Some(Message::answer(200, page).with("x-next", end))
        });
        let rig = Rig::new(Form::Run, &[]);
        rig.manifest(&format!(
            "mode: job\nsource: {{name: in, http: {{url: 'http://{}/', {settings}}}}}\n{TO_FILES}",
            api.address
        ));
        for rows in [7, 11] {
            *api.state() = rows;
            rig.ok(&RUN);
            assert_each_once(written(&rig).iter().map(id), rows as u64);
        }
    }
}

/// An identity provider, and a service that takes each of its tokens a number of times.
#[derive(Default)]
struct Protected {
    uses: usize,
    lifetime: f64,
    /// The remaining uses of each token.
    tokens: BTreeMap<String, usize>,
    refusals: usize,
    accounts: usize,
    received: Vec<Value>,
}

impl Protected {
    fn issue(&mut self, request: &Message) -> Message {
        assert_eq!(request.header("content-type"), "application/x-www-form-urlencoded");
        let form = String::from_utf8_lossy(&request.body);
        let is_known = match request.header("authorization") {
            "" => {
                form == "audience=shop&client_id=conveyor&client_secret=never%3Ashown&grant_type=client_credentials"
            }
            basic => {
                basic == format!("Basic {}", BASE64_STANDARD.encode("conveyor:never%3Ashown"))
                    && form == "grant_type=client_credentials&scope=accounts.read+contacts.read"
            }
        };
        if !is_known {
            return Message::answer(401, json!({"error": "invalid_client", "error_description": SECRET}));
        }
        let token = format!("hidden-token-{}", self.tokens.len());
        self.tokens.insert(format!("Bearer {token}"), self.uses);
        Message::answer(
            200,
            json!({"access_token": token, "token_type": "Bearer", "expires_in": self.lifetime}),
        )
    }

    fn answer(&mut self, request: &Message) -> Option<Message> {
        if request.first_line.starts_with("POST /token ") {
            return Some(self.issue(request));
        }
        let token = request.header("authorization");
        let Some(uses) = self.tokens.get_mut(token).filter(|uses| **uses > 0) else {
            self.refusals += 1;
            return Some(Message::answer(401, token));
        };
        *uses -= 1;
        if request.target().starts_with("/shops/") {
            return Some(Message::answer(200, json!({"city": "Oslo"})));
        } else if request.target().starts_with("/products/") {
            self.received.push(request.json()["city"].take());
            return Some(Message::answer(if request.json()["sku"] == "pot" { 422 } else { 200 }, token));
        }
        let first = request.param("$skiptoken").unwrap_or_else(|| {
            let filter = |n| format!("modified%20ge%20{}", time(n).replace(':', "%3A"));
            (0..60).find(|n| query(request, "$filter") == Some(&filter(*n))).expect("a valid filter")
        });
        let link = (first + 1 < self.accounts).then(|| format!("Accounts?$skiptoken={}", first + 1));
        let account = json!({"id": first, "active": true, "modified": time(first)});
        Some(Message::answer(200, json!({"value": [account], "@odata.nextLink": link})))
    }
}

fn protected(uses: usize, lifetime: f64) -> Api<Protected> {
    Api::start(Protected { uses, lifetime, accounts: 5, ..Protected::default() }, Protected::answer)
}

#[test]
fn odata_is_read_with_tokens_that_are_revoked_or_expire() {
    for (lifetime, refusals) in [(3600.0, 3), (0.000_001, 0), (0.0, 0)] {
        let api = protected(2, lifetime);
        let rig = example("odata", &api, &[AS_JOB]);
        rig.ok(&RUN);
        api.state().accounts = 8;
        rig.ok(&RUN);
        assert_each_once(written_to(&rig, "out/apis/odata").iter().map(id), 8);
        assert_eq!(api.state().refusals, refusals);
    }
}

#[test]
fn a_sink_and_a_lookup_use_tokens_and_no_message_shows_one() {
    let api = protected(0, 3600.0);
    for (client, words) in [("Id: conveyor", "Bearer ***"), ("Id: other", "`invalid_client`")] {
        let said = example("odata", &api, &[("Id: conveyor", client)]).refused(&["plan", MANIFEST]);
        assert!(said.contains(words) && !said.contains("hidden-") && !said.contains(SECRET), "{said}");
    }
    assert_eq!(api.state().refusals, 2, "a token is renewed once");
    api.state().uses = 9;
    let oauth = "oauth: {tokenUrl: 'https://api.example/token', clientId: conveyor, \
                 clientSecret: {secret: {env: CLIENT_SECRET}}, clientAuth: body, audience: shop}";
    let lookup = format!(
        "    - lookup: {{http: {{url: 'https://api.example/shops/{{shop}}', {oauth}}}, \
         schema: {{shop: string, city: string}}, on: {{shop: shop}}}}\n  sink:"
    );
    let rig = example("put", &api, &[("method: PUT", oauth), ("  sink:", &lookup)]);
    assert_eq!(rejected(&rig), ["http-rejected"]);
    assert!(rig.letters()[0]["message"].to_string().contains("Bearer ***"));
    assert_eq!(api.state().received, ["Oslo"; 3]);
}

#[test]
fn columns_are_escaped_in_urls_and_headers_and_batches_get_their_envelope() {
    let api = Api::start(BTreeSet::<String>::new(), |seen, request| {
        match request.json()["records"].as_array() {
            Some(rows) => {
                seen.extend(rows.iter().map(|row| format!("{} {}", request.header("x-shop"), row["stock"])))
            }
            None => seen.extend([request.first_line.replace(" HTTP/1.1", "")]),
        }
        Some(Message::answer(200, ""))
    });
    for (name, code, expected) in [
        ("envelope", "http-header-value", ["north 1", "north 4", "s%C3%BCd 12"]),
        ("put", "http-url-value", ["PUT /products/cup", "PUT /products/pot", "PUT /products/tea%2F1%20kg"]),
    ] {
        let rig = example(name, &api, &[]);
        add_products(&rig, &[("..", "two\r\nlines", 1)]);
        assert_eq!(rejected(&rig), [code]);
        assert_eq!(Vec::from_iter(std::mem::take(&mut *api.state())), expected);
    }
}

/// The stock of each document, which is mapped as a byte. The first attempt for an id gets 429 if the stock is even.
fn elasticsearch() -> Api<BTreeMap<String, Option<u64>>> {
    Api::start(BTreeMap::new(), |documents, request| {
        assert!(request.first_line.starts_with("POST /_bulk ") && request.body.ends_with(b"\n"));
        assert_eq!(
            [request.header("content-type"), request.header("authorization")],
            ["application/x-ndjson", SECRET]
        );
        let text = String::from_utf8_lossy(&request.body);
        let lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
        let (mut items, mut errors) = (Vec::new(), false);
        for pair in lines.chunks(2) {
            let (action, about) = pair[0].as_object()?.iter().next()?;
            let (index, id, stock) =
                (about["_index"].as_str()?, about["_id"].as_str()?, pair[1]["stock"].as_u64()?);
            assert!(matches!(action.as_str(), "index" | "create") && (1..=512).contains(&id.len()));
            let name = format!("{index}/{id}");
            let (is_first, stored) = (!documents.contains_key(&name), documents.entry(name).or_default());
            let (status, error) = match *stored {
                _ if stock > 127 => (400, Some("document_parsing_exception")),
                _ if is_first && stock.is_multiple_of(2) => (429, Some("es_rejected_execution_exception")),
                Some(_) if action == "create" => (409, Some("version_conflict_engine_exception")),
                _ => (stored.replace(stock).map_or(201, |_| 200), None),
            };
            errors |= error.is_some();
            let error = error.map(|name| json!({"type": name}));
            items.push(json!({action: {"_index": index, "_id": id, "status": status, "error": error}}));
        }
        Some(Message::answer(200, json!({"took": 1, "errors": errors, "items": items})))
    })
}

#[test]
fn bulk_items_are_stored_in_order_retried_or_rejected() {
    let api = elasticsearch();
    let rig = example("elasticsearch", &api, &[]);
    add_products(&rig, &[("cup", "süd", 11), ("big", "north", 999), ("", "north", 1), ("x", "a,b", 1)]);
    assert_eq!(rejected(&rig), ["http-bulk-value", "http-bulk-value", "http-rejected"]);
    assert!(json!(rig.letters()).to_string().contains("document_parsing_exception"));
    let expected = json!({
        "products-north/big": null, "products-north/pot": 1, "products-north/tea/1 kg": 4, "products-süd/cup": 11
    });
    assert_eq!(json!(*api.state()), expected);
}

#[test]
fn rows_without_a_key_keep_their_document_ids() {
    let api = elasticsearch();
    let rig = example("elasticsearch", &api, &[("key: [sku]", ""), ("bulk: {", "bulk: {action: create, ")]);
    rig.ok(&RUN);
    rig.ok(&["run", MANIFEST, "--reset"]);
    assert_eq!((api.state().values().flatten().sum::<u64>(), rig.letters().len()), (17, 0));
}

#[test]
fn settings_that_cannot_work_are_named() {
    let api = stripe();
    api.state().push(1);
    for (name, old, new, words) in [
        ("pipeline", ", unit: seconds", "", "incremental.unit"),
        ("pipeline", " id: id,", "", "incremental.id"),
        ("pipeline", "20/s", "0/s", "not a rate"),
        ("graphql", "/variables/after", "/query/after", "has no place"),
        ("odata", "$orderby", "$filter", "would replace"),
        ("odata", "00Z'", "00Z)'", "could change the meaning"),
        ("envelope", "{rows}", "\"{rows}\"", "in place of one value"),
        ("envelope", "X-Shop", "Host", "must not decide"),
        ("elasticsearch", "{shop}", "{store}", "not a column"),
    ] {
        let said = example(name, &api, &[(old, new)]).refused(&["plan", MANIFEST]);
        assert!(said.contains(words), "{said}");
    }
}
