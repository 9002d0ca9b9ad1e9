//! Client tests against routers that are silent, respond, or use TLS.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::*;

/// A client for one router that accepts connections but never responds, and one that responds.
async fn of_a_silent_router_and_another() -> (Client, [TcpListener; 2]) {
    let bind = || async { TcpListener::bind("127.0.0.1:0").await.expect("a port") };
    let listeners = [bind().await, bind().await];
    let url = |l: &TcpListener| format!("http://{}", l.local_addr().expect("bound"));
    let endpoints = listeners.iter().map(url).collect();
    let mut client = Client::new(&Target { endpoints, ca: None, token_file: None }).expect("a client");
    client.failover_after = Duration::from_millis(50);
    (client, listeners)
}

#[test]
fn an_endpoint_has_a_host_and_a_port_that_can_be() {
    for wrong in ["https://a:99999", "https://a:", "https://:1", "https://a:1/x?y", "a:1"] {
        let target = Target { endpoints: vec![wrong.to_owned()], ca: None, token_file: None };
        assert_eq!(Client::new(&target).err().expect(wrong).code(), "endpoint");
    }
}

#[test]
fn an_http_endpoint_may_have_a_prefix_and_no_port() {
    for (url, parsed) in
        [("https://a/x/y/", "a:443/x/y"), ("http://[::1]", "[::1]:80"), ("http://a:1/", "a:1")]
    {
        assert_eq!(endpoint::parse(url, ["http", "https"]).expect(url).1, parsed);
    }
    for url in ["grpc://a", "grpc://a:1/x"] {
        assert_eq!(endpoint::parse(url, ["grpc", "grpc+tls"]).expect_err(url).code(), "endpoint");
    }
}

#[test]
fn a_password_in_an_endpoint_is_refused_and_not_shown() {
    let endpoints = vec!["https://u:secret@127.0.0.1:1".to_owned()];
    let error = Client::new(&Target { endpoints, ca: None, token_file: None }).err().expect("refused");
    assert_eq!(error.code(), "endpoint-credentials");
    assert!(!error.to_string().contains("secret"));
}

#[tokio::test]
async fn a_question_goes_to_the_next_router_when_one_is_silent() {
    let (client, [silent, other]) = of_a_silent_router_and_another().await;
    let answering = tokio::spawn(async move {
        let (mut stream, _) = other.accept().await.expect("asked");
        let mut request = [0; 1024];
        assert!(stream.read(&mut request).await.expect("a request") > 0);
        let answer = b"HTTP/1.1 200 OK\r\ncontent-length: 7\r\n\r\n{\"a\":1}";
        stream.write_all(answer).await.expect("answered");
    });
    assert_eq!(client.get("/v1/cluster").await.expect("an answer"), serde_json::json!({"a": 1}));
    answering.await.expect("asked once");
    drop(silent);
}

#[tokio::test]
async fn a_plain_request_to_a_port_with_tls_is_told_so() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let endpoints = vec![format!("http://{}", listener.local_addr().expect("bound"))];
    let client = Client::new(&Target { endpoints, ca: None, token_file: None }).expect("a client");
    let answering = tokio::spawn(async move {
        for _ in 0..2 {
            let (mut stream, _) = listener.accept().await.expect("asked");
            let mut request = [0; 1024];
            assert!(stream.read(&mut request).await.expect("a request") > 0);
            // The "unexpected message" alert, as OpenSSL and rustls send it.
            stream.write_all(&[0x15, 0x03, 0x03, 0, 2, 2, 10]).await.expect("answered");
        }
    });
    let error = client.get("/v1/cluster").await.expect_err("it speaks TLS");
    assert_eq!((error.kind(), error.code()), (Kind::BadInput, "endpoint-tls"));
    assert!(error.help_text().is_some_and(|help| help.contains("https://")), "{error}");
    answering.await.expect("asked twice");
}

#[tokio::test]
async fn without_a_majority_it_is_said_who_answers_and_who_does_not() {
    let (client, [away, other]) = of_a_silent_router_and_another().await;
    let [gone, here] = [&away, &other].map(|l| l.local_addr().expect("bound").to_string());
    drop(away);
    let answering = tokio::spawn(async move {
        // The request itself, then the status check.
        for _ in 0..2 {
            let (mut stream, _) = other.accept().await.expect("asked");
            let mut request = [0; 1024];
            assert!(stream.read(&mut request).await.expect("a request") > 0);
            let answer = b"HTTP/1.1 503 Service Unavailable\r\ncontent-length: 2\r\n\r\n{}";
            stream.write_all(answer).await.expect("answered");
        }
    });
    let error = client.get("/v1/cluster").await.expect_err("nobody leads");
    assert_eq!((error.kind(), error.code()), (Kind::Unavailable, "no-leader"));
    assert!(error.message().contains(&format!("that answer: {here};")), "{error}");
    assert!(error.message().contains(&format!("that do not: {gone}")), "{error}");
    answering.await.expect("asked twice");
}

/// A client of a router that answers one request with this document, and the line of that request.
async fn answering(document: &Value) -> (Client, tokio::task::JoinHandle<String>) {
    let (client, [router, _]) = of_a_silent_router_and_another().await;
    let body = document.to_string();
    let request = tokio::spawn(async move {
        let (mut stream, _) = router.accept().await.expect("asked");
        let mut request = [0; 1024];
        let length = stream.read(&mut request).await.expect("a request");
        let answer = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        stream.write_all(answer.as_bytes()).await.expect("answered");
        String::from_utf8_lossy(&request[..length]).lines().next().expect("a line").to_owned()
    });
    (Client { failover_after: FAILOVER_AFTER, ..client }, request)
}

#[tokio::test]
async fn fields_and_enum_values_of_a_newer_router_are_kept() {
    let sent = serde_json::json!({"namespace": "a", "name": "b c", "version": 1, "phase": "scaling", "incarnation": 1, "sidecars": [],
        "planSha256": "", "epochsFailed": 0, "tasks": [], "backlog": 7});
    let (client, request) = answering(&sent).await;
    let status = client.status(&conveyor_model::PipelineId::new("a", "b c")).await.expect("a status");
    assert_eq!(request.await.expect("asked"), "GET /v1/pipelines/a/b%20c/status HTTP/1.1");
    assert_eq!(status.summary.phase.to_string(), "scaling");
    assert_eq!(status.json, sent);
}

#[tokio::test]
async fn fields_that_an_older_router_lacks_have_defaults() {
    let sent = serde_json::json!({"cluster": "c", "node": 1, "term": 1, "routers": [{"id": 1, "address": "a:1", "role": "voter"}]});
    let cluster = answering(&sent).await.0.cluster().await.expect("a cluster");
    assert_eq!(cluster.log_version, 1);
    assert_eq!(cluster.json, sent);
    let error = answering(&sent).await.0.logs(&Default::default()).await.expect_err("no list");
    assert_eq!(error.code(), "answer-malformed");
}
