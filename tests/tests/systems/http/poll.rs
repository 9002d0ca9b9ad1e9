//! The polling source, alone and with the HTTP sink.

use std::collections::HashSet;
use std::sync::Arc;

use arrow::datatypes::{DataType, Field};
use conveyor_connectors::conformance::{SourceCase, check_source};
use conveyor_connectors::http::HttpSource;
use serde_json::{Value, json};

use super::peer::{Api, Message};
use super::sink::Target;
use super::{QUICK, TO_FILES, assert_in_order, block_on, id, written};
use crate::rig::{Form, MANIFEST, Rig, Sizes, Turn, assert_each_once};

/// Records `0..rows`, of which three share each value of `at`, in all kinds of paging.
pub(super) struct Table {
    pub(super) rows: usize,
    pub(super) page: usize,
    /// The record whose `key` is text.
    pub(super) bad: Option<usize>,
}

impl Table {
    pub(super) fn start(self) -> Api<Self> {
        Api::start(self, |table, request| {
            let by_page = request.param("page").map(|page| (page - 1) * table.page);
            let named = request.param("token").or(request.param("offset")).or(by_page);
            let first = named.unwrap_or(3 * request.param("since").unwrap_or(0));
            let end = table.rows.min(first + table.page);
            let key = |id| if table.bad == Some(id) { json!("x") } else { json!(id % 16) };
            let items: Value =
                (first..end).map(|id| json!({"id": id, "key": key(id), "at": id / 3})).collect();
            let next = (end < table.rows).then_some(end);
            let answer = Message::answer(200, json!({"data": {"items": items}, "next": next}));
            Some(match next {
                Some(next) => {
                    answer.with("link", format!("</>; rel=\"first\", </?token={next}>; rel=\"next\""))
                }
                None => answer.gzip(),
            })
        })
    }
}

fn source<S>(api: &Api<S>, settings: &str) -> String {
    let http = format!("url: 'http://{}/', records: /data/items, {settings}", api.address);
    format!("{QUICK}\nsource: {{name: in, http: {{{http}}}, schema: {{id: int64, key: int64, at: int64}}}}")
}

#[test]
fn every_kind_of_paging_conforms() {
    let check = |mut config: Value| {
        let api = Table { rows: 20, page: 7, bad: Some(6) }.start();
        config["url"] = format!("http://{}/", api.address).into();
        config["records"] = "/data/items".into();
        let case = SourceCase::new(Arc::new(HttpSource), config)
            .declare(vec![Field::new("key", DataType::Int64, true).into()]);
        block_on(check_source(&case.expect_rows(19).expect_rejected(1)));
    };
    std::thread::scope(|scope| {
        for config in [
            json!({"paging": {"by": "link"}}),
            json!({"paging": {"by": "page"}}),
            json!({"paging": {"by": "offset"}, "incremental": {"column": "at"}}),
            json!({"paging": {"by": "token", "next": "next"}, "incremental": {"column": "at", "param": "since"}}),
            json!({"incremental": {"column": "at", "param": "since", "id": "id"}}),
        ] {
            scope.spawn(move || check(config));
        }
    });
}

#[test]
fn a_job_that_runs_again_reads_what_is_new() {
    let (api, rig) = (Table { rows: 0, page: 7, bad: Some(18) }.start(), Rig::new(Form::Run, &[]));
    let spec = format!("mode: job\n{}\n{TO_FILES}", source(&api, "incremental: {column: at, param: since}"));
    rig.manifest(&spec);
    for rows in [20, 20, 21, 40] {
        api.state().rows = rows;
        rig.ok(&["run", MANIFEST]);
        assert_each_once(written(&rig).iter().map(id).chain([18]), rows as u64);
    }
    assert_eq!(rig.letters().len(), 1, "a bad record is a dead letter once");
    rig.manifest(&spec.replace("key: int64", "key: string"));
    rig.replay();
    assert_each_once(written(&rig).iter().map(id), 40);
    rig.manifest(&spec.replace("column: at", "column: id").replace("param: since}", "}, paging: {by: link}"));
    assert!(rig.refused(&["run", MANIFEST]).contains("state-would-be-lost"));
    rig.ok(&["run", MANIFEST, "--accept-state-loss"]);
    assert_eq!(written(&rig).len(), 40 + 39);
}

#[test]
fn settings_that_do_not_fit_the_server_are_named() {
    let api = Table { rows: 20, page: 7, bad: None }.start();
    let other = Api::start(0, |asked, _| {
        *asked += 1;
        None
    });
    let links = Api::start(other.address, |other, _| {
        Some(Message::answer(200, json!({"data": {"items": []}, "next": format!("http://{other}/")})))
    });
    let moved = Api::start(other.address, |other, _| {
        Some(Message::answer(302, "").with("location", format!("http://{other}/")))
    });
    for (source, words) in [
        (source(&api, "paging: {by: page, param: p}"), "returns the same records"),
        (source(&api, "incremental: {column: updated}"), "http-cursor"),
        (source(&api, "incremental: {column: at, start: '2026-01-01'}"), "cannot be compared"),
        (source(&api, "maxBodyBytes: 20"), "maxBodyBytes"),
        (source(&api, "bufferBytes: 20"), "has no meaning with `url`"),
        (source(&api, "").replace("/data/items", "items"), "nothing at `items`"),
        (source(&links, "paging: {by: link, next: next}"), "not on the same server"),
        (source(&moved, ""), "redirects to"),
    ] {
        let rig = Rig::new(Form::Run, &[]);
        rig.manifest(&format!("mode: job\n{source}\n{TO_FILES}"));
        let said = rig.refused(&["run", MANIFEST]);
        assert!(said.contains(words), "{said}");
    }
    assert_eq!(*other.state(), 0);
    for (settings, warning) in
        [("", "links to a next page"), ("paging: {by: token, next: nxt}", "has no `nxt`")]
    {
        let rig = Rig::new(Form::Run, &[]);
        rig.manifest(&format!("mode: job\n{}\n{TO_FILES}", source(&api, settings)));
        let said = rig.refused(&["run", MANIFEST]);
        assert!(said.contains("allowPartial") && written(&rig).is_empty(), "{said}");
        rig.manifest(&format!(
            "mode: job\n{}\n{TO_FILES}",
            source(&api, &format!("allowPartial: true, {settings}"))
        ));
        assert!(rig.ok(&["run", MANIFEST]).stderr.contains(warning), "{warning}");
    }
}

#[test]
fn pages_before_a_failure_are_written_and_passing_failures_are_waited_for() {
    let troubles = vec![
        Message::answer(200, json!({"message": "the account is closed"})),
        Message::answer(200, json!({"errors": ["Throttled"], "data": null})),
        Message::answer(200, json!({"errors": ["timeout"], "data": {"items": [{"id": 3}]}})),
        Message::answer(529, ""),
        Message::answer(403, "").with("x-ratelimit-remaining", 0).with("x-ratelimit-reset", 0),
    ];
    let api = Api::start(troubles, |troubles, request| {
        let page = request.param("page")?;
        let trouble = if page == 2 { troubles.pop() } else { None };
        // Each page begins with the last record of the one before, and the names are in Latin-1.
        let items: Value = (2 * page - 2..=2 * page).map(|id| json!({"id": id, "name": "Å"})).collect();
        let body: Vec<u8> = json!({"data": {"items": items}}).to_string().chars().map(|c| c as u8).collect();
        let answer = Message::answer(200, "")
            .with("content-type", "application/json; charset=latin1")
            .with_body(&body);
        trouble.or(Some(if page < 4 { answer } else { Message::answer(200, json!({"data": {}})) }))
    });
    let rig = Rig::new(Form::Run, &[]);
    let source = source(&api, "paging: {by: page}, incremental: {column: id}").replace("200ms", "1h");
    rig.manifest(&format!("mode: job\n{source}\n{TO_FILES}"));
    let said = rig.refused(&["run", MANIFEST]);
    assert!(said.contains("http-error-body") && said.contains("the account is closed"), "{said}");
    assert_each_once(written(&rig).iter().map(id), 3);
    rig.manifest(&format!("mode: job\n{}\n{TO_FILES}", source.replace("/',", "/?size=3',")));
    assert!(rig.refused(&["run", MANIFEST]).contains("edited during a poll"));
    rig.manifest(&format!("mode: job\n{source}\n{TO_FILES}"));
    rig.ok(&["run", MANIFEST]);
    assert_each_once(written(&rig).iter().map(id), 7);
    assert!(written(&rig).iter().all(|row| row["name"] == "Å"));
}

/// Polled rows go to files, exactly once, and to a server that can detect duplicates.
fn under_kills(form: Form) {
    let (sizes, mut rig) = (Sizes::from_env(), Rig::new(form, &[]));
    let (mut api, mut target) = (Table { rows: 0, page: 200, bad: None }.start(), Target::default().start());
    let source =
        source(&api, "pollInterval: 300ms, paging: {by: link}, incremental: {column: at, param: since}");
    let hook = format!(
        "{{name: hook, http: {{url: 'http://{}/', key: [key], idField: _id, concurrency: 2}}}}",
        target.address
    );
    rig.manifest(&format!(
        "{source}\nplacement: {{spread: true}}\nsinks: [{hook}, {}]",
        TO_FILES.trim_start_matches("sink: ")
    ));
    rig.start();
    rig.storm(sizes, |turn| match turn {
        Turn::Feed(ids) => api.state().rows = ids.end as usize,
        Turn::Restart => {
            api.stop();
            api.resume();
            target.stop();
            target.resume();
        }
    });
    rig.wait("all rows", || (written(&rig).len() as u64 >= sizes.rows).then_some(()));
    let (sent, rows) = (target.state().rows.len(), sizes.rows + 10);
    rig.kill(0);
    target.stop();
    api.state().rows = rows as usize;
    rig.wait("the reason", || rig.waits().filter(|why| why.contains("Connection refused")));
    target.resume();
    rig.wait("the last rows", || (written(&rig).len() as u64 >= rows).then_some(()));
    rig.drain();
    assert_each_once(written(&rig).iter().map(id), rows);
    let (all, mut seen) = (&target.state().rows, HashSet::new());
    assert!(all[sent..].iter().all(|row| id(row) >= sizes.rows), "committed rows are never sent again");
    let first: Vec<_> = all.iter().filter(|row| seen.insert(&row["_id"])).map(id).collect();
    assert_in_order(first.clone());
    assert_each_once(first, rows);
}

#[test]
fn polled_rows_arrive_under_kills_in_run() {
    under_kills(Form::Run);
}

#[test]
fn polled_rows_arrive_under_kills_in_a_cluster() {
    under_kills(Form::Cluster);
}
