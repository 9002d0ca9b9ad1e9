//! A cluster that isolates namespaces: their secrets and folders, and their tokens on Arrow Flight.

use std::path::Path;

use conveyor_tests::cluster::{Cluster, Options};
use conveyor_tests::failure::succeed;
use tempfile::TempDir;

const SECRETS: &str = "CONVEYOR_SECRETS_DIR";

fn start() -> (Cluster, TempDir) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let settings = vec![(SECRETS.to_owned(), folder.path().join("secrets").display().to_string())];
    let options = Options { routers: 1, sidecars: 1, settings, ..Options::default() };
    let cluster = Cluster::start(&options, folder.path()).expect("it starts");
    (cluster, folder)
}

fn write(folder: &Path, name: &str, text: &str) -> String {
    let path = folder.join(name);
    std::fs::create_dir_all(path.parent().expect("a folder")).expect("it is created");
    std::fs::write(folder.join("new"), text).expect("it is written");
    std::fs::rename(folder.join("new"), &path).expect("it appears whole");
    path.display().to_string()
}

fn manifest(folder: &Path, kind: &str, name: &str, spec: &str) -> String {
    let text =
        format!("{{apiVersion: etl.router/v1, kind: {kind}, metadata: {{name: {name}}}, spec: {{{spec}}}}}");
    write(folder, "manifest.yaml", &text)
}

fn refuses(cluster: &Cluster, arguments: &[&str], why: &str) {
    let said = cluster.refused(arguments).expect("it is refused").1;
    assert!(said.contains(why), "{arguments:?}: {said}");
}

#[test]
fn a_manifest_uses_only_the_secrets_and_folders_of_its_namespace() {
    let (mut cluster, folder) = start();
    let folder = folder.path();
    let [own, foreign] = ["default/in.csv", "other/in.csv"].map(|name| write(folder, name, "a\nx\n"));
    let job = |name: &str, path: &str, secret: &str, rest: &str| {
        let steps = format!("[{{mask: {{a: hash, key: {{secret: {{{secret}}}}}}}}}]");
        manifest(
            folder,
            "Pipeline",
            name,
            &format!("mode: job, source: {{file: {{path: {path}}}}}, steps: {steps}, {rest}"),
        )
    };
    let (named, nowhere) = ("name: pii, key: KEY", "sink: {blackhole: {}}");
    let by_file = format!("file: {}", write(folder, "secrets/other_pii_KEY", "another key"));
    for (name, path) in [("old-secret", &own), ("old-path", &foreign)] {
        cluster.run(&["apply", "-f", &job(name, path, &by_file, nowhere)]).expect("without isolation");
    }
    cluster.routers[0].kill().expect("it ends");
    let allowed = format!("{}/{{namespace}}", folder.display());
    let settings = [("CONVEYOR_ISOLATE_NAMESPACES", "true"), ("CONVEYOR_ALLOW_FOLDERS", &allowed)];
    cluster.routers[0].start_with(&settings).expect("it starts");
    cluster.ready().expect("it leads");

    refuses(&cluster, &["rollback", "old-secret", "--to", "1"], "secret-not-allowed");
    refuses(&cluster, &["rollback", "old-path", "--to", "1"], "path-not-allowed");
    let postgres =
        format!("sink: {{postgres: {{table: t, url: 'host={own} user=u sslrootcert={foreign}'}}}}");
    for (path, secret, rest, why) in [
        (&own, "env: PATH", nowhere, "secret-not-allowed"),
        (&own, "file: $CONVEYOR_SECRETS_DIR/other_pii_KEY", nowhere, "secret-not-allowed"),
        (&foreign, named, nowhere, "path-not-allowed"),
        (&own, named, &format!("{nowhere}, dlq: {{path: {foreign}}}"), "path-not-allowed"),
    ] {
        for verb in ["plan", "apply"] {
            refuses(&cluster, &[verb, "-f", &job("p", path, secret, rest)], why);
        }
    }
    let lookup = manifest(folder, "Lookup", "l", &format!("file: {{path: {own}, caCert: {foreign}}}"));
    refuses(&cluster, &["apply", "-f", &lookup], "path-not-allowed");

    let [out, local] = ["default/out.csv", "local/out.csv"].map(|name| folder.join(name));
    let into = |path: &Path| job("p", &own, named, &format!("sink: {{file: {{path: {}}}}}", path.display()));
    cluster.run(&["apply", "-f", &into(&out)]).expect("it waits");
    assert_eq!(cluster.status("p").expect("listed")["waiting"]["cause"], "secret");
    write(folder, "secrets/default_pii_KEY", "a key");
    cluster.wait_phase("p", "finished").expect("it runs once the secret is there");
    let mut run = cluster.ctl(&["run", &into(&local)]).expect("the program");
    succeed(run.current_dir(folder).env(SECRETS, folder.join("secrets"))).expect("it runs alone too");
    assert_eq!(std::fs::read(out).expect("rows"), std::fs::read(local).expect("rows"));
    refuses(&cluster, &["apply", "-f", &job("q", &own, named, &postgres)], "names a file");
}

#[test]
fn a_limited_token_watches_only_its_namespace() {
    let (mut cluster, folder) = start();
    let line = |name| format!("viewer {name} {} namespaces={name}\n", conveyor_net::hash_token(name));
    let tokens = write(folder.path(), "tokens", &["default", "other"].map(line).concat());
    let sidecar = &mut cluster.sidecars[0];
    sidecar.kill().and_then(|()| sidecar.start_with(&[("TOKENS_FILE", &tokens)])).expect("it restarts");
    let spec = "source: {name: in, generator: {rowsPerSecond: 100}}, sink: {name: out, blackhole: {}, parallelism: 2}";
    cluster.run(&["apply", "-f", &manifest(folder.path(), "Pipeline", "p", spec)]).expect("applied");
    let tap = |token: &str| {
        let address = cluster.get("/v1/sidecars").ok()?["items"][0]["endpoint"].as_str()?.to_owned();
        let mut tap = cluster.ctl(&["tap", "p", "in->out", "--limit", "1"]).ok()?;
        tap.env("CONVEYOR_ENDPOINT", format!("grpc+tls://{address}"));
        tap.env("CONVEYOR_TOKEN_FILE", write(folder.path(), "token", token)).output().ok()
    };
    cluster.wait("a row", |_| tap("default").filter(|done| done.status.success())).expect("its own");
    let refused = tap("other").expect("an answer");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("namespaces=other"), "{refused:?}");
}
