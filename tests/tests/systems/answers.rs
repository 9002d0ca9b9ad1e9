//! What a real cluster reports to users: which processes are present, and what happened to failed rows.

use std::path::{Path, PathBuf};

use conveyor_tests::binary;
use conveyor_tests::cluster::{Cluster, Options};
use conveyor_tests::failure::succeed;
use serde_json::Value;

/// Asserts that `conveyorctl` fails with this exit code and prints all these texts.
fn refused(cluster: &Cluster, line: &[&str], code: i32, told: &[&str]) {
    let (ended, said) = cluster.refused(line).expect("a refusal");
    assert_eq!(ended, Some(code), "{line:?}: {said}");
    told.iter().for_each(|part| assert!(said.contains(part), "{line:?} does not say `{part}`: {said}"));
}

/// The text output of `conveyorctl`.
fn shown(cluster: &Cluster, line: &[&str]) -> String {
    String::from_utf8(cluster.run(line).expect("it is done").stdout).expect("text")
}

/// The line of a table that begins with this.
fn row(table: &str, first: &str) -> String {
    let found = table.lines().find(|line| line.split_whitespace().next() == Some(first));
    found.unwrap_or_else(|| panic!("no {first}: {table}")).to_owned()
}

#[test]
fn a_router_that_is_dead_is_shown_and_without_a_majority_it_is_said_who_is_missing() {
    let folder = tempfile::tempdir().expect("a folder");
    std::fs::write(folder.path().join("numbers.csv"), "n\n1\n").expect("the input");
    let options = Options { routers: 3, sidecars: 1, ..Options::default() };
    let mut cluster = Cluster::start(&options, folder.path()).expect("a cluster");
    let leader = cluster.leader().expect("a leader");
    let [first, second] = [1, 2].map(|n| (leader + n) % 3);
    let number = |router: usize| (router + 1).to_string();
    let table = shown(&cluster, &["cluster", "status"]);
    assert!(row(&table, &number(leader)).contains("leads"), "{table}");
    assert!(row(&table, &number(first)).contains("answers"), "{table}");
    // Every router has its own lines, whichever is the leader.
    let of_follower = format!("router {}", number(first));
    let lines = cluster.json(&["logs", "--process", &of_follower]).expect("lines");
    let all = lines.as_array().expect("a list");
    assert!(!all.is_empty() && all.iter().all(|line| line["process"] == of_follower.as_str()), "{lines}");

    cluster.routers[first].kill().expect("it ends");
    let router = cluster
        .wait("the news of its death", |c| {
            let status = c.get("/v1/cluster").ok()?;
            let router = status["routers"].as_array()?.iter().find(|r| r["id"] == first + 1)?.clone();
            (router["answers"] == false).then_some(router)
        })
        .expect("the leader knows");
    assert!(router["silentSeconds"].is_u64() && router["lagEntries"].is_u64(), "{router}");
    let table = shown(&cluster, &["cluster", "status"]);
    assert!(row(&table, &number(first)).contains("silent for"), "{table}");
    assert!(row(&table, &number(second)).contains("answers"), "{table}");

    cluster.apply(&manifest(folder.path(), 0)).expect("the pipeline is taken");
    for (namespace, found) in [("default", 1), ("other", 0)] {
        let all = cluster.json(&["get", "-n", namespace]).expect("a list");
        assert_eq!(all.as_array().map(Vec::len), Some(found), "{all}");
    }
    // An unknown name is an error, not an empty list.
    refused(&cluster, &["logs", "nobody"], 2, &["unknown-pipeline", "default/nobody"]);
    refused(&cluster, &["logs", "--process", "router 9"], 2, &["unknown-process"]);
    let nowhere = folder.path().join("nowhere").display().to_string();
    refused(&cluster, &["backup", "list", "--at", &nowhere], 2, &["no-backups", &nowhere]);

    cluster.routers[second].kill().expect("it ends");
    let address = |router: usize| cluster.endpoints()[router].trim_start_matches("https://").to_owned();
    let [here, gone, gone_too] = [leader, first, second].map(address);
    refused(&cluster, &["get"], 3, &["no-leader", &format!("that answer: {here};"), &gone, &gone_too]);
    cluster.routers[first].start().expect("it starts");
    cluster.wait("a leader", |c| c.run(&["get"]).ok()).expect("two of three are a majority");
}

#[test]
fn a_sidecar_keeps_nothing_of_a_deleted_pipeline_and_its_name_to_itself() {
    let folder = tempfile::tempdir().expect("a folder");
    let at = folder.path();
    std::fs::write(at.join("numbers.csv"), "n\n1\n").expect("the input");
    std::fs::write(at.join("out"), "no folder").expect("a file where the sink wants a folder");
    let cluster =
        Cluster::start(&Options { routers: 1, sidecars: 1, ..Options::default() }, at).expect("a cluster");
    cluster.apply(&manifest(at, 0)).expect("the pipeline is taken");
    let failed = |c: &Cluster| c.status("strict").ok()?["lastFailure"].as_str().map(drop);
    cluster.wait("a failure", failed).expect("nothing can be written");
    cluster.run(&["delete", "strict"]).expect("it is deleted");
    let sidecar = |c: &Cluster| Some(c.get("/v1/sidecars").ok()?["items"][0].clone());
    let idle = |c: &Cluster| sidecar(c)?["pipelines"].as_array()?.is_empty().then_some(());
    cluster.wait("an idle sidecar", idle).expect("nothing of it is left");

    let boot = sidecar(&cluster).expect("a sidecar")["boot"].clone();
    let log = at.join("second.log");
    let settings = cluster.sidecars[0].settings().iter().filter(|(name, _)| name != "ADVERTISE_ADDRESS");
    let mut second = binary::command().expect("conveyorctl builds");
    second.arg("-v").arg("sidecar").envs(settings.cloned()).env("GRPC_PORT", "0").env("HTTP_PORT", "0");
    let to = || std::fs::File::options().create(true).append(true).open(&log).expect("a log");
    let mut second = second.stdout(to()).stderr(to()).spawn().expect("it starts");
    let told = |_: &Cluster| {
        std::fs::read_to_string(&log).ok()?.contains("is already called sidecar-1").then_some(())
    };
    let refused = cluster.wait("a refusal", told);
    second.kill().and_then(|()| second.wait()).expect("it ends");
    refused.expect("two sidecars of one name push each other out");
    assert_eq!(sidecar(&cluster).expect("a sidecar")["boot"], boot, "the first one stays");
}

/// A pipeline whose rows fail unless they are above `least`.
fn manifest(folder: &Path, least: i64) -> PathBuf {
    let text = format!(
        "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: strict}}\nspec:\n  checkpoint: {{interval: 100ms}}\n  \
         source:\n    name: numbers\n    file: {{path: '{0}/numbers.csv', format: csv}}\n    schema: {{n: int64}}\n  steps:\n    \
         - {{name: large, validate: {{rules: {{large: n > {least}}}}}}}\n  sink:\n    name: copies\n    file: {{path: '{0}/out', format: \
         ndjson}}\n  dlq: {{maxRatio: 1.0}}\n",
        folder.display()
    );
    let path = folder.join(format!("above{least}.yaml"));
    std::fs::write(&path, text).expect("a manifest");
    path
}

/// Numbers in the target, in order.
fn written(folder: &Path) -> Vec<i64> {
    let mut all = Vec::new();
    for entry in std::fs::read_dir(folder.join("out")).into_iter().flatten().flatten() {
        if entry.path().extension().is_some_and(|e| e == "ndjson") {
            let text = std::fs::read_to_string(entry.path()).expect("a published file");
            let number = |line: &str| serde_json::from_str::<Value>(line).expect("a row")["n"].as_i64();
            all.extend(text.lines().map(|line| number(line).expect("a number")));
        }
    }
    all.sort_unstable();
    all
}

#[test]
fn a_job_that_has_finished_tells_what_it_did_and_its_name_is_remembered() {
    let folder = tempfile::tempdir().expect("a folder");
    let at = folder.path();
    std::fs::write(at.join("numbers.csv"), "n\n1\n2\n3\n4\n5\n").expect("the input");
    let cluster =
        Cluster::start(&Options { routers: 1, sidecars: 1, ..Options::default() }, at).expect("a cluster");
    let text = std::fs::read_to_string(manifest(at, 3)).expect("a manifest");
    let job = at.join("job.yaml");
    std::fs::write(&job, text.replace("spec:\n", "spec:\n  mode: job\n  onReset: keep\n"))
        .expect("a manifest");
    cluster.apply(&job).expect("the pipeline is taken");
    cluster.wait_phase("strict", "finished").expect("it ends");
    let counted = |c: &Cluster| {
        let status = c.status("strict").ok()?;
        let ended = status["tasks"].as_array()?.is_empty() && !status["nodes"].as_array()?.is_empty();
        ended.then_some(status)
    };
    let status = cluster.wait("what is committed", counted).expect("it is still known");
    let nodes = status["nodes"].as_array().expect("a list");
    let most = |name: &str| nodes.iter().filter_map(|n| n["counters"][name].as_u64()).max();
    assert_eq!((most("rowsIn"), most("deadLetters")), (Some(5), Some(3)), "{status:#}");
    let letters = cluster.get("/v1/pipelines/default/strict/dead-letters").expect("a list");
    assert_eq!(
        (&letters["items"][0]["code"], &letters["items"][0]["rows"]),
        (&"validate-failed".into(), &3.into())
    );
    let described = shown(&cluster, &["describe", "strict"]);
    assert!(
        described.contains("of all committed epochs") && described.contains("validate-failed"),
        "{described}"
    );

    let plan = cluster.get("/v1/pipelines/default/strict/plan").expect("a plan");
    let edge = plan["plan"]["edges"][0]["name"].as_str().expect("an edge");
    refused(&cluster, &["tap", "strict", edge], 2, &["not-running", "finished"]);
    refused(&cluster, &["tap", "nobody", edge], 2, &["unknown-pipeline"]);

    let file = job.display().to_string();
    let warned = |verb: &[&str]| {
        let said = cluster.run(&[verb, &["-f", &file]].concat()).expect("it can be done").stderr;
        String::from_utf8_lossy(&said).contains("deleted-before")
    };
    assert!(!warned(&["plan"]), "it is still there");
    let seen = at.join("seen");
    let mut watch = cluster.ctl(&["get", "--watch"]).expect("a command");
    let mut watch = watch.stdout(std::fs::File::create(&seen).expect("a file")).spawn().expect("it starts");
    let shows = |c: &Cluster, what: &str| {
        let seen = || std::fs::read_to_string(&seen).ok();
        c.wait("what is watched", |_| seen().filter(|seen| seen.contains(what)))
    };
    shows(&cluster, "finished").expect("it is shown as it is");
    cluster.run(&["delete", "-f", &file]).expect("it is deleted");
    let told = shows(&cluster, "deleted");
    watch.kill().and_then(|()| watch.wait()).expect("it ends");
    told.expect("that it is gone");
    assert!(warned(&["plan"]) && warned(&["apply"]), "all rows will be written again");
    cluster.wait_phase("strict", "finished").expect("it ends");
    assert_eq!(written(at), [4, 4, 5, 5], "as it was said");
}

#[test]
fn whoever_taps_what_nobody_runs_is_told_why_nothing_comes() {
    let folder = tempfile::tempdir().expect("a folder");
    let at = folder.path();
    std::fs::write(at.join("numbers.csv"), "n\n1\n").expect("the input");
    let cluster =
        Cluster::start(&Options { routers: 1, sidecars: 1, ..Options::default() }, at).expect("a cluster");
    let text = std::fs::read_to_string(manifest(at, 0)).expect("a manifest");
    let nowhere = at.join("nowhere.yaml");
    let placed = text.replace("spec:\n", "spec:\n  placement: {labels: {zone: nowhere}}\n");
    std::fs::write(&nowhere, placed).expect("a manifest");
    cluster.apply(&nowhere).expect("the pipeline is taken");
    let plan = cluster.get("/v1/pipelines/default/strict/plan").expect("a plan");
    let edge = plan["plan"]["edges"][0]["name"].as_str().expect("an edge");
    let said = at.join("said");
    let mut tap = cluster.ctl(&["tap", "strict", edge]).expect("a command");
    let to = std::fs::File::create(&said).expect("a file");
    let mut tap = tap.stderr(to).spawn().expect("it starts");
    let told = cluster.wait("a word of it", |_| {
        let said = std::fs::read_to_string(&said).ok()?;
        (said.contains("is not running on any sidecar") && said.contains("zone")).then_some(())
    });
    tap.kill().and_then(|()| tap.wait()).expect("it ends");
    told.expect("it does not wait in silence");
}

#[test]
fn rows_that_failed_in_a_cluster_are_replayed_beside_it_and_purged() {
    let folder = tempfile::tempdir().expect("a folder");
    let at = folder.path();
    std::fs::write(at.join("numbers.csv"), "n\n1\n2\n3\n4\n5\n").expect("the input");
    let options = Options { routers: 1, sidecars: 2, ..Options::default() };
    let cluster = Cluster::start(&options, at).expect("a cluster");
    cluster.apply(&manifest(at, 3)).expect("the pipeline is taken");
    // An error that only a router can find is shown at its location.
    let text = std::fs::read_to_string(manifest(at, 3)).expect("a manifest");
    let wrong = at.join("wrong.yaml").display().to_string();
    std::fs::write(&wrong, text.replace("n > 3", "nn > 3")).expect("a manifest");
    refused(
        &cluster,
        &["apply", "-f", &wrong],
        2,
        &["unknown-column", "wrong.yaml:11:", "did you mean `n`?"],
    );
    let letters = |c: &Cluster| {
        let all = c.json(&["dlq", "ls"]).ok()?;
        all.as_array()?.iter().map(|l| l["rows"].as_u64()).sum::<Option<u64>>()
    };
    cluster
        .wait("dead letters", |c| (letters(c) == Some(3) && written(at) == [4, 5]).then_some(()))
        .expect("three rows fail");

    let drawn = shown(&cluster, &["graph", "strict"]);
    assert!(drawn.contains("numbers") && drawn.contains("copies"), "{drawn}");
    assert!(shown(&cluster, &["graph", "strict", "--format", "dot"]).starts_with("digraph"));
    refused(&cluster, &["graph", "nobody"], 2, &["unknown-pipeline"]);

    let (repaired, data) = (manifest(at, 1).display().to_string(), at.join("data").display().to_string());
    let replay = ["dlq", "replay", "-f", &repaired, "--data-dir", &data, "--where", "row_json LIKE '%2%'"];
    let said = cluster.run(&[&replay[..], &["--dry-run"]].concat()).expect("it could be done").stderr;
    assert!(String::from_utf8_lossy(&said).contains("1 dead letters would re-enter"));
    assert_eq!(written(at), [4, 5], "nothing was done");
    cluster.run(&replay).expect("it is replayed");
    assert_eq!(written(at), [2, 4, 5], "into the same sink");
    let all = cluster.json(&["dlq", "ls"]).expect("a list");
    let replayed = all.as_array().expect("a list").iter().filter_map(|l| l["replayed"].as_u64());
    assert_eq!(replayed.sum::<u64>(), 1, "{all}");
    cluster.run(&replay).expect("there is nothing more to replay");
    assert_eq!(written(at), [2, 4, 5], "once");
    assert_eq!(cluster.status("strict").expect("a status")["phase"], "running", "the pipeline goes on");

    // A replay from elsewhere is interrupted, and keeps the dead letters that it claimed.
    let elsewhere = at.join("elsewhere").display().to_string();
    let mended = manifest(at, 0).display().to_string();
    let other = ["dlq", "replay", "-f", &mended, "--data-dir", &elsewhere, "--where", "row_json LIKE '%1%'"];
    let mut broken = cluster.ctl(&other).expect("a command");
    let broken = broken.env("CONVEYOR_CRASH_AT", "file-ledger-before-write:1").output().expect("it starts");
    assert!(!broken.status.success(), "it was to break off");
    let said = cluster.run(&replay[..6]).expect("what is left is replayed").stderr;
    let said = String::from_utf8_lossy(&said);
    assert!(
        said.contains("1 dead letters re-enter") && said.contains("the dead letters claimed by"),
        "{said}"
    );
    let said = cluster.run(&other).expect("it goes on").stderr;
    assert_eq!(written(at), [1, 2, 3, 4, 5], "each once: {}", String::from_utf8_lossy(&said));

    refused(&cluster, &["dlq", "purge"], 2, &["not-confirmed", "3 dead letters"]);
    cluster.run(&["dlq", "purge", "--where", "row_json LIKE '%1%'", "--yes"]).expect("one is purged");
    assert_eq!(letters(&cluster), Some(2));
    cluster.run(&["dlq", "purge", "--pipeline", "strict", "--yes"]).expect("all are purged");
    assert_eq!(letters(&cluster), Some(0));
}

#[test]
fn a_plan_is_of_what_was_asked_for_and_a_saved_one_is_applied_as_it_was_seen() {
    let folder = tempfile::tempdir().expect("a folder");
    let at = folder.path();
    std::fs::write(at.join("numbers.csv"), "n\n1\n").expect("the input");
    let cluster =
        Cluster::start(&Options { routers: 1, sidecars: 1, ..Options::default() }, at).expect("a cluster");
    let one = std::fs::read_to_string(manifest(at, 0)).expect("a manifest");
    // Without declared columns they are those of the file.
    let one = one.replace("    schema: {n: int64}\n", "");
    let text = ["aa", "bb"]
        .map(|name| {
            one.replace("name: strict", &format!("name: {name}")).replace("/out'", &format!("/{name}/out'"))
        })
        .join("---\n");
    let (both, saved) =
        (at.join("both.yaml").display().to_string(), at.join("saved.plan").display().to_string());
    std::fs::write(&both, text).expect("a manifest");
    let plan = ["plan", "-f", &both, "--pipeline", "aa", "--out", &saved];
    let said = shown(&cluster, &plan);
    assert!(said.contains("default/aa") && !said.contains("default/bb"), "{said}");
    refused(&cluster, &["plan", "-f", &both, "--parallelism", "3"], 2, &["plan-parallelism"]);

    std::fs::write(at.join("numbers.csv"), "n,secret\n1,x\n").expect("the input");
    refused(&cluster, &["apply", &saved], 2, &["plan-differs", "plan again"]);
    cluster.run(&plan).expect("it is planned again");
    cluster.run(&["apply", &saved]).expect("it is as it was");
    let names = |line: &[&str]| {
        let all = cluster.json(line).expect("a list");
        all.as_array().expect("a list").iter().map(|p| p["name"].clone()).collect::<Vec<_>>()
    };
    assert_eq!(names(&["get"]), ["aa"], "the other one was not asked for");
    cluster.run(&["apply", "-f", &both]).expect("both are taken");
    assert_eq!(names(&["get"]), ["aa", "bb"]);
    assert_eq!(names(&["get", "bb"]), ["bb"]);
    refused(&cluster, &["get", "cc"], 2, &["unknown-pipeline", "default/aa"]);

    let moved = std::fs::read_to_string(&both).expect("a manifest").replace("/out'", "/other'");
    std::fs::write(&both, moved).expect("a manifest");
    let said = shown(&cluster, &["plan", "-f", &both]);
    assert!(said.contains("/out\" -> \"") && said.contains("/other\""), "{said}");
    cluster.run(&["pause", "aa"]).expect("it is paused");
    let said =
        cluster.run(&["apply", "-f", &both, "--pipeline", "aa", "--reset"]).expect("it is taken").stderr;
    let said = String::from_utf8_lossy(&said);
    assert!(said.contains("it stays paused until `conveyorctl resume default/aa`"), "{said}");
    let kept = at.join("kept").display().to_string();
    let keep = ["backup", "create", "--name", "x", "--at", &kept];
    cluster.run(&keep).expect("a backup");
    refused(&cluster, &keep, 1, &["backup-exists", "another name"]);
}

#[test]
fn whoever_waits_is_told_once_it_is_so_or_why_it_is_not() {
    let folder = tempfile::tempdir().expect("a folder");
    let at = folder.path();
    std::fs::write(at.join("numbers.csv"), "n\n1\n2\n3\n4\n5\n").expect("the input");
    let options = Options { routers: 1, sidecars: 1, ..Options::default() };
    let cluster = Cluster::start(&options, at).expect("a cluster");
    let phase = || cluster.status("strict").expect("a status")["phase"].clone();
    let apply = |manifest: PathBuf| manifest.display().to_string();
    let first = apply(manifest(at, 3));
    cluster.run(&["apply", "-f", &first, "--wait", "1m"]).expect("it runs");
    assert_eq!(phase(), "running");
    // `--wait` returns at the first commit, and output is published after its commit.
    cluster
        .wait("all that there was to read", |_| (written(at) == [4, 5]).then_some(()))
        .expect("it is there");
    cluster.run(&["apply", "-f", &first, "--wait", "1m"]).expect("it runs already");
    cluster.run(&["pause", "strict", "--wait", "1m"]).expect("it pauses");
    assert_eq!(phase(), "paused");
    cluster.run(&["resume", "strict", "--wait", "1m"]).expect("it runs again");
    assert_eq!(phase(), "running");

    let taken = manifest(at, 1);
    std::fs::write(at.join("taken.ndjson"), "somebody's\n").expect("a file");
    let text = std::fs::read_to_string(&taken).expect("a manifest");
    let job = text
        .replace("spec:\n", "spec:\n  mode: job\n  laterRuns: incremental\n")
        .replace("/out'", "/taken.ndjson'");
    std::fs::write(&taken, job).expect("a manifest");
    let line = ["apply", "--reset", "--wait", "1m", "-f", &apply(taken)];
    refused(&cluster, &line, 2, &["target-exists", "nothing was reset"]);
    let nobody = apply(manifest(at, 2));
    let text = std::fs::read_to_string(&nobody).expect("a manifest");
    let elsewhere = text.replace("spec:\n", "spec:\n  placement: {labels: {zone: moon}}\n");
    std::fs::write(&nobody, elsewhere).expect("a manifest");
    refused(&cluster, &["apply", "-f", &nobody, "--wait", "1s"], 1, &["not-there-yet", "pending", "moon"]);
}

#[test]
fn a_target_that_a_run_has_written_is_pointed_out_before_it_is_refused() {
    let folder = tempfile::tempdir().expect("a folder");
    let at = folder.path();
    std::fs::write(at.join("numbers.csv"), "n\n1\n2\n3\n").expect("the input");
    let job = manifest(at, 1);
    let text = std::fs::read_to_string(&job).expect("a manifest");
    std::fs::write(&job, text.replace("spec:\n", "spec:\n  mode: job\n")).expect("a manifest");
    let file = job.display().to_string();
    let mut run = binary::command().expect("a command");
    run.args(["run", "--data-dir"]).arg(at.join("alone")).args(["-f", &file]);
    succeed(&mut run).expect("it ends");
    assert_eq!(written(at), [2, 3]);

    let options = Options { routers: 1, sidecars: 1, ..Options::default() };
    let cluster = Cluster::start(&options, at).expect("a cluster");
    let warned = |verb: &str| {
        let said = cluster.run(&[verb, "-f", &file]).expect("it can be done").stderr;
        String::from_utf8_lossy(&said).contains("ledger-ahead")
    };
    assert!(warned("plan") && warned("apply"), "somebody else has written there");
    refused(&cluster, &["apply", "-f", &file, "--wait", "1m"], 1, &["pipeline-stopped", "ledger-ahead"]);
    assert_eq!(written(at), [2, 3], "nothing was written twice");
    std::fs::rename(at.join("out"), at.join("moved")).expect("it is moved away");
    cluster.run(&["apply", "-f", &file, "--wait", "1m"]).expect("it ends");
    assert_eq!(written(at), [2, 3]);
}

#[test]
fn a_sidecar_with_somebody_elses_store_is_not_taken_and_a_store_that_goes_away_is_waited_for() {
    let folder = tempfile::tempdir().expect("a folder");
    let at = folder.path();
    std::fs::write(at.join("numbers.csv"), "n\n1\n").expect("the input");
    let options = Options { routers: 1, sidecars: 1, ..Options::default() };
    let mut cluster = Cluster::start(&options, at).expect("a cluster");
    let file = manifest(at, 0).display().to_string();
    cluster.run(&["apply", "-f", &file, "--wait", "1m"]).expect("it runs");

    let settings = cluster.sidecars[0].settings().iter();
    let store = settings.into_iter().find(|(key, _)| key == "CONVEYOR_STORE").expect("a store").1.clone();
    let aside = format!("{store}-aside");
    std::fs::rename(&store, &aside).expect("it goes away");
    cluster.run(&["pause", "strict"]).expect("it is asked to");
    let waits = |c: &Cluster| c.logs().contains("directory is gone").then_some(());
    cluster.wait("a word of it", waits).expect("what needs the store says why it waits");
    assert!(!Path::new(&store).exists(), "nobody makes it again");
    std::fs::rename(&aside, &store).expect("it comes back");
    cluster.wait_phase("strict", "paused").expect("its last epoch is committed");
    assert_eq!(written(at), [1]);

    cluster.sidecars[0].kill().expect("it ends");
    let other = at.join("other").display().to_string();
    cluster.sidecars[0].start_with(&[("CONVEYOR_STORE", &other)]).expect("it starts");
    let refused = |c: &Cluster| c.sidecars[0].log().contains("object store differs").then_some(());
    cluster.wait("the refusal", refused).expect("it is told why");
    cluster.sidecars[0].kill().expect("it ends");
    cluster.sidecars[0].start_with(&[("CONVEYOR_STORE", &store)]).expect("it starts");
    cluster.run(&["resume", "strict", "--wait", "1m"]).expect("it runs again");
}
