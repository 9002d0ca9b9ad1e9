//! Resources that a client cannot exhaust.

use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::http::start as start_http;
use super::*;
use crate::limits::{FIRST_BYTES_TIMEOUT, MAX_HANDSHAKES, MAX_HEADER_LIST};
use crate::{Dialer, Expect, Role};

const ROUTER: Expect = Expect::Role(Role::Router);

/// Time is paused, so that timeouts are instant.
#[tokio::test(start_paused = true)]
async fn a_slow_handshake_is_cut() {
    let folder = authority();
    let server = Server::start(Some(tls(folder.path(), "router-1")), Callers::Peers).await;
    // A record of a handshake that promises 512 bytes, and one of them.
    let mut slow = TcpStream::connect(server.address).await.unwrap();
    slow.write_all(&[0x16, 0x03, 0x01, 0x02, 0x00, 0x01]).await.unwrap();
    assert_eq!(slow.read(&mut [0; 16]).await.unwrap(), 0);
}

#[tokio::test(start_paused = true)]
async fn handshakes_that_hang_do_not_keep_others_out() {
    let folder = authority();
    let server = Server::start(Some(tls(folder.path(), "router-1")), Callers::Peers).await;
    let mut hanging = Vec::new();
    for _ in 0..MAX_HANDSHAKES + 8 {
        hanging.push(TcpStream::connect(server.address).await.unwrap());
    }
    for stream in &mut hanging {
        assert_eq!(stream.read(&mut [0; 16]).await.unwrap_or(0), 0);
    }
    served(server.address, raw_client(folder.path(), Some((folder.path(), "sidecar-1")))).await.unwrap();
}

#[tokio::test]
async fn something_else_than_tls_is_cut() {
    let folder = authority();
    let server = Server::start(Some(tls(folder.path(), "router-1")), Callers::Rest).await;
    let mut plain = TcpStream::connect(server.address).await.unwrap();
    plain.write_all(b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n").await.unwrap();
    let mut answer = Vec::new();
    // An alert or nothing, and the end.
    let _ = plain.read_to_end(&mut answer).await;
    assert!(!answer.starts_with(b"HTTP"), "{answer:?}");
}

#[tokio::test]
async fn connections_are_bounded_and_their_places_come_back() {
    let mut listener = listen(None, Callers::Rest).await;
    listener.set_slots(1, 0);
    let address = listener.local_address().unwrap();
    let _first = TcpStream::connect(address).await.unwrap();
    let held = listener.accept().await;
    let mut second = TcpStream::connect(address).await.unwrap();
    let mut byte = [0; 1];
    // The listener rejects the second while it waits for one that it can accept.
    tokio::select! {
        _ = listener.accept() => panic!("there was no place"),
        read = second.read(&mut byte) => assert_eq!(read.unwrap_or(0), 0),
    }
    drop(held);
    let _third = TcpStream::connect(address).await.unwrap();
    listener.accept().await;
}

/// Says this much and no more, until the other side hangs up.
async fn falls_silent(mut stream: impl AsyncRead + AsyncWrite + Unpin, after: &[u8]) {
    stream.write_all(after).await.unwrap();
    let mut answer = Vec::new();
    let ended = timeout(2 * FIRST_BYTES_TIMEOUT, stream.read_to_end(&mut answer)).await;
    // How it hangs up does not matter.
    drop(ended.expect("the place is free again"));
}

#[tokio::test(start_paused = true)]
async fn who_connects_and_says_nothing_gives_the_place_back() {
    let folder = authority();
    let router = tls(folder.path(), "router-1");
    let stop = CancellationToken::new();
    let (rest, _) = start_http(Some(router.clone()), &stop).await;
    let (plain_rest, _) = start_http(None, &stop).await;
    let grpc = Server::start(Some(router), Callers::Grpc).await;
    let plain_grpc = Server::start(None, Callers::Grpc).await;
    for begun in [&b""[..], b"PRI * HTTP/2.0\r\n\r\nSM"] {
        for (address, protocol) in [(grpc.address, "h2"), (rest, "h2"), (rest, "http/1.1")] {
            let mut config = raw_client(folder.path(), None);
            config.alpn_protocols = vec![protocol.into()];
            falls_silent(shaken(address, config).await.unwrap(), begun).await;
        }
        for address in [plain_grpc.address, plain_rest] {
            falls_silent(TcpStream::connect(address).await.unwrap(), begun).await;
        }
    }
    // A client that has sent its first bytes may stay idle for longer.
    let mut channel = Dialer::new(None).connect(&plain_grpc.at(), ROUTER, Traffic::Control).await.unwrap();
    ask(&mut channel).await.unwrap();
    tokio::time::advance(Duration::from_secs(600)).await;
    ask(&mut channel).await.unwrap();
    stop.cancel();
}

#[tokio::test]
async fn callers_with_a_certificate_find_a_place_when_others_fill_the_rest() {
    let folder = authority();
    let folder = folder.path();
    let mut listener = listen(Some(tls(folder, "router-1")), Callers::Grpc).await;
    listener.set_slots(1, 1);
    let address = listener.local_address().unwrap();
    let anybody = || shaken(address, raw_client(folder, None));
    let (first, _stream) = tokio::join!(listener.accept(), anybody());
    assert_eq!(first.info().name, None);
    let turned_away = async { anybody().await.unwrap().read(&mut [0; 1]).await.unwrap_or(0) };
    tokio::select! {
        _ = listener.accept() => panic!("there was no place"),
        read = turned_away => assert_eq!(read, 0),
    }
    let sidecar = shaken(address, raw_client(folder, Some((folder, "sidecar-1"))));
    let (second, _stream) = tokio::join!(listener.accept(), sidecar);
    assert_eq!(second.info().name.as_ref().unwrap().id(), "sidecar-1");
    drop(first);
    let (again, _stream) = tokio::join!(listener.accept(), anybody());
    assert_eq!(again.info().name, None);
}

#[tokio::test]
async fn long_headers_are_refused_and_the_connection_goes_on() {
    let server = Server::start(None, Callers::Grpc).await;
    let mut channel = Dialer::new(None).connect(&server.at(), ROUTER, Traffic::Control).await.unwrap();
    let long = "x".repeat(MAX_HEADER_LIST as usize + 1);
    let request =
        Request::post("/test.WhoAmI/Ask").header("long", long.as_str()).body(Body::empty()).unwrap();
    let answer = channel.ready().await.unwrap().call(request).await;
    assert!(answer.is_err() || !answer.unwrap().headers().contains_key("who"));
    assert_eq!(ask(&mut channel).await.unwrap(), "nobody");
}
