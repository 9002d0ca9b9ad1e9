//! Requests to a collector. Both forms of OTLP are one POST of the same message, so one client sends both.

use std::error::Error;
use std::io::Write as _;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use conveyor_model::retry::{RetryPolicy, jitter_seed};
use flate2::write::GzEncoder;
use http_body_util::{BodyExt as _, Limited};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceResponse;
use percent_encoding::percent_decode;
use prost::Message as _;
use reqwest::{Body, Certificate, Client, Identity, RequestBuilder};
use tokio::time::{Instant, sleep_until};

use crate::settings::Endpoint;

const RETRY: RetryPolicy = RetryPolicy::new(Duration::from_millis(100), Duration::from_secs(5));
/// Retries of a request that gets no answer. They are few, so that a missing collector hardly delays an exit.
const UNANSWERED_RETRIES: u32 = 2;
/// The longest `Retry-After` that is obeyed, in seconds.
const LONGEST_PAUSE: u64 = 300;
pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_ANSWER_BYTES: usize = 64 << 10;
/// A gRPC message starts with a flag for compression, and its length.
const GRPC_PREFIX: usize = 5;
/// The statuses after which OTLP allows another attempt.
const TRANSIENT_HTTP: [u16; 4] = [429, 502, 503, 504];
const TRANSIENT_GRPC: [&str; 6] = ["1", "4", "10", "11", "14", "15"];

/// Why a request was not taken.
pub(crate) struct Failure {
    why: String,
    pub(crate) is_transient: bool,
    /// If the collector has answered, how long it asks to wait.
    pause: Option<Duration>,
}

impl Failure {
    fn of(error: &(dyn Error + 'static)) -> Self {
        let causes = std::iter::successors(Some(error), |&error| error.source()).map(ToString::to_string);
        Self { why: causes.collect::<Vec<_>>().join(": "), is_transient: true, pause: None }
    }
}

impl From<reqwest::Error> for Failure {
    fn from(error: reqwest::Error) -> Self {
        // The URL may hold a token.
        Self::of(&error.without_url())
    }
}

/// The receiver of one signal.
pub(crate) struct Collector {
    endpoint: Endpoint,
    /// Dropped after a failure, so that renewed certificates are read.
    client: Option<Client>,
    is_failing: bool,
    /// No request is sent before this time.
    held_until: Instant,
    /// Set once the collector has asked for a retry.
    was_busy: Arc<AtomicBool>,
}

impl Collector {
    pub(crate) fn new(endpoint: Endpoint, was_busy: Arc<AtomicBool>) -> Self {
        Self { endpoint, client: None, is_failing: false, held_until: Instant::now(), was_busy }
    }

    /// Sends an encoded export request, with retries within the timeout. Logs the start and the end of an outage.
    pub(crate) async fn send(&mut self, message: Vec<u8>) -> Result<(), Failure> {
        let sent = self.retry(&message).await;
        let (signal, to) = (self.endpoint.signal.name(), self.endpoint.url.origin().ascii_serialization());
        match (&sent, std::mem::replace(&mut self.is_failing, sent.is_err())) {
            (Err(Failure { why, .. }), false) => tracing::warn!(
                "{signal} cannot be exported to {to}: {why}; check the collector and OTEL_EXPORTER_OTLP_*"
            ),
            (Ok(()), true) => tracing::info!("{signal} are exported to {to} again"),
            _ => {}
        }
        sent
    }

    async fn retry(&mut self, message: &[u8]) -> Result<(), Failure> {
        let deadline = Instant::now() + self.endpoint.timeout.unwrap_or(DEFAULT_TIMEOUT);
        let (policy, mut retries) = (RETRY.with_jitter(jitter_seed()), 0);
        loop {
            sleep_until(self.held_until).await;
            let failure = match self.exchange(message.to_vec()).await {
                Err(failure) if failure.is_transient => failure,
                sent => return sent,
            };
            self.was_busy.fetch_or(failure.pause.is_some(), Relaxed);
            self.held_until = Instant::now() + policy.delay(retries).max(failure.pause.unwrap_or_default());
            if self.held_until > deadline || failure.pause.is_none() && retries >= UNANSWERED_RETRIES {
                return Err(failure);
            }
            retries += 1;
        }
    }

    async fn exchange(&mut self, message: Vec<u8>) -> Result<(), Failure> {
        let client = match self.client.take() {
            Some(client) => client,
            None => {
                let endpoint = self.endpoint.clone();
                tokio::task::spawn_blocking(move || client(&endpoint))
                    .await
                    .map_err(|e| Failure::of(&e))??
            }
        };
        let response = request(&client, &self.endpoint, message).send().await?;
        check(response.into(), self.endpoint.is_grpc).await?;
        self.client = Some(client);
        Ok(())
    }
}

/// Reads files, so it blocks.
fn client(endpoint: &Endpoint) -> Result<Client, Failure> {
    let read = |path: &String| {
        std::fs::read(path).map_err(|e| Failure {
            why: format!("{path} cannot be read: {e}"),
            is_transient: true,
            pause: None,
        })
    };
    let mut builder = Client::builder()
        .user_agent(concat!("conveyor/", env!("CARGO_PKG_VERSION")))
        .default_headers(endpoint.headers.clone())
        // A redirect could take the headers to another server.
        .redirect(reqwest::redirect::Policy::none())
        .timeout(endpoint.timeout.unwrap_or(DEFAULT_TIMEOUT))
        .tls_built_in_root_certs(endpoint.url.scheme() == "https" && endpoint.authorities.is_none());
    if let Some(path) = &endpoint.authorities {
        for authority in Certificate::from_pem_bundle(&read(path)?)? {
            builder = builder.add_root_certificate(authority);
        }
    }
    if let Some((certificate, key)) = &endpoint.identity {
        builder = builder.identity(Identity::from_pem(&[read(certificate)?, read(key)?].join(&b'\n'))?);
    }
    let host = endpoint.url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    if host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()) {
        builder = builder.no_proxy();
    }
    if endpoint.is_grpc {
        builder = builder.http2_prior_knowledge();
    }
    Ok(builder.build()?)
}

fn request(client: &Client, endpoint: &Endpoint, mut message: Vec<u8>) -> RequestBuilder {
    let mut request = client.post(endpoint.url.clone());
    if endpoint.is_compressed {
        let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
        message =
            encoder.write_all(&message).and_then(|()| encoder.finish()).expect("memory takes every write");
        request = request.header(if endpoint.is_grpc { "grpc-encoding" } else { "content-encoding" }, "gzip");
    }
    if !endpoint.is_grpc {
        return request.header("content-type", "application/x-protobuf").body(message);
    }
    let framed =
        [&[u8::from(endpoint.is_compressed)][..], &(message.len() as u32).to_be_bytes(), &message].concat();
    request.header("content-type", "application/grpc").header("te", "trailers").body(framed)
}

async fn check(response: http::Response<Body>, is_grpc: bool) -> Result<(), Failure> {
    let (head, body) = response.into_parts();
    let asked = head.headers.get("retry-after").and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
    let pause = Some(Duration::from_secs(asked.unwrap_or(0).min(LONGEST_PAUSE)));
    if !head.status.is_success() {
        let is_transient = TRANSIENT_HTTP.contains(&head.status.as_u16());
        return Err(Failure { why: format!("it answers {}", head.status), is_transient, pause });
    }
    let body = Limited::new(body, MAX_ANSWER_BYTES).collect().await.map_err(|e| Failure::of(&*e))?;
    if is_grpc {
        let trailers = body.trailers().unwrap_or(&head.headers);
        let text =
            |name| trailers.get(name).map(|value| percent_decode(value.as_bytes()).decode_utf8_lossy());
        let status = text("grpc-status").unwrap_or("none".into());
        if status != "0" {
            let why = format!(
                "it answers with gRPC status {status} {:?}",
                text("grpc-message").unwrap_or_default()
            );
            return Err(Failure { why, is_transient: TRANSIENT_GRPC.contains(&&*status), pause });
        }
    }
    // The answers for both signals have the same fields.
    let body = body.to_bytes();
    let answer = ExportTraceServiceResponse::decode(
        body.get(if is_grpc { GRPC_PREFIX } else { 0 }..).unwrap_or_default(),
    );
    match answer.ok().and_then(|answer| answer.partial_success).filter(|part| part.rejected_spans > 0) {
        Some(part) => {
            let why = format!("it rejects {} of them: {:?}", part.rejected_spans, part.error_message);
            Err(Failure { why, is_transient: false, pause })
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_refusal_is_noticed_and_only_some_are_retried() {
        for (status, grpc, body, is_transient) in [
            (200, None, "", None),
            (200, Some("0"), "", None),
            (503, None, "", Some(true)),
            (401, None, "", Some(false)),
            (200, Some("14"), "", Some(true)),
            (200, Some("16"), "", Some(false)),
            // A partial success with three rejected items.
            (200, None, "\x0a\x02\x08\x03", Some(false)),
        ] {
            let response =
                http::Response::builder().status(status).header("grpc-status", grpc.unwrap_or_default());
            let checked = check(response.body(body.into()).unwrap(), grpc.is_some()).await;
            assert_eq!(checked.err().map(|failure| failure.is_transient), is_transient, "{status} {grpc:?}");
        }
    }
}
