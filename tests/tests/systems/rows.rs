//! Dead letters, replays and taps through the REST API of a real cluster.

use std::fs;
use std::ops::Range;
use std::path::Path;

use conveyor_cli::cluster::{Client, Target};
use conveyor_model::Result;
use conveyor_tests::cluster::{Cluster, Options};
use http::Method;
use serde_json::{Value, json};
use tempfile::TempDir;

const STRICT: &str = "{name: check, validate: {rules: {positive: n > 0}}}";
const LENIENT: &str = "{name: check, validate: {rules: {positive: n > -5}}}";
const FOLDER: &str = "sink: {name: out, file: {path: out/, format: ndjson}}";
const FILES: &str = "source: {name: in, file: {path: 'in/*.csv'}, schema: {id: int64, n: int64}}";

fn start(routers: u32, sidecars: u32) -> (TempDir, Cluster) {
    let folder = tempfile::tempdir().expect("a folder");
    fs::create_dir(folder.path().join("in")).expect("a folder");
    let settings = vec![("TMPDIR".to_owned(), folder.path().display().to_string())];
    let cluster =
        Cluster::start(&Options { routers, sidecars, settings, ..Options::default() }, folder.path());
    (folder, cluster.expect("a cluster"))
}

fn apply(cluster: &Cluster, name: &str, spec: &str) {
    let text = format!(
        "apiVersion: etl.router/v1\nkind: Sink\nmetadata: {{name: failures}}\nspec: {{blackhole: {{}}}}\n---\n\
         apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: {name}}}\n\
         spec: {{checkpoint: {{interval: 200ms}}, dlq: {{maxRatio: 1.0, sink: failures}}, {spec}}}\n"
    );
    let path = cluster.folder().join("pipeline.yaml");
    fs::write(&path, text).expect("a manifest");
    cluster.apply(&path).expect("it is applied");
}

/// A POST if there is a body, otherwise a GET. `path` starts with the pipeline's name.
fn send(cluster: &Cluster, role: &str, path: &str, body: Option<Value>) -> Result<Value> {
    let (ca, token_file) = (Some(cluster.cert("ca.crt")), Some(cluster.cert(&format!("{role}.token"))));
    let client = Client::new(&Target { endpoints: cluster.endpoints().to_vec(), ca, token_file })?;
    let method = if body.is_some() { Method::POST } else { Method::GET };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    Ok(runtime
        .block_on(client.send(method, &format!("/v1/pipelines/default/{path}"), body.as_ref(), None))?
        .body)
}

fn get(cluster: &Cluster, route: &str) -> Result<Value> {
    send(cluster, "admin", &format!("p/dead-letters/{route}"), None)
}

fn post(cluster: &Cluster, route: &str, body: Value) -> Result<Value> {
    send(cluster, "admin", &format!("p/dead-letters/{route}"), Some(body))
}

#[track_caller]
fn code(answer: Result<Value>) -> &'static str {
    answer.expect_err("it is refused").code()
}

/// Adds an input file whose rows have these ids and this `n`.
fn add(folder: &Path, ids: Range<u64>, n: &str) {
    let rows: String = ids.clone().map(|id| format!("{id},{n}\n")).collect();
    fs::write(folder.join("new"), format!("id,n\n{rows}")).expect("a file");
    fs::rename(folder.join("new"), folder.join(format!("in/{}{n}.csv", ids.start))).expect("a name");
}

fn wait_for_open(cluster: &Cluster, letters: u64) {
    let open = |c: &Cluster| {
        get(c, "groups").ok()?["items"].as_array()?.iter().map(|g| g["open"].as_u64()).sum::<Option<u64>>()
    };
    cluster
        .wait("the open dead letters", |c| open(c).filter(|open| *open == letters))
        .expect("they are counted");
}

fn wait_for_end(cluster: &Cluster) -> Value {
    cluster
        .wait("the replay", |c| get(c, "replay").ok().filter(|s| s["state"] != "running"))
        .expect("it ends")
}

/// The ids in the output, sorted.
fn output(folder: &Path) -> Vec<u64> {
    let files =
        fs::read_dir(folder.join("out")).into_iter().flatten().map(|file| file.expect("an entry").path());
    let text: String =
        files.filter(|file| file.is_file()).map(|file| fs::read_to_string(file).expect("text")).collect();
    let id = |line| serde_json::from_str::<Value>(line).expect("JSON")["id"].as_u64().expect("an id");
    let mut ids: Vec<u64> = text.lines().map(id).collect();
    ids.sort_unstable();
    ids
}

/// The rows of an answer as objects.
fn objects(answer: &Value) -> Vec<Value> {
    let names =
        answer["columns"].as_array().expect("columns").iter().map(|c| c["name"].as_str().expect("a name"));
    let object = |row: &Value| names.clone().zip(row.as_array().expect("values").clone()).collect();
    answer["rows"].as_array().expect("rows").iter().map(object).collect()
}

#[test]
fn dead_letters_are_listed_queried_corrected_replayed_and_purged() {
    let (folder, cluster) = start(1, 1);
    let (at, cluster) = (folder.path(), &cluster);
    add(at, 0..1500, "-1");
    apply(cluster, "p", &format!("mode: streaming, {FILES}, steps: [{STRICT}], {FOLDER}"));
    wait_for_open(cluster, 1500);
    add(at, 1500..1501, "x");
    wait_for_open(cluster, 1501);
    let newest = get(cluster, "rows?limit=2").expect("rows");
    let mut letters = objects(&newest);
    assert_eq!(
        json!([letters[0]["raw"], letters[1]["row_json"], newest["truncated"]]),
        json!(["1500,x", r#"{"id":1499,"n":-1}"#, true])
    );
    for (filter, rows) in
        [("step_id=in", 1), ("code=x'%20OR%20'a'='a", 0), ("step_id=check&where=position%3C12", 2)]
    {
        assert_eq!(objects(&get(cluster, &format!("rows?{filter}")).expect("rows")).len(), rows, "{filter}");
    }
    check_sql(cluster);
    check_taps_and_permissions(cluster);

    assert_eq!(code(get(cluster, "replay")), "no-replay");
    for (at, column, lossy) in [(0, "raw", " \n"), (1, "row_json", r#"{"idd": 1}"#), (1, "row_json", "{")] {
        let mut letter = letters[at].clone();
        letter[column] = lossy.into();
        assert_eq!(
            code(post(cluster, "replay?validate_only=true", json!({"corrections": [letter]}))),
            "correction-unfit"
        );
    }
    letters[0]["raw"] = "1500,1".into();
    post(cluster, "replay", json!({"corrections": letters})).expect("it starts");
    let status = wait_for_end(cluster);
    assert_eq!([&status["selected"], &status["written"], &status["failed"]], [2, 1, 1], "{status}");
    apply(cluster, "p", &format!("mode: streaming, {FILES}, steps: [{LENIENT}], {FOLDER}"));
    cluster.run(&["pause", "p"]).expect("it pauses");
    assert_eq!(post(cluster, "replay?validate_only=true", json!({})).expect("a dry run")["selected"], 1500);
    assert_eq!(output(at), [1500]);
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| {
                post(cluster, "replay", json!({})).map_err(|e| assert_eq!(e.code(), "replay-running"))
            });
        }
    });
    assert_eq!(wait_for_end(cluster)["state"], "finished");
    assert_eq!(output(at), Vec::from_iter(0..1501));
    assert_eq!(get(cluster, "rows").expect("rows")["rows"], json!([]));
    for route in ["purge?validate_only=true", "purge"] {
        assert_eq!(post(cluster, route, json!({"stepId": "check"})).expect("a purge")["rows"], 1501);
    }
    assert_eq!(objects(&get(cluster, "rows?all=true").expect("rows")).len(), 1);
}

fn check_sql(cluster: &Cluster) {
    let query = |sql: &str| post(cluster, "query", json!({"sql": sql}));
    let grouped = "WITH recent AS (SELECT * FROM dead_letters WHERE failed_at > now() - INTERVAL '1 day') \
                   SELECT operator_id || ':' || attempts, count(*) FROM recent GROUP BY 1 ORDER BY 2";
    assert_eq!(query(grouped).expect("rows")["rows"], json!([["in:1", 1], ["check:1", 1500]]));
    let most =
        query("SELECT regexp_match(row_json, '[0-9]+')[1] AS id FROM dead_letters ORDER BY position DESC")
            .expect("rows");
    assert_eq!(
        json!([objects(&most).len(), most["rows"][0][0], most["truncated"]]),
        json!([1000, "1499", true])
    );
    let grown = |from: &str| {
        (0..6).fold(from.to_owned(), |text, _| format!("replace({text}, 'c', '{}')", "c".repeat(100)))
    };
    for (sql, expected) in [
        ("COPY dead_letters TO 'copy.csv'", "not-a-select"),
        ("CREATE EXTERNAL TABLE t STORED AS CSV LOCATION 'in/'", "not-a-select"),
        ("SET datafusion.catalog.information_schema = true", "not-a-select"),
        ("SELECT * FROM 'in/0-1.csv'", "unknown-table"),
        ("SELECT * FROM information_schema.tables", "unknown-table"),
        ("SELECT * INTO t FROM dead_letters", "sql-restricted"),
        ("SELECT repeat('x', 2000000000)", "sql-restricted"),
        ("SELECT count(*) FROM range(1000000000000)", "sql-restricted"),
        ("SELECT count(*) FROM dead_letters a, dead_letters b", "sql-restricted"),
        (
            "WITH RECURSIVE r AS (SELECT 1 AS n UNION ALL SELECT n FROM r) SELECT max(n) FROM r",
            "sql-restricted",
        ),
        (&format!("SELECT {}1", "(".repeat(2000)), "too-deep"),
        (&format!("SELECT {}", grown("'c'")), "query-failed"),
        (&format!("SELECT max({}) FROM dead_letters", grown("operator_id")), "query-failed"),
        (
            &format!(
                "SELECT count(DISTINCT replace('{}', 'c', row_json || row_json)) FROM dead_letters",
                "c".repeat(4000)
            ),
            "memory-exhausted",
        ),
    ] {
        assert_eq!(code(query(sql)), expected, "{sql}");
    }
    assert_eq!(
        query(&format!("SELECT 0{}", "+1".repeat(200))).expect("the longest chain")["rows"],
        json!([[200]])
    );
    assert_eq!(code(post(cluster, "purge", json!({"where": "repeat(code, 99999) = ''"}))), "sql-restricted");
}

fn check_taps_and_permissions(cluster: &Cluster) {
    let spec = "mode: job, laterRuns: incremental, source: {name: in, generator: {rows: 100000000, rowsPerSecond: 50}}, \
                steps: [{name: check, validate: {rules: {even: id % 2 = 0}}}], sink: {name: out, file: {path: one.csv}}";
    apply(cluster, "live", spec);
    let graph = send(cluster, "admin", "live/graph", None).expect("a graph");
    let links = graph["links"].as_array().expect("links");
    assert_eq!(links.len(), 4, "a fused link, an edge, and two with dead letters");
    for link in links.iter().filter(|link| link["from"] != "sink:out") {
        let id = link["id"].as_str().expect("an id");
        let path = format!("live/tap?limit=2&link={}", id.replace('>', "%3E").replace('#', "%23"));
        let tapped = |c: &Cluster| send(c, "admin", &path, None).ok().filter(|rows| objects(rows).len() == 2);
        cluster.wait("tapped rows", tapped).expect("they pass");
        let is_protected = link["fused"] == true || id.ends_with("#dead-letters");
        let refused = send(cluster, "viewer", &path, None).err().map(|error| error.code());
        assert_eq!(refused, is_protected.then_some("permission-denied"), "{id}");
        for role in ["viewer", "admin"].into_iter().filter(|_| link["fused"] == false) {
            let mut flight = cluster.ctl(&["tap", "live", id, "--limit", "1"]).expect("a command");
            let ended = flight
                .env("CONVEYOR_TOKEN_FILE", cluster.cert(&format!("{role}.token")))
                .output()
                .expect("it runs");
            assert_eq!(ended.status.success(), role == "admin" || !is_protected, "{id}: {ended:?}");
        }
    }
    assert_eq!(code(send(cluster, "admin", "live/tap?link=sink:out", None)), "unknown-link");
    send(cluster, "viewer", "p/dead-letters/groups", None).expect("counts hold no values");
    assert_eq!(code(send(cluster, "viewer", "p/dead-letters/rows", None)), "permission-denied");
    cluster.run(&["pause", "live"]).expect("it pauses");
    cluster.wait_phase("live", "paused").expect("it is paused");
    let replay = send(cluster, "admin", "live/dead-letters/replay?validate_only=true", Some(json!({})));
    assert_eq!(code(replay), "replay-too-early");
}

#[test]
fn a_replay_outlives_the_leader_and_another_sidecar_finishes_it_after_a_kill() {
    const LETTERS: u64 = 50_000;
    let (folder, mut cluster) = start(3, 2);
    let at = folder.path();
    let spec = |check: &str, rate: u32, sidecar: u32| {
        format!(
            "mode: streaming, placement: {{labels: {{name: sidecar-{sidecar}}}}}, {FILES}, {FOLDER}, steps: [{check}, \
             {{name: slow, rate_limit: {{rowsPerSecond: {rate}, burst: 1}}}}, {{name: once, dedupe: {{key: [id]}}}}]"
        )
    };
    // The pipeline has the key of the last dead letter, so a replay must drop that row.
    add(at, LETTERS - 1..LETTERS, "1");
    add(at, 0..LETTERS, "-1");
    apply(&cluster, "p", &spec(STRICT, 700, 1));
    wait_for_open(&cluster, LETTERS);
    cluster.wait("the good row", |_| output(at).pop()).expect("it is committed");
    // At this rate the replay would take more than a minute.
    apply(&cluster, "p", &spec(LENIENT, 700, 1));
    assert_eq!(post(&cluster, "replay", json!({})).expect("it starts")["state"], "running");
    let leader = cluster.leader().expect("a leader");
    cluster.routers[leader].kill().expect("it ends");
    cluster.wait("committed rows", |_| (output(at).len() > 1).then_some(())).expect("the replay goes on");
    assert_eq!(
        cluster.wait("a new leader", |c| get(c, "replay").ok()).expect("a status")["state"],
        "running"
    );
    for route in ["replay", "purge"] {
        assert_eq!(code(post(&cluster, route, json!({}))), "replay-running");
    }

    cluster.sidecars[0].kill().expect("it ends");
    apply(&cluster, "p", &spec(LENIENT, 1_000_000, 2));
    let mut local = cluster.ctl(&["dlq", "replay", "-f"]).expect("a command");
    let local = local.arg(cluster.folder().join("pipeline.yaml")).current_dir(at).output().expect("it runs");
    assert!(String::from_utf8_lossy(&local.stderr).contains("replaying in the dashboard"), "{local:?}");
    assert_eq!(wait_for_end(&cluster)["state"], "failed");
    post(&cluster, "replay", json!({})).expect("it starts");
    let status = wait_for_end(&cluster);
    assert_eq!(status["state"], "finished", "{status}");
    assert!((1..LETTERS).contains(&status["selected"].as_u64().expect("a count")), "{status}");
    assert_eq!(output(at), Vec::from_iter(0..LETTERS));
    wait_for_open(&cluster, 0);
}

#[test]
fn pushed_rows_stay_open_over_resets_and_viewers_see_nothing_unmasked() {
    let (folder, cluster) = start(1, 1);
    let cluster = &cluster;
    let address = conveyor_tests::servers::free_address().expect("a port");
    let spec = |check: &str| {
        format!(
            "source: {{name: in, http: {{listen: '{address}'}}, schema: {{id: int64, n: int64, url: string}}}}, \
             steps: [{check}, {{name: once, dedupe: {{key: [id]}}}}, {{filter: \"url <> 'https://a.invalid/?key=sesame'\"}}, \
             {{mask: {{url: redact}}}}, {{select: [id, n, url]}}], {FOLDER}"
        )
    };
    let push = |id: u64, n: i64, bytes: usize| {
        let file = folder.path().join("body");
        std::fs::write(&file, json!({"id": id, "n": n, "url": "u".repeat(bytes)}).to_string())
            .expect("a body");
        let sent = |_: &Cluster| {
            let mut curl = std::process::Command::new("curl");
            curl.args([
                "--silent",
                "--fail",
                "--noproxy",
                "*",
                "-H",
                "Content-Type: application/json",
                "--data-binary",
            ]);
            curl.arg(format!("@{}", file.display()))
                .arg(address.to_string())
                .output()
                .ok()
                .filter(|it| it.status.success())
        };
        cluster.wait("an accepted row", sent).expect("it listens");
    };
    apply(cluster, "p", &spec(STRICT));
    for (id, bytes) in [(1, 1), (2, 1 << 20)] {
        push(id, -1, bytes);
        wait_for_open(cluster, id);
        cluster
            .run(&[
                "apply",
                &cluster.folder().join("pipeline.yaml").display().to_string(),
                "--reset",
                "--wait",
                "90s",
            ])
            .expect("a reset");
    }
    push(3, -1, 1);
    wait_for_open(cluster, 3);
    let large = objects(&get(cluster, "rows").expect("rows")).remove(1);
    assert!(
        large["status"] == "open" && large["row_json"].is_null() && large["preview"].is_string(),
        "{large}"
    );
    apply(cluster, "p", &spec(LENIENT));
    for (body, selected) in [(json!({"corrections": [large]}), 1), (json!({}), 2)] {
        post(cluster, "replay", body).expect("it starts");
        assert_eq!(wait_for_end(cluster)["selected"], selected);
    }
    push(2, 1, 1);
    push(4, 1, 1);
    cluster.wait("the last row", |_| output(folder.path()).contains(&4).then_some(())).expect("written");
    assert_eq!(output(folder.path()), [1, 2, 3, 4]);
    check_what_viewers_see(cluster);
}

fn check_what_viewers_see(cluster: &Cluster) {
    assert_eq!(code(send(cluster, "viewer", "p/tap?link=in-%3Eonce", None)), "permission-denied");
    let mut tap = cluster.ctl(&["tap", "p", "in->once", "--limit", "1"]).expect("a command");
    let refused = tap.env("CONVEYOR_TOKEN_FILE", cluster.cert("viewer.token")).output().expect("it runs");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("permission"), "{refused:?}");
    for (role, route) in [("admin", "p/manifest"), ("viewer", "p/manifest"), ("viewer", "p/plan")] {
        let shown = send(cluster, role, route, None).expect("an answer").to_string();
        assert_eq!(shown.contains("sesame"), role == "admin", "{shown}");
    }
}
