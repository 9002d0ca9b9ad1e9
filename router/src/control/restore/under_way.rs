//! A restore that goes on whether or not anybody waits for it, and can be asked about.

use std::time::Duration;

use conveyor_model::{Error, Kind, Result};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::timeout;
use utoipa::ToSchema;

use super::Choice;
use crate::control::Control;
use crate::control::backup::{Backup, Restored};
use crate::control::forward::Question;
use crate::rest::Problem;

/// How far a restore is.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreStatus {
    /// Name of the backup in the histories.
    pub backup: String,
    /// Everything is checked, and nothing is changed.
    pub validate_only: bool,
    /// When it began, microseconds since 1970.
    pub began_at_us: i64,
    /// What is being done.
    pub phase: RestorePhase,
    /// Pipelines that have to be entered, deleted ones and such that are left out too.
    pub pipelines: u64,
    /// How many of them can go on, for all that is known.
    pub checked: u64,
    /// How many of them are entered.
    pub entered: u64,
    /// What came of it, once it is done.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<Restored>,
    /// Why it was refused or broken off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<Problem>,
}

/// What a restore is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RestorePhase {
    /// Looking whether all can go on; nothing is changed yet.
    Checking,
    /// Entering one pipeline after the other. From here on it comes to its end whatever becomes of this router.
    Entering,
    /// Nothing more.
    Done,
    /// Nothing more: it has not come to its end.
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

/// What was asked for.
#[derive(Debug, Clone, PartialEq)]
struct Request {
    backup: String,
    choice: Choice,
    validate_only: bool,
}

/// The last restore that this router was asked for.
#[derive(Default)]
pub(crate) struct Restores(Mutex<Option<Last>>);

struct Last {
    request: Request,
    status: watch::Receiver<RestoreStatus>,
    /// Somebody has heard how it ended.
    told: bool,
}

impl Restores {
    /// How far the last one is.
    pub(crate) fn status(&self) -> Option<RestoreStatus> {
        self.0.lock().as_ref().map(|last| last.status.borrow().clone())
    }

    /// The one that was asked for before in the same words, if it goes on or nobody has heard of its end.
    ///
    /// # Errors
    /// `restore-busy` if another one goes on.
    fn same(&self, request: &Request) -> Result<Option<watch::Receiver<RestoreStatus>>> {
        let last = self.0.lock();
        let Some(last) = &*last else { return Ok(None) };
        let over = last.status.borrow().is_over();
        match last.request == *request {
            true => Ok((!over || !last.told).then(|| last.status.clone())),
            false if over => Ok(None),
            false => Err(Error::new(Kind::Fenced, "restore-busy", "another restore goes on here")
                .help("wait for its end; GET /v1/cluster/restore says how far it is")),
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
    /// Restores a backup, as [`Control::restore`] does, and waits for the end for some time. It goes on after that; who asks again in the same
    /// words waits on, and hears how it has ended.
    ///
    /// # Errors
    /// `restore-busy` if another one goes on.
    pub(crate) async fn restore_within(
        &self,
        within: Duration,
        backup: Backup,
        choice: Choice,
        validate_only: bool,
    ) -> Result<RestoreStatus> {
        let restores = &self.0.leader_client.hub().restores;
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
        // It may end with its router: then nobody tells any more.
        drop(timeout(within, status.wait_for(RestoreStatus::is_over)).await);
        let status = status.borrow().clone();
        if status.is_over() {
            restores.report(&request);
        }
        Ok(status)
    }

    /// How far the newest restore is that any router knows of.
    pub async fn restore_status(&self) -> Option<RestoreStatus> {
        let here = self.0.leader_client.hub().restores.status();
        let others: Vec<Option<RestoreStatus>> = self.0.leader_client.ask_others(&Question::Restore).await;
        let all = others.into_iter().flatten().chain(here);
        all.max_by_key(|status| (!status.is_over(), status.began_at_us))
    }
}
