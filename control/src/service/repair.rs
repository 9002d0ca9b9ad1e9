//! Replays and purges for a request, one at a time for each pipeline, and their dry runs.

use conveyor_api::rows::RUNS_AGAIN;
use std::fmt;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use conveyor_api::repair::{CORRECTED_BY, Preview, ReplayAnswer};
use conveyor_api::row_request::{RowOperation, RowRequest};
use conveyor_api::rows::{DeadLetterFilter, Purged, ReplayBody, ReplayStatus};
use conveyor_engine::{Metrics, Summary, carries_dead_letters};
use conveyor_model::log::Log as _;
use conveyor_model::plan::{NodeOutput, Plan};
use conveyor_model::{Error, PipelineId, Result};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::Instrument as _;

use super::lease::{self, FAILED, FINISHED, Lease, RENEW_EVERY, RUNNING};
use super::read::{own_eras, reader, selection};
use super::{Reply, RowComponents, json};
use crate::codes;
use crate::letters::{Condition, Purge};
use crate::node::{Node, Served};
use crate::replay::corrections::Corrections;
use crate::replay::{Checkpoint, LetterChoice, Observer, Repair, Replay, SqlCorrection, is_served};

/// A replay that takes longer is reported as running.
const REPLY_AFTER: Duration = Duration::from_secs(2);
/// A replay that has waited this long for an external system fails, so that it does not block the next one.
const MAX_WAIT_SECONDS: f64 = 120.0;

pub(super) async fn check_purge(
    components: &RowComponents,
    request: &RowRequest,
    filter: &DeadLetterFilter,
) -> Result<Purged> {
    let (places, condition, _) = selection(components, request, filter).await?;
    Ok(Purged { rows: Purge::find(&places, &condition).await?.rows })
}

pub(super) async fn purge(
    components: &RowComponents,
    request: &RowRequest,
    filter: &DeadLetterFilter,
) -> Result<Purged> {
    let (places, condition, _) = selection(components, request, filter).await?;
    let lease = Lease::take(&components.store, &request.pipeline, None).await?;
    let stop = CancellationToken::new();
    let work = async {
        let purge = Purge::find(&places, &condition).await?;
        condition.renew_time();
        purge.run().await.map(|()| Purged { rows: purge.rows })
    };
    let purged = renewing(&lease, &stop, || None, stop.run_until_cancelled(work)).await;
    release(&lease, None).await;
    purged
        .ok_or_else(lease::lost)?
        .inspect(|purged| tracing::info!(rows = purged.rows, "purged dead letters"))
}

pub(super) async fn check_replay(
    components: &RowComponents,
    request: &RowRequest,
    body: &ReplayBody,
) -> Result<ReplayAnswer> {
    let job = Job::new(components, request, body, true).await?;
    job.run(Lease::unheld(&components.store, &request.pipeline)).await?;
    let mut answer = ReplayAnswer::default();
    (answer.status, answer.previews) = (job.progress.end(Ok(())), job.progress.previews.lock().clone());
    Ok(answer)
}

/// Runs a replay to its end, and replies then or after [`REPLY_AFTER`].
pub(super) async fn replay(
    components: &RowComponents,
    request: &RowRequest,
    body: &ReplayBody,
    reply: Reply,
) {
    let begun = async {
        let job = Job::new(components, request, body, false).await?;
        let lease = Lease::take(&components.store, &request.pipeline, Some(job.progress.poll())).await?;
        Ok((job, lease))
    };
    // Here and below, the client may have stopped waiting.
    let (job, lease) = match begun.await {
        Ok(begun) => begun,
        Err(error) => return drop(reply.send(Err(error))),
    };
    let (progress, ended) = (job.progress.clone(), CancellationToken::new());
    let (early, has_ended) = (progress.clone(), ended.clone());
    tokio::spawn(async move {
        has_ended.run_until_cancelled(tokio::time::sleep(REPLY_AFTER)).await;
        drop(reply.send(Ok(json(early.poll()))));
    });
    let work = async {
        job.withdraw_stray_claims(&lease).await?;
        job.run(lease.clone()).await
    };
    let result = renewing(&lease, &job.progress.stop, move || Some(progress.poll()), work).await;
    let status = job.progress.end(result);
    match &status.error {
        None => tracing::info!(written = status.written, failed = status.failed, "replayed dead letters"),
        // The cause may quote a row, and more users may read logs than dead letters.
        Some(_) => tracing::warn!("a replay of dead letters failed; its status has the cause"),
    }
    release(&lease, Some(status.clone())).await;
    *job.progress.status.lock() = status;
    ended.cancel();
}

/// Renews a lease with the current `status` while `work` runs, and cancels `stop` if the lease is lost.
async fn renewing<T>(
    lease: &Arc<Lease>,
    stop: &CancellationToken,
    status: impl Fn() -> Option<ReplayStatus> + Send + 'static,
    work: impl Future<Output = T>,
) -> T {
    let (lease, stop, ended) = (lease.clone(), stop.clone(), CancellationToken::new());
    let working = ended.clone().drop_guard();
    let renew = async move {
        while timeout(RENEW_EVERY, ended.cancelled()).await.is_err() {
            if let Err(error) = lease.renew(status()).await {
                tracing::warn!("{error}");
                return stop.cancel();
            }
        }
    };
    // A task of its own, because the work computes for long periods.
    let renewer = tokio::spawn(renew.in_current_span());
    let result = work.await;
    drop(working);
    renewer.await.expect("renewing does not panic");
    result
}

async fn release(lease: &Lease, status: Option<ReplayStatus>) {
    if let Err(error) = lease.release(status).await {
        tracing::warn!(%error, "the end of a replay or purge could not be recorded");
    }
}

/// A replay whose request has been checked.
struct Job<'a> {
    components: &'a RowComponents,
    request: &'a RowRequest,
    plan: Plan,
    condition: Condition,
    wanted: LetterChoice<'a>,
    repair: Repair,
    progress: Arc<Progress>,
}

impl<'a> Job<'a> {
    async fn new(
        components: &'a RowComponents,
        request: &'a RowRequest,
        body: &ReplayBody,
        dry_run: bool,
    ) -> Result<Self> {
        let (_, condition, _) = selection(components, request, &body.filter).await?;
        let repair = if let RowOperation::Correct { sql, by, .. } = &request.operation {
            Repair {
                correction: Some(SqlCorrection::parse(std::slice::from_ref(sql))?.restricted()?),
                by: by.clone(),
            }
        } else {
            let by = body.corrections.iter().flatten().find_map(|letter| letter[CORRECTED_BY].as_str());
            Repair { correction: None, by: by.unwrap_or_default().to_owned() }
        };
        let corrections = body.corrections.clone().map(Corrections::of_request).transpose()?;
        let wanted = LetterChoice { filter: None, life: None, corrections, apart: body.apart, dry_run };
        let plan = components.store.get_plan(&request.plan).await?;
        let progress = Arc::new(Progress {
            job_has_finished: request.finished,
            status: Mutex::new(ReplayStatus { state: RUNNING.to_owned(), ..ReplayStatus::default() }),
            ..Progress::default()
        });
        Ok(Self { components, request, plan, condition, wanted, repair, progress })
    }

    async fn run(&self, log: Arc<Lease>) -> Result<()> {
        let RowComponents { store, place, registry, secrets, config, scratch, .. } = self.components;
        let mut private = tempfile::Builder::new();
        private.prefix("conveyor-replay-").permissions(Permissions::from_mode(0o700));
        let folder =
            std::fs::create_dir_all(scratch).and_then(|()| private.tempdir_in(scratch)).map_err(|e| {
                Error::runtime(codes::REPLAY_FILE, "the temporary folder of a replay cannot be created")
                    .in_split(scratch.display())
                    .because(e)
                    .help("make that folder writable; a sidecar uses TMPDIR")
            })?;
        let served = Some(Served {
            secrets: secrets.clone(),
            config: config.clone(),
            stop: self.progress.stop.clone(),
            finished: self.request.finished,
        });
        let node = Node {
            log,
            store: store.clone(),
            folder: folder.path().to_owned(),
            place: place.clone(),
            served,
        };
        let replay = Replay {
            observer: self.progress.as_ref(),
            node: &node,
            plan: &self.plan,
            registry,
            checkpoint: Checkpoint::Fixed(self.request.committed.clone()),
            own: own_eras(self.request),
        };
        replay.repair(&self.condition, &self.wanted, &self.repair).await
    }

    /// Releases claims that a fenced process wrote after its job had been rolled back.
    async fn withdraw_stray_claims(&self, lease: &Lease) -> Result<()> {
        let (reader, of) = (reader(self.components, self.request).await?, &self.request.pipeline);
        let claims = reader.claims(of).await?;
        // This proves that no later holder wrote any of them.
        lease.renew(None).await?;
        let jobs = lease.list().await?;
        for (name, era) in claims {
            if is_served(&name) && era.life == self.request.life && jobs.iter().all(|(id, _)| id.name != name)
            {
                reader.withdraw(of, &name).await?;
            }
        }
        Ok(())
    }
}

/// Collects the status of a replay.
#[derive(Default)]
struct Progress {
    /// Set once the notice that the job runs again is given.
    runs_again: OnceLock<()>,
    job_has_finished: bool,
    status: Mutex<ReplayStatus>,
    previews: Mutex<Vec<Preview>>,
    /// Of the job that runs.
    metrics: Mutex<Option<Arc<Metrics>>>,
    stop: CancellationToken,
}

impl Progress {
    /// The status, with what the job waits for. Stops a job that has waited too long.
    fn poll(&self) -> ReplayStatus {
        let nodes = self.metrics.lock().as_ref().map(|metrics| metrics.snapshot().nodes).unwrap_or_default();
        let mut status = self.status.lock().clone();
        for node in nodes {
            let Some(wait) = node.waits else { continue };
            status.notices.push(format!("{} waits: {}", node.name, wait.why));
            if wait.seconds > MAX_WAIT_SECONDS && !self.stop.is_cancelled() {
                self.notice(format_args!(
                    "stopped, because {} has waited {MAX_WAIT_SECONDS} s: {}",
                    node.name, wait.why
                ));
                self.stop.cancel();
            }
        }
        status
    }

    /// The final status.
    fn end(&self, result: Result<()>) -> ReplayStatus {
        let state = if result.is_ok() { FINISHED } else { FAILED }.to_owned();
        ReplayStatus {
            state,
            error: result.err().map(|error| error.to_string()),
            ..self.status.lock().clone()
        }
    }
}

impl Observer for Progress {
    fn notice(&self, text: fmt::Arguments<'_>) {
        self.status.lock().notices.push(text.to_string());
    }

    fn pipeline_notice(&self, _: &PipelineId, text: fmt::Arguments<'_>) {
        // The request has named the pipeline.
        self.notice(text);
    }

    fn selected(&self, letters: usize) {
        self.status.lock().selected += letters as u64;
    }

    fn awaits_run(&self) {
        if self.job_has_finished {
            self.runs_again.get_or_init(|| self.notice(format_args!("{RUNS_AGAIN}")));
        }
    }

    fn previewed(&self, preview: Preview) {
        self.previews.lock().push(preview);
    }

    fn recovery_failed(&self, error: &Error) {
        self.notice(format_args!("an interrupted replay could not be finished: {}", error.message()));
    }

    fn started(&self, _: &PipelineId, metrics: Arc<Metrics>) -> BoxFuture<'static, ()> {
        *self.metrics.lock() = Some(metrics);
        Box::pin(async {})
    }

    fn finished(&self, plan: &Plan, summary: &Summary) {
        let mut status = self.status.lock();
        for (node, done) in plan.nodes.iter().zip(&summary.nodes) {
            let takes_letters =
                plan.edges.iter().any(|edge| edge.to == node.id && carries_dead_letters(edge));
            if matches!(node.output, NodeOutput::Sink(_)) && !takes_letters {
                status.written += done.counters.rows_out;
            }
            status.failed += done.counters.dead_letters;
        }
    }
}
