//! The leader's side of planning with a service: finds a sidecar that can reach the service, and has it ask.

use std::time::Duration;

use conveyor_model::service::ServiceRef;
use conveyor_model::{Error, Result};
use conveyor_proto::inquiry::Request;
use conveyor_proto::v1;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::Need;
use crate::codes;
use crate::control::forward::look;
use crate::controller::view;
use crate::hub::Leading;
use crate::input::Input;

/// Time for a whole inquiry. It must be well below the limit of a REST request.
pub(crate) const INQUIRY_WITHIN: Duration = Duration::from_secs(20);
/// Time for a service that has just started to be reported, and for sidecars to attach to a new leader.
const REPORTED_WITHIN: Duration = Duration::from_secs(5);
/// Polling interval during [`REPORTED_WITHIN`].
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Sidecars that are tried, since not all may have the same files, secrets and network.
const MAX_TRIED: usize = 3;

/// What the planner needs to know from a service.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Inquiry {
    pub(super) need: Need,
    pub(super) request: Request,
}

impl Inquiry {
    /// The connector's answer as JSON.
    ///
    /// # Errors
    /// `no-sidecar-for-service`, `no-sidecar-for-process`, or the error of the first sidecar if none succeeds.
    pub(crate) async fn answer(&self, leading: &Leading) -> Result<Vec<u8>> {
        let deadline = Instant::now() + INQUIRY_WITHIN;
        let mut first = None;
        for sidecar in self.hosts(leading).await?.into_iter().take(MAX_TRIED) {
            let answer =
                timeout_at(deadline, inquire(leading, &sidecar, &self.need.connector, &self.request)).await;
            match answer.ok().flatten().unwrap_or_else(|| Err(self.unanswered(&sidecar))) {
                Ok(answer) => return Ok(answer),
                Err(error) => first = first.or(Some(error)),
            }
            if Instant::now() >= deadline {
                break;
            }
        }
        Err(first.expect("a service has at least one host"))
    }

    async fn hosts(&self, leading: &Leading) -> Result<Vec<String>> {
        wait_for_hosts(leading, || view::Question::Hosts(self.need.clone())).await?.map_err(|missing| {
            let why = format!("planning needs {missing}");
            // A service may still be started, so its pipeline waits. A process needs another setting.
            match self.need.service {
                ServiceRef::Process { .. } => Error::unavailable(codes::NO_SIDECAR_FOR_PROCESS, why)
                    .help("apply the manifest again once a sidecar may start the process"),
                _ => Error::unavailable(codes::NO_SIDECAR_FOR_SERVICE, why)
                    .help("start the service next to a sidecar"),
            }
        })
    }

    fn unanswered(&self, sidecar: &str) -> Error {
        let why = format!("sidecar {sidecar} gave no answer about {}", self.need);
        Error::unavailable(codes::SIDECAR_UNANSWERED, why)
            .help("check that the service responds and that the sidecar is attached, then try again")
    }
}

/// The sidecars that a question selects, or what is still missing after [`REPORTED_WITHIN`].
pub(super) async fn wait_for_hosts(
    leading: &Leading,
    question: impl Fn() -> view::Question,
) -> Result<Result<Vec<String>, String>> {
    let deadline = Instant::now() + REPORTED_WITHIN;
    loop {
        match serde_json::from_value(look(leading, question()).await?)
            .expect("the control loop wrote this type")
        {
            Err(_) if Instant::now() < deadline => tokio::time::sleep(LOOK_EVERY).await,
            hosts => return Ok(hosts),
        }
    }
}

/// Sends a request to a sidecar; one about rows has no `connector`. `None` if the stream or the term ends first.
pub(super) async fn inquire(
    leading: &Leading,
    sidecar: &str,
    connector: &str,
    request: &(impl Serialize + Sync),
) -> Option<Result<Vec<u8>>> {
    let request = serde_json::to_vec(request).expect("requests are JSON with text keys");
    let inquiry = v1::Inquiry { id: 0, connector: connector.to_owned(), request };
    let (reply, replied) = oneshot::channel();
    // If the term is over, `reply` is dropped with the input.
    drop(leading.inputs.send(Input::Inquire { sidecar: sidecar.to_owned(), inquiry, reply }).await);
    Some(match replied.await.ok()?.reply? {
        v1::reply::Reply::Answer(answer) => Ok(answer),
        v1::reply::Reply::Error(error) => Err(error.into()),
    })
}
