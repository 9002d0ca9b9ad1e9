//! Checks which requests a client sends, using a mock connector that records and answers them.

use object_store::ObjectStoreExt;
use object_store::path::Path;

use super::*;
use crate::errors::store_error;
use crate::tests::{KEYS, Nowhere, answer};

/// Stats one object and returns the requests made and the result.
async fn look(
    url: &str,
    settings: serde_json::Value,
    variables: &[(&str, &str)],
    status: u16,
) -> (Vec<String>, Error) {
    let nowhere = Nowhere::new(move |_, _| answer(status, &[]));
    let store = nowhere.store(url, &settings, variables).unwrap();
    let error = store.objects.head(&Path::from("x.csv")).await.unwrap_err();
    (nowhere.asked(), store_error(error, &format!("{url}/x.csv")))
}

#[tokio::test(start_paused = true)]
async fn without_credentials_nobody_is_asked_and_the_error_says_what_to_set() {
    for (url, variables, told) in [
        ("s3://b", &[][..], "AWS_ACCESS_KEY_ID"),
        ("az://c", &[("AZURE_STORAGE_ACCOUNT_NAME", "a")], "AZURE_STORAGE_ACCOUNT_KEY"),
    ] {
        let (asked, error) = look(url, serde_json::json!({}), variables, 200).await;
        assert_eq!(asked, Vec::<String>::new(), "{url}");
        assert_eq!((error.code(), error.kind().exit_code()), ("store-credentials", 2), "{error}");
        let text = error.to_string();
        for told in [told, "accessKeyId", "anonymous", "machineIdentity"] {
            assert!(text.contains(told), "{told}: {text}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_machine_of_the_cloud_is_asked_for_its_role_a_few_times_only() {
    let begun = tokio::time::Instant::now();
    let (asked, error) = look("s3://b", serde_json::json!({"machineIdentity": true}), &[], 503).await;
    assert!(!asked.is_empty() && asked.len() <= 6, "{asked:?}");
    assert!(asked.iter().all(|request| request.contains("http://169.254.169.254/latest/")), "{asked:?}");
    // Paused time passes while a task sleeps.
    assert!(begun.elapsed() < Duration::from_secs(10), "{:?}", begun.elapsed());
    assert_eq!((error.code(), error.kind().exit_code()), ("store-credentials", 3), "{error}");
}

#[tokio::test(start_paused = true)]
async fn keys_of_settings_variables_and_profiles_sign_what_goes_to_the_endpoint() {
    let endpoint = serde_json::json!({"endpoint": "http://127.0.0.1:9"});
    let (asked, _) = look("s3://b", endpoint.clone(), &KEYS, 404).await;
    assert_eq!(asked, ["HEAD http://127.0.0.1:9/b/x.csv signed"]);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "[default]\naws_access_key_id=a\naws_secret_access_key=b\n").unwrap();
    let profile = [("AWS_SHARED_CREDENTIALS_FILE", file.path().to_str().unwrap())];
    let (asked, _) = look("s3://b", endpoint.clone(), &profile, 404).await;
    assert_eq!(asked, ["HEAD http://127.0.0.1:9/b/x.csv signed"]);
    let open = serde_json::json!({"endpoint": "http://127.0.0.1:9", "anonymous": true});
    let (asked, _) = look("s3://b", open, &profile, 404).await;
    assert_eq!(asked, ["HEAD http://127.0.0.1:9/b/x.csv"]);
    // A setting takes precedence over any variable.
    let elsewhere = [&KEYS[..], &[("AWS_ENDPOINT_URL_S3", "http://127.0.0.1:8")]].concat();
    let (asked, _) = look("s3://b", endpoint, &elsewhere, 404).await;
    assert_eq!(asked, ["HEAD http://127.0.0.1:9/b/x.csv signed"]);
}

#[tokio::test(start_paused = true)]
async fn azure_urls_name_a_container_and_may_name_its_account() {
    let key = ("AZURE_STORAGE_ACCOUNT_KEY", "a2V5");
    let account = ("AZURE_STORAGE_ACCOUNT_NAME", "a");
    for (url, variables, asked_at) in [
        ("abfss://c@a.dfs.core.windows.net", &[key][..], "https://a.blob.core.windows.net/c/x.csv"),
        ("abfss://c@a.dfs.core.chinacloudapi.cn", &[key], "https://a.blob.core.chinacloudapi.cn/c/x.csv"),
        ("abfss://c@a", &[key], "https://a.blob.core.windows.net/c/x.csv"),
        ("az://c", &[key, account], "https://a.blob.core.windows.net/c/x.csv"),
    ] {
        let (asked, _) = look(url, serde_json::json!({}), variables, 404).await;
        assert_eq!(asked, [format!("HEAD {asked_at} signed")]);
    }
}

fn open(url: &str, settings: serde_json::Value) -> Result<()> {
    Nowhere::new(|_, _| answer(404, &[])).store(url, &settings, &KEYS).map(drop)
}

#[test]
fn plain_http_is_for_this_machine_or_by_name() {
    for endpoint in ["http://127.0.0.1:9000", "http://localhost:9000", "http://[::1]:9000"] {
        open("s3://b", serde_json::json!({"endpoint": endpoint})).unwrap();
    }
    let away = serde_json::json!({"endpoint": "http://storage.example:9000"});
    assert_eq!(open("s3://b", away).unwrap_err().code(), "plain-http");
    let said = serde_json::json!({"endpoint": "http://storage.example:9000", "allowHttp": true});
    open("s3://b", said).unwrap();
    assert_eq!(open("http://storage.example", serde_json::json!({})).unwrap_err().code(), "plain-http");
    open("http://127.0.0.1:8000", serde_json::json!({})).unwrap();
}

#[test]
fn a_file_without_certificates_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("ca.pem");
    std::fs::write(&path, "-----BEGIN PRIVATE KEY-----\nabc\n").unwrap();
    for path in [path.as_path(), std::path::Path::new("/no/such/ca.pem")] {
        let error = open("https://h", serde_json::json!({"caCert": path})).unwrap_err();
        assert_eq!(error.code(), "ca-cert-unusable");
        assert!(error.to_string().contains(path.to_str().unwrap()), "{error}");
    }
}
