//! One call to one instance: its token, its deadline, and what its failure means.

use std::error::Error as StdError;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use conveyor_model::telemetry::SpanContext;
use conveyor_model::{Error, Result};
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use super::Pool;
use super::instance::{Instance, authorization, root_cause};
use crate::codes;
use crate::contract::Description;
use crate::failure::{Failure, exception, unavailable};
use crate::settings::Config;

/// The service is told a slightly later deadline, so that Conveyor's own timer is the one that expires.
const DEADLINE_MARGIN: Duration = Duration::from_millis(500);

/// An instance, which counts as having one more call in flight until this is dropped.
pub(crate) struct Lease {
    instance: Arc<Instance>,
    pool: Pool,
    token: Option<AsciiMetadataValue>,
    timeout: Duration,
}

impl Lease {
    pub(super) fn new(instance: Arc<Instance>, pool: Pool) -> Result<Self> {
        let settings = &pool.shared.settings;
        let (token, timeout) = (authorization(&settings.access)?, settings.calls.timeout);
        instance.calls.fetch_add(1, Relaxed);
        Ok(Self { instance, pool, token, timeout })
    }

    pub(crate) fn settings(&self) -> &Config {
        &self.pool.shared.settings
    }

    pub(crate) fn channel(&self) -> Channel {
        self.instance.channel.clone()
    }

    /// Multiplies the deadline, for a call that does the work of several.
    pub(crate) fn extend(&mut self, times: u32) {
        self.timeout = self.timeout.saturating_mul(times);
    }

    /// A request with the token and the deadline.
    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = self.endless_request(message);
        request.set_timeout(self.timeout + DEADLINE_MARGIN);
        request
    }

    /// A request with the token and no deadline.
    pub(crate) fn endless_request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("authorization", token.clone());
        }
        if let Some(span) = SpanContext::current() {
            request.metadata_mut().insert("traceparent", span.to_string().parse().expect("it is ASCII"));
        }
        request
    }

    /// Awaits a call until the deadline.
    pub(crate) async fn call<T>(&self, call: impl Future<Output = Result<T, Status>>) -> Result<T, Failure> {
        self.within(self.step(call)).await
    }

    /// Awaits the [steps](Self::step) of a call until the deadline.
    pub(crate) async fn within<T>(
        &self,
        call: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let Ok(result) = tokio::time::timeout(self.timeout, call).await else {
            self.pool.shared.supervisor.stop(&self.instance.address);
            return Err(self.late());
        };
        result
    }

    /// Awaits a call, or the next message of its response, without a deadline.
    pub(crate) async fn step<T>(&self, step: impl Future<Output = Result<T, Status>>) -> Result<T, Failure> {
        match step.await {
            Ok(value) => Ok(value),
            Err(status) => Err(self.failure(&status).await),
        }
    }

    /// What the instance has said about itself since it last failed.
    pub(crate) fn description(&self) -> Option<Arc<Description>> {
        self.instance.description.lock().clone()
    }

    pub(crate) fn set_description(&self, description: Arc<Description>) {
        *self.instance.description.lock() = Some(description);
    }

    async fn failure(&self, status: &Status) -> Failure {
        let (target, said) = (&self.settings().target, root_cause(status));
        let never_sent = std::iter::successors(status.source(), |&cause| cause.source())
            .any(|cause| cause.is::<tonic::ConnectError>());
        // Only statuses that the transport makes up have a source.
        let broken = status.source().is_some()
            || said.contains("missing grpc-status")
            || said.starts_with("Unexpected EOF");
        match status.code() {
            Code::Unavailable if never_sent || !broken => {
                self.instance.set_faulty(said.clone());
                unavailable(format!("{target} is not available")).because(said).into()
            }
            Code::Cancelled if said == tonic::TimeoutExpired(()).to_string() => self.late(),
            code if broken || code == Code::Cancelled => {
                self.instance.set_faulty(said.clone());
                let exit = self.pool.shared.supervisor.exit_report(&self.instance.address).await;
                let message = format!("{target} went away during a call");
                Failure::Lost(
                    Error::unavailable(codes::SERVICE_CRASHED, message).because(exit.unwrap_or(said)),
                )
            }
            Code::Unimplemented => Error::bad_input(
                codes::SERVICE_UNIMPLEMENTED,
                format!("{target} does not implement the call"),
            )
            .because(said)
            .help("check that the address is that of a service of this kind, with `conveyorctl test-service`")
            .into(),
            Code::Unauthenticated => {
                Error::bad_input(codes::UNAUTHENTICATED, format!("{target} rejects the credentials"))
                    .because(said)
                    .help("set `token: {secret: {env: SERVICE_TOKEN}}` to a token that it accepts")
                    .into()
            }
            Code::OutOfRange if said.contains("decoded message length too large") => {
                Failure::too_large(self.settings().calls.max_answer_bytes)
            }
            _ => Failure::Raised(
                Error::runtime(codes::SERVICE_EXCEPTION, format!("{target} raised an exception"))
                    .because(exception(status.message())),
            ),
        }
    }

    fn late(&self) -> Failure {
        let message = format!("{} has not answered within {:?}", self.settings().target, self.timeout);
        Failure::Lost(
            Error::unavailable(codes::SERVICE_TIMEOUT, message)
                .help("raise `timeout`, or lower `maxBatchRows` or `maxInFlight`"),
        )
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.instance.calls.fetch_sub(1, Relaxed);
    }
}
