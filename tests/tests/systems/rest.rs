//! Tests a real router's REST API, with TLS and tokens, against its OpenAPI document: a property-based client
//! finds no undocumented behaviour, every operation is guarded, and GraphQL gives the same answers.

use std::path::Path;
use std::process::Command;

use conveyor_tests::binary::conveyorctl;
use conveyor_tests::cluster::{Cluster, Options};
use conveyor_tests::failure::succeed;
use conveyor_tests::python;
use conveyor_tests::workspace::root;
use tempfile::TempDir;

/// The property-based client that is installed from the Python registry.
const SCHEMATHESIS: &str = "schemathesis==4.32.5";

/// Generated requests per operation; with those derived from the document there are a few thousand.
const EXAMPLES: &str = "25";

fn one_router() -> (Cluster, TempDir) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let options = Options { routers: 1, sidecars: 1, ..Options::default() };
    let cluster = Cluster::start(&options, folder.path()).expect("a router starts");
    (cluster, folder)
}

/// A pipeline `default/guarded` with one dead letter, planned without looking outside the folder.
fn manifest(folder: &Path) -> std::path::PathBuf {
    std::fs::write(folder.join("in.csv"), "a\n1\n2\n0\n").expect("the input can be written");
    let text = format!(
        "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: guarded}}\nspec:\n  mode: job\n  source:\n    \
         name: in\n    file: {{path: '{0}/in.csv', format: csv}}\n    schema: {{a: int64}}\n  \
         steps: [{{filter: 6 // a > 1}}]\n  dlq: {{maxRatio: 1}}\n  sink:\n    name: out\n    \
         file: {{path: '{0}/out', format: ndjson}}\n",
        folder.display()
    );
    let path = folder.join("pipeline.yaml");
    std::fs::write(&path, text).expect("the manifest can be written");
    path
}

/// The value of one of the router's variables.
fn setting<'a>(cluster: &'a Cluster, name: &str) -> &'a str {
    &cluster.routers[0].settings().iter().find(|(key, _)| key == name).expect("it is set").1
}

/// The variables of the scripts in `tests/rest`.
fn variables(cluster: &Cluster) -> [(&'static str, String); 2] {
    let address = format!("127.0.0.1:{}", setting(cluster, "GRPC_PORT"));
    [("ROUTER_ADDRESS", address), ("PYTHONDONTWRITEBYTECODE", "1".to_owned())]
}

/// Runs a script of `tests/rest`.
fn check(script: &str, cluster: &Cluster, manifest: &Path) {
    let mut ask = Command::new(python::with(SCHEMATHESIS).expect("Python"));
    ask.arg(root().join("tests/rest").join(script)).arg(&cluster.endpoints()[0]);
    ask.arg(cluster.cert("ca.crt").parent().expect("a folder")).arg(manifest);
    let said = succeed(ask.envs(variables(cluster))).unwrap_or_else(|failure| panic!("{failure:#}"));
    let said = String::from_utf8_lossy(&said.stdout).into_owned();
    assert!(said.ends_with("operations checked\n") && !said.starts_with('0'), "{said}");
}

#[test]
fn every_operation_is_guarded_and_has_the_same_answer_in_graphql() {
    let (cluster, folder) = one_router();
    let manifest = manifest(folder.path());
    check("guards.py", &cluster, &manifest);
    check("parity.py", &cluster, &manifest);
}

#[test]
fn conveyorctl_reaches_a_port_with_its_own_certificate_under_a_prefix() {
    let (mut cluster, folder) = one_router();
    let path = |name: &str| folder.path().join("web").join(name).display().to_string();
    cluster.run(&["certs", "--out", &path("")]).expect("another CA");
    let (ca, cert, key) = (path("ca.crt"), path("router-2.crt"), path("router-2.key"));
    cluster.routers[0].kill().expect("it ends");
    let settings = [("HTTP_TLS_CERT", cert.as_str()), ("HTTP_TLS_KEY", &key), ("HTTP_PATH_PREFIX", "/etl")];
    cluster.routers[0].start_with(&settings).expect("it starts");
    let endpoint = format!("{}/etl", cluster.endpoints()[0]);
    let link = cluster.wait("a link", |it| it.run(&["dashboard", "--endpoint", &endpoint, "--ca", &ca]).ok());
    let link = String::from_utf8(link.expect("a link").stdout).expect("text");
    assert!(link.starts_with(&format!("{endpoint}/#/sign-in/")), "{link}");
}

#[test]
fn graphql_port_is_the_http_port_unless_that_is_set() {
    for (variables, read) in
        [(&["GRAPHQL_PORT"][..], "GRAPHQL_PORT"), (&["GRAPHQL_PORT", "HTTP_PORT"], "HTTP_PORT")]
    {
        let mut router = Command::new(conveyorctl().expect("the program"));
        let router = router.arg("router").env_clear().envs(variables.iter().map(|name| (name, name)));
        let said = String::from_utf8(router.output().expect("it starts").stderr).expect("text");
        assert!(said.contains(&format!("invalid value '{read}' for '--http-port")), "{said}");
    }
}

#[test]
fn a_property_based_client_finds_what_the_document_says() {
    let (cluster, folder) = one_router();
    check("guards.py", &cluster, &manifest(folder.path()));
    // The document's own example reads this file.
    std::fs::write(folder.path().join("orders.csv"), "id\n1\n").expect("the input can be written");
    let python = python::with(SCHEMATHESIS).expect("Python");
    let token = std::fs::read_to_string(cluster.cert("admin.token")).expect("a token");
    let mut run = Command::new(python.with_file_name("schemathesis"));
    run.arg("--config-file").arg(root().join("tests").join("rest").join("schemathesis.toml"));
    run.args(["run", &format!("{}/openapi.json", cluster.endpoints()[0]), "--no-color", "--checks", "all"]);
    run.args(["--max-examples", EXAMPLES, "--seed", "1", "--generation-database", "none"]);
    run.args(["--suppress-health-check", "all", "--tls-verify"]).arg(cluster.cert("ca.crt"));
    run.args(["--header", &format!("Authorization: Bearer {}", token.trim())]);
    // Ignore the machine's own CAs and proxies.
    for name in
        ["REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE", "http_proxy", "https_proxy", "HTTP_PROXY", "HTTPS_PROXY"]
    {
        run.env_remove(name);
    }
    // Whatever it leaves behind goes with the folder.
    let run = run.current_dir(folder.path()).envs(variables(&cluster));
    run.env("SCHEMATHESIS_HOOKS", root().join("tests/rest/hooks.py"));
    let said = succeed(run).unwrap_or_else(|failures| panic!("{failures:#}\n{}", cluster.logs()));
    let said = String::from_utf8_lossy(&said.stdout).into_owned();
    let cases = said.lines().find(|line| line.contains(" generated, ")).expect("a summary").to_owned();
    let numbers: Vec<u32> = cases.split([' ', ',']).filter_map(|word| word.parse().ok()).collect();
    assert!(numbers[0] > 1000 && numbers[0] == numbers[1], "{said}");
    let cluster_says = cluster.get("/v1/cluster").expect("it still answers");
    assert_eq!(cluster_says["leader"], 1);
}
