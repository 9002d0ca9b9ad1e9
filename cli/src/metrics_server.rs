//! `--metrics ADDR`: counters for Prometheus over HTTP.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use conveyor_engine::Metrics;
use conveyor_model::{Error, PipelineId, Result, telemetry};
use conveyor_net::{Callers, Exposure, Listener, serve_http};
use conveyor_sidecar::prometheus;
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONNECTION, CONTENT_TYPE, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use tokio_util::sync::CancellationToken;

use crate::codes;

/// Gives the current counters of the pipelines.
type Pipelines = Arc<dyn Fn() -> Vec<(PipelineId, Arc<Metrics>)> + Send + Sync>;

/// Binds the address and serves `/metrics` and `/healthz` until the process ends. Returns the address that was bound.
///
/// # Errors
/// `BadInput` for an address outside loopback without `--insecure`, or one that cannot be bound.
pub(crate) async fn serve(address: SocketAddr, insecure: bool, pipelines: Pipelines) -> Result<SocketAddr> {
    if !address.ip().is_loopback() && !insecure {
        return Err(Error::bad_input(
            codes::METRICS_NOT_LOOPBACK,
            format!("--metrics {address} is reachable from other machines, without TLS or token"),
        )
        .help("use 127.0.0.1, or pass --insecure"));
    }
    let exposure = Exposure { what: "--metrics", address, callers: Callers::Rest, tokens: false, insecure };
    let listener = Listener::bind(&exposure, None).await.map_err(|e| {
        Error::bad_input(codes::METRICS_BIND, format!("the metrics address {address} cannot be bound"))
            .because(e.cause_text().unwrap_or_default())
            .help("choose another port")
    })?;
    let bound = listener.local_address()?;
    let service = tower::service_fn(move |request| answer(request, pipelines.clone()));
    tokio::spawn(serve_http(listener, service, CancellationToken::new()));
    tracing::info!("metrics at http://{bound}/metrics");
    Ok(bound)
}

/// Gives the metrics to the process's exporter, if it has one.
pub(crate) fn export(pipelines: Pipelines) {
    if let Some(exporter) = telemetry::exporter() {
        exporter.observe(None, Box::new(move || Box::pin(std::future::ready(text(&pipelines).ok()))));
    }
}

fn text(pipelines: &Pipelines) -> Result<String, std::fmt::Error> {
    let all: Vec<_> = pipelines().iter().map(|(id, m)| (id.to_string(), m.clone())).collect();
    prometheus::render_metrics(&all, &[], &[])
}

async fn answer(
    request: Request<Incoming>,
    pipelines: Pipelines,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let (status, kind, body) = match (request.method(), request.uri().path()) {
        (&Method::GET, "/metrics") => match text(&pipelines) {
            Ok(text) => (StatusCode::OK, prometheus::CONTENT_TYPE, text),
            Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, "text/plain", error.to_string()),
        },
        (&Method::GET, "/healthz") => (StatusCode::OK, "text/plain", "ok\n".to_string()),
        (&Method::GET, _) => (StatusCode::NOT_FOUND, "text/plain", "see /metrics and /healthz\n".to_string()),
        _ => (StatusCode::METHOD_NOT_ALLOWED, "text/plain", "only GET\n".to_string()),
    };
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    Ok(response)
}

#[cfg(test)]
mod tests {
    use conveyor_net::limits::HEADER_TIMEOUT;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn idle_connections_do_not_block_health_checks() {
        let address = serve("127.0.0.1:0".parse().unwrap(), false, Arc::new(Vec::new)).await.unwrap();
        let mut idle = Vec::new();
        for _ in 0..64 {
            idle.push(TcpStream::connect(address).await.unwrap());
        }
        let mut probe = TcpStream::connect(address).await.unwrap();
        probe.write_all(b"GET /healthz HTTP/1.1\r\nhost: here\r\n\r\n").await.unwrap();
        let mut answer = String::new();
        // Before any of the idle connections has timed out.
        tokio::time::timeout(HEADER_TIMEOUT / 2, probe.read_to_string(&mut answer)).await.unwrap().unwrap();
        assert!(answer.starts_with("HTTP/1.1 200") && answer.ends_with("ok\n"), "{answer}");
        assert_eq!(serve(address, false, Arc::new(Vec::new)).await.unwrap_err().code(), "metrics-bind");
    }
}
