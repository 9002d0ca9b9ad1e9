//! The object store layer against real servers, through a fault-injecting proxy.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use conveyor_model::secret::{SecretPlace, SecretRef, Secrets};
use conveyor_model::{Error, Kind, Result};
use conveyor_objects::{Folder, StoreOptions, locate};
use conveyor_tests::binary;
use conveyor_tests::failure::succeed;
use conveyor_tests::servers::azure::{self, Azure};
use conveyor_tests::servers::between::{Between, Fault};
use conveyor_tests::servers::s3::{self, S3};
use serde_json::json;

/// Secrets of the servers that these tests start.
struct Keys;

impl Secrets for Keys {
    fn resolve(&self, reference: &SecretRef) -> Result<Vec<u8>> {
        let SecretPlace::Env(name) = &reference.secret else {
            return Err(Error::bad_input("no-secret", "files are not used here"));
        };
        let value = match name.as_str() {
            "S3_KEY" => s3::KEY,
            "S3_SECRET" => s3::SECRET,
            "AZURE_ACCOUNT" => azure::ACCOUNT,
            _ => azure::KEY,
        };
        Ok(value.into())
    }
}

fn folder(url: &str, endpoint: &str, key: &str, secret: &str) -> Folder {
    let settings = json!({
        "endpoint": endpoint, "region": "us-east-1", "retryTimeout": 20_000,
        "accessKeyId": {"secret": {"env": key}}, "secretAccessKey": {"secret": {"env": secret}},
    });
    let options = StoreOptions::of(&settings).expect("settings");
    Folder::new(locate(url, &options, &Keys).expect("a store")).expect("a folder")
}

fn on_s3(endpoint: &str) -> Folder {
    folder("s3://flow/Größe~1", endpoint, "S3_KEY", "S3_SECRET")
}

/// Injects a fault into the first requests whose head starts with `method`.
fn first(times: usize, method: &'static str, fault: Fault) -> impl Fn(&str) -> Option<Fault> {
    let seen = Arc::new(AtomicUsize::new(0));
    move |head| {
        (head.starts_with(method) && seen.fetch_add(1, Ordering::SeqCst) < times).then(|| fault.clone())
    }
}

const FAULTS: [Fault; 6] = [
    Fault::Refused("500 Internal Server Error"),
    Fault::Refused("503 Slow Down\r\nretry-after: 1"),
    Fault::AnswerLost,
    Fault::Cut(20),
    Fault::Cut(400),
    Fault::Slow,
];

#[tokio::test(flavor = "multi_thread")]
async fn a_fault_in_any_request_costs_nothing_but_time() {
    let server = S3::start().expect("an S3 server");
    server.bucket("flow").expect("a bucket");
    for method in ["PUT", "GET", "HEAD", "POST"] {
        for (number, fault) in FAULTS.into_iter().enumerate() {
            let case = format!("{method} {fault:?}");
            let between = Between::start(server.address(), first(2, method, fault)).expect("a proxy");
            let folder = on_s3(&format!("http://{}", between.address));
            let name = |name: &str| format!("{method}-{number}/{name}");
            let failed = |e: Error| panic!("{case}: {e}");
            // After a lost response, the object is found.
            folder.put_new(&name("50%"), b"first".to_vec()).await.unwrap_or_else(failed);
            assert!(!folder.put_new(&name("50%"), b"second".to_vec()).await.unwrap_or_else(failed), "{case}");
            assert_eq!(folder.read(&name("50%")).await.unwrap_or_else(|e| panic!("{case}: {e}")), "first");
            assert_eq!(folder.read_range(&name("50%"), 1, 3).await.expect("a range"), b"irs", "{case}");
            assert!(folder.rename(&name("50%"), &name("a#b"), 5).await.unwrap_or_else(failed), "{case}");
            assert!(!folder.exists(&name("50%")).await.unwrap_or_else(failed), "{case}");
            let names = folder.names(&format!("{method}-{number}")).await;
            assert_eq!(names.unwrap_or_else(|e| panic!("{case}: {e}")), ["a#b"], "{case}");
            folder.delete(&name("a#b")).await.unwrap_or_else(|e| panic!("{case}: {e}"));
            assert!(!folder.exists(&name("a#b")).await.unwrap_or_else(failed), "{case}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_object_survives_connections_that_break_again_and_again() {
    let server = S3::start().expect("an S3 server");
    let bucket = server.bucket("flow").expect("a bucket");
    let bytes: Vec<u8> = (0..30_000_000_u32).map(|at| (at % 251) as u8).collect();
    let between = Between::start(server.address(), first(12, "GET", Fault::Cut(3_000_000)));
    let folder = on_s3(&format!("http://{}", between.expect("a proxy").address));
    let mut writer = folder.create("large", 1).await.expect("an upload");
    for piece in bytes.chunks(1 << 20) {
        writer.write(&mut piece.to_vec()).await.expect("written");
    }
    writer.finish().await.expect("whole");
    assert_eq!(std::fs::read(bucket.join("Größe~1/large")).expect("the object").len(), bytes.len());
    assert!(folder.read("large").await.expect("read") == bytes, "another content");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_conflict_is_told_apart_from_a_name_that_is_taken() {
    let server = S3::start().expect("an S3 server");
    server.bucket("flow").expect("a bucket");
    let between = Between::start(server.address(), first(2, "PUT", Fault::Refused("409 Conflict")));
    let folder = on_s3(&format!("http://{}", between.expect("a proxy").address));
    assert!(folder.put_new("x", b"1".to_vec()).await.expect("created"), "no one had written it");
    assert!(!folder.put_new("x", b"1".to_vec()).await.expect("answered"));

    // Azure returns 409 for a name that is taken.
    let server = Azure::start().expect("an Azure server");
    server.container("flow").expect("a container");
    let url = format!("abfss://flow@{}.dfs.core.windows.net/a b", azure::ACCOUNT);
    let folder = self::folder(&url, &server.endpoint(), "AZURE_ACCOUNT", "AZURE_KEY");
    assert!(folder.put_new("x", b"1".to_vec()).await.expect("created"));
    assert!(!folder.put_new("x", b"2".to_vec()).await.expect("answered"));
    assert!(folder.rename("x", "y", 1).await.expect("renamed"));
    assert_eq!(folder.names("").await.expect("listed"), ["y"]);
    assert_eq!(folder.read("y").await.expect("read"), "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_stays_away_is_unavailable_and_nothing_is_lost() {
    let server = S3::start().expect("an S3 server");
    server.bucket("flow").expect("a bucket");
    let well = on_s3(&server.endpoint());
    assert!(well.put_new("staged", b"rows".to_vec()).await.expect("created"));
    let refuses = |head: &str| head.contains("x-amz-copy-source").then_some(Fault::Refused("503 Slow Down"));
    let between = Between::start(server.address(), refuses).expect("a proxy");
    let settings = json!({
        "endpoint": format!("http://{}", between.address), "retryTimeout": 300,
        "accessKeyId": {"secret": {"env": "S3_KEY"}}, "secretAccessKey": {"secret": {"env": "S3_SECRET"}},
    });
    let options = StoreOptions::of(&settings).expect("settings");
    let ill = Folder::new(locate("s3://flow/Größe~1", &options, &Keys).expect("a store")).expect("a folder");
    let error = ill.rename("staged", "published", 4).await.expect_err("no copy is made");
    assert_eq!((error.kind(), error.code()), (Kind::Unavailable, "store-unavailable"), "{error}");
    assert_eq!(well.read("staged").await.expect("still there"), "rows");
    assert!(well.rename("staged", "published", 4).await.expect("renamed"));
    assert_eq!(well.read("published").await.expect("read"), "rows");
}

#[test]
fn an_object_next_to_its_compressed_copy_is_read_once() {
    let (server, folder) = (S3::start().expect("an S3 server"), tempfile::tempdir().expect("a folder"));
    let original = server.bucket("flow").expect("a bucket").join("a.csv");
    std::fs::write(&original, "id\n1\n2\n").expect("the input");
    succeed(Command::new("gzip").arg("-k").arg(original)).expect("a copy");
    let text = "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {name: p}\nspec:\n  mode: job\n  \
                source: {file: {path: 's3://flow/*'}}\n  sink: {stdout: {}}\n";
    std::fs::write(folder.path().join("p.yaml"), text).expect("a manifest");
    for rows in ["{\"id\":1}\n{\"id\":2}\n", ""] {
        let mut command = binary::command().expect("conveyorctl builds");
        server.reach(command.current_dir(folder.path()).args(["run", "p.yaml", "--data-dir", "data"]));
        assert_eq!(String::from_utf8_lossy(&succeed(&mut command).expect("a run").stdout), rows);
    }
}
