//! Named schemas through `conveyorctl`: in `run`, in a cluster, and after a restore.

use std::fs;

use conveyor_tests::binary;
use conveyor_tests::cluster::{Cluster, Options};
use conveyor_tests::failure::succeed;
use serde_json::{Value, json};

fn object(kind: &str, name: &str, spec: &str) -> String {
    format!("---\napiVersion: etl.router/v1\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n")
}

fn used(cluster: &Cluster) -> Value {
    cluster.get("/v1/pipelines/default/copy/plan").expect("a plan")["plan"]["schemas"]["orders"].clone()
}

#[test]
fn versions_are_registered_checked_used_and_restored() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = |name: &str, text: &str| {
        let path = folder.path().join(name);
        fs::write(&path, text).expect("a file");
        path.display().to_string()
    };
    let orders = |spec: &str| object("Schema", "orders", spec);
    let stages = |sink: &str| {
        format!("mode: job, source: {{file: {{path: in.ndjson}}, schemaRef: orders}}, sink: {sink}")
    };
    file("in.ndjson", "{\"id\": 7}\n");
    let first = orders("columns: {id: float32}");
    let local = object("Pipeline", "local", &stages("{file: {path: out.ndjson}, schemaRef: orders}"));
    let mut run = binary::command().expect("the program");
    succeed(run.args(["run", &file("local.yaml", &(local + &first))]).current_dir(folder.path()))
        .expect("it runs");
    assert_eq!(fs::read_to_string(folder.path().join("out.ndjson")).expect("rows"), "{\"id\":7.0}\n");

    let options = Options { routers: 1, sidecars: 1, ..Options::default() };
    let mut cluster = Cluster::start(&options, folder.path()).expect("a cluster");
    let pipeline = object("Pipeline", "copy", &stages("{blackhole: {}}"));
    let alone = file("copy.yaml", &pipeline);
    let refusal = |arguments: &[&str]| cluster.refused(arguments).expect("it is refused").1;
    assert!(refusal(&["apply", &alone]).contains("unknown-schema"));
    let both = file("both.yaml", &(pipeline + &first));
    cluster.run(&["plan", &both]).expect("it is planned");
    assert_eq!(cluster.json(&["schema", "ls"]).expect("a list"), json!([]));
    cluster.run(&["apply", &both]).expect("it is applied");
    cluster.wait_phase("copy", "finished").expect("it ends");

    let second = file("second.yaml", &orders("columns: {id: float64, note: string}, optional: [note]"));
    for created in [true, false] {
        let done = cluster.json(&["schema", "register", &second]).expect("it is registered");
        assert_eq!((&done[0]["version"], &done[0]["created"]), (&json!(2), &json!(created)));
    }
    let broken = file("broken.yaml", &orders("columns: {id: string, at: date}"));
    for said in [refusal(&["schema", "register", "-f", &broken]), refusal(&["apply", &broken])] {
        assert!(
            ["schema-incompatible", "`id` is string", "`at` is not optional"]
                .iter()
                .all(|part| said.contains(part)),
            "{said}"
        );
    }
    let diff =
        String::from_utf8(cluster.run(&["schema", "diff", "orders"]).expect("a diff").stdout).expect("text");
    assert!(
        diff.starts_with(
            "~ id: float32 -> float64\n+ note: string (optional)\nbackward: compatible\nforward: not"
        ),
        "{diff}"
    );
    let diff = cluster.json(&["schema", "diff", "orders", "-f", &broken]).expect("a diff");
    assert_eq!(diff["backward"]["compatible"], false);
    assert_eq!(used(&cluster), json!([1]));
    cluster.run(&["apply", &alone]).expect("it is applied again");
    assert_eq!(used(&cluster), json!([2]));
    cluster.wait_phase("copy", "finished").expect("it ends");
    cluster
        .run(&["apply", &file("third.yaml", &orders("columns: {id: float64}"))])
        .expect("it is registered");
    all_versions_are_restored(&mut cluster, &folder.path().join("backups").display().to_string());
}

fn all_versions_are_restored(cluster: &mut Cluster, at: &str) {
    let versions = cluster.json(&["schema", "ls", "orders"]).expect("a list");
    assert_eq!(versions[2], cluster.get("/v1/schemas/orders/versions/0").expect("the active version"));
    cluster.run(&["backup", "create", "--at", at, "--name", "all"]).expect("a backup");
    cluster.lose_all_routers(&[]).expect("a new cluster");
    cluster.run(&["backup", "restore", "all", "--at", at]).expect("it is restored");
    assert_eq!(cluster.json(&["schema", "ls", "orders"]).expect("a list"), versions);
}
