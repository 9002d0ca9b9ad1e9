//! Runs a restore in the background and reports its status.

use std::time::Duration;

use conveyor_model::{Error, Result};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::timeout;
use utoipa::ToSchema;

use super::Choice;
use crate::codes;
use crate::control::Control;
use crate::control::backup::{Backup, Restored};
use crate::control::forward::Question;
use crate::rest::Problem;

/// The progress of a restore.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreStatus {
    /// Name of the backup in the histories.
    pub backup: String,
    /// The restore is only validated; nothing is changed.
    pub validate_only: bool,
    /// When it began, microseconds since 1970.
    pub began_at_us: i64,
    /// The current phase.
    pub phase: RestorePhase,
    /// Number of pipelines to restore, including deleted and excluded ones.
    pub pipelines: u64,
    /// Number of them that have passed the checks.
    pub checked: u64,
    /// Number of them that have been restored.
    pub entered: u64,
    /// The result, once it is done.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<Restored>,
    /// Why it was refused or aborted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<Problem>,
}

/// The phase of a restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RestorePhase {
    /// Checking that all pipelines can resume; nothing has changed yet.
    Checking,
    /// Restoring the pipelines. From here on the restore completes even if this router fails.
    Entering,
    /// Nothing more.
    Done,
    /// The restore did not complete.
    Failed,
}

impl RestoreStatus {
    pub(super) fn new(backup: &Backup, validate_only: bool, began_at_us: i64) -> Self {
        Self {
            backup: backup.name(),
            validate_only,
            began_at_us,
            phase: RestorePhase::Checking,
            pipelines: 0,
            checked: 0,
            entered: 0,
            restored: None,
            problem: None,
        }
    }

    pub(super) fn enter(&mut self) {
        self.phase = RestorePhase::Entering;
    }

    fn end(&mut self, end: Result<Restored>) {
        match end {
            Ok(restored) => (self.phase, self.restored) = (RestorePhase::Done, Some(restored)),
            Err(error) => (self.phase, self.problem) = (RestorePhase::Failed, Some(error.into())),
        }
    }

    fn is_over(&self) -> bool {
        matches!(self.phase, RestorePhase::Done | RestorePhase::Failed)
    }
}

/// A restore request.
#[derive(Debug, Clone, PartialEq)]
struct Request {
    backup: String,
    choice: Choice,
    validate_only: bool,
}

/// This router's most recent restore.
#[derive(Default)]
pub(crate) struct Restores(Mutex<Option<Last>>);

struct Last {
    request: Request,
    status: watch::Receiver<RestoreStatus>,
    /// Its result has been reported to a client.
    told: bool,
}

impl Restores {
    pub(crate) fn status(&self) -> Option<RestoreStatus> {
        self.0.lock().as_ref().map(|last| last.status.borrow().clone())
    }

    /// An earlier identical request, if it is still running or its result has not been reported.
    ///
    /// # Errors
    /// `restore-busy` if a different restore is running.
    fn same(&self, request: &Request) -> Result<Option<watch::Receiver<RestoreStatus>>> {
        let last = self.0.lock();
        let Some(last) = &*last else { return Ok(None) };
        let over = last.status.borrow().is_over();
        match last.request == *request {
            true => Ok((!over || !last.told).then(|| last.status.clone())),
            false if over => Ok(None),
            false => Err(Error::fenced(codes::RESTORE_BUSY, "another restore is in progress")
                .help("wait until it finishes; GET /v1/cluster/restore shows its progress")),
        }
    }

    fn begin(&self, request: Request, status: watch::Receiver<RestoreStatus>) {
        *self.0.lock() = Some(Last { request, status, told: false });
    }

    fn report(&self, request: &Request) {
        if let Some(last) = self.0.lock().as_mut().filter(|last| last.request == *request) {
            last.told = true;
        }
    }
}

impl Control {
    /// Like [`Control::restore`], but waits only for a limited time. The restore continues afterwards;
    /// repeating the same request resumes waiting and returns the result.
    /// Fails with `restore-busy` if a different restore is running.
    pub(crate) async fn restore_within(
        &self,
        within: Duration,
        backup: Backup,
        choice: Choice,
        validate_only: bool,
    ) -> Result<RestoreStatus> {
        let restores = &self.backend().routers()?.hub().restores;
        let request = Request { backup: backup.sha256.clone(), choice, validate_only };
        let mut status = match restores.same(&request)? {
            Some(status) => status,
            None => {
                let first = RestoreStatus::new(&backup, validate_only, self.0.clock.wall_us());
                let (tell, status) = watch::channel(first);
                restores.begin(request.clone(), status.clone());
                let (control, choice) = (self.clone(), request.choice.clone());
                self.0.background.spawn(async move {
                    let end = control.restore_with_progress(backup, &choice, validate_only, &tell).await;
                    tell.send_modify(|status| status.end(end));
                });
                status
            }
        };
        // The sender is dropped if the router stops.
        drop(timeout(within, status.wait_for(RestoreStatus::is_over)).await);
        let status = status.borrow().clone();
        if status.is_over() {
            restores.report(&request);
        }
        Ok(status)
    }

    /// The status of the newest restore known to any router.
    pub async fn restore_status(&self) -> Option<RestoreStatus> {
        let routers = self.backend().routers().ok()?;
        let here = routers.hub().restores.status();
        let others: Vec<Option<RestoreStatus>> = routers.ask_others(&Question::Restore).await;
        let all = others.into_iter().flatten().chain(here);
        all.max_by_key(|status| (!status.is_over(), status.began_at_us))
    }
}
