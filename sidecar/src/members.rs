//! The members that run here, which are started, updated and stopped on the routers' commands.

use std::collections::BTreeMap;
use std::sync::Arc;

use conveyor_engine::{Compute, Metrics};
use conveyor_model::progress::{Progress, Report};
use conveyor_model::{Incarnation, PipelineId, TaskId};
use conveyor_proto::v1;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::Instrument as _;

use crate::host::Host;
use crate::sticky::{Sticky, note};

/// An event from a member to the agent.
#[derive(Debug)]
pub(crate) enum MemberEvent {
    /// A report of a member.
    Report(PipelineId, Incarnation, Report),
    /// A member's tasks have ended.
    Ended(PipelineId, Incarnation),
}

/// A running member.
struct MemberTask {
    incarnation: Incarnation,
    progress: watch::Sender<Progress>,
    stop: CancellationToken,
    sticky: Sticky,
    metrics: watch::Receiver<Option<Arc<Metrics>>>,
    work: JoinHandle<()>,
    /// Its tasks have ended by themselves.
    over: bool,
}

pub(crate) struct Members {
    host: Arc<Host>,
    compute: Compute,
    running: BTreeMap<PipelineId, MemberTask>,
    news: mpsc::UnboundedSender<MemberEvent>,
    tasks: TaskTracker,
}

impl Members {
    /// Creates an empty set and the receiver for its events.
    pub(crate) fn new(host: Arc<Host>, compute: Compute) -> (Self, mpsc::UnboundedReceiver<MemberEvent>) {
        let (news, told) = mpsc::unbounded_channel();
        (Self { host, compute, running: BTreeMap::new(), news, tasks: TaskTracker::new() }, told)
    }

    /// What runs, for a hello.
    pub(crate) fn running(&self) -> Vec<v1::RunningMember> {
        self.running
            .iter()
            .map(|(id, member)| v1::RunningMember {
                pipeline: Some(id.into()),
                incarnation: member.incarnation.0,
            })
            .collect()
    }

    /// Reports that are still valid.
    pub(crate) fn sticky(&self) -> impl Iterator<Item = &v1::TaskReport> {
        self.running.values().flat_map(|member| member.sticky.all())
    }

    pub(crate) fn metrics(&self) -> Vec<v1::MemberMetrics> {
        self.running
            .iter()
            .filter_map(|(id, member)| {
                let metrics = member.metrics.borrow().clone()?;
                let now_us = self.host.components.clock.monotonic_us();
                Some(crate::heartbeat::member(id, member.incarnation, &metrics, now_us))
            })
            .collect()
    }

    /// Starts a member, or updates its progress if it is already running. An older incarnation is stopped
    /// first; a deployment older than the running incarnation is ignored.
    pub(crate) fn deploy(&mut self, id: &PipelineId, deploy: v1::Deploy) {
        let incarnation = Incarnation(deploy.incarnation);
        let told = Progress::from(deploy.progress.clone().unwrap_or_default());
        let old = match self.running.get(id) {
            Some(member) if member.incarnation > incarnation => return,
            Some(member) if member.incarnation == incarnation => {
                member.progress.send_replace(told);
                return;
            }
            Some(_) => self.running.remove(id),
            None => None,
        };
        tracing::info!(pipeline = %id, %incarnation, "running part of a pipeline");
        self.host.exchange.begin(id, incarnation, &deploy.start);
        let (progress, watched) = watch::channel(told);
        let (metrics, metrics_seen) = watch::channel(None);
        let stop = CancellationToken::new();
        let (reports, reported) = mpsc::unbounded_channel();
        self.tasks.spawn(forward(reported, self.news.clone(), id.clone(), incarnation));
        let place = conveyor_engine::MemberContext {
            compute: self.compute.handle().clone(),
            progress: watched,
            reports,
            stop: stop.clone(),
        };
        let (host, news, of) = (self.host.clone(), self.news.clone(), id.clone());
        let span = tracing::error_span!("member", pipeline = %id);
        let work = async move {
            if let Some(old) = old {
                old.stop.cancel();
                if let Err(error) = old.work.await {
                    tracing::error!(pipeline = %of, %error, "a member ended in a panic");
                }
            }
            host.work(deploy, place, metrics).await;
            // The agent may be gone.
            drop(news.send(MemberEvent::Ended(of, incarnation)));
        };
        let work = self.tasks.spawn(work.instrument(span));
        self.host.status.enter(id, incarnation, metrics_seen.clone());
        let member = MemberTask {
            incarnation,
            progress,
            stop,
            sticky: Sticky::default(),
            metrics: metrics_seen,
            work,
            over: false,
        };
        self.running.insert(id.clone(), member);
    }

    /// Updates a member's progress.
    pub(crate) fn update(&self, id: &PipelineId, incarnation: Incarnation, progress: v1::ProgressUpdate) {
        if let Some(member) = self.running.get(id).filter(|m| m.incarnation == incarnation) {
            member.progress.send_replace(progress.into());
        }
    }

    /// Ends a member, of this incarnation or an older one. `true` if there is none to wait for.
    pub(crate) fn stop(&mut self, id: &PipelineId, incarnation: Incarnation) -> bool {
        match self.running.get(id).filter(|m| m.incarnation <= incarnation) {
            Some(member) if !member.over => {
                member.stop.cancel();
                false
            }
            Some(member) => {
                self.host.status.leave(id, member.incarnation);
                self.running.remove(id);
                true
            }
            None => true,
        }
    }

    /// Retains a report for resending and returns its wire form; `None` if the member has ended.
    pub(crate) fn note(
        &mut self,
        id: &PipelineId,
        incarnation: Incarnation,
        report: &Report,
    ) -> Option<v1::TaskReport> {
        let member = self.running.get_mut(id).filter(|m| m.incarnation == incarnation)?;
        let wire = match v1::TaskReport::of(id, incarnation, report) {
            Ok(wire) => wire,
            Err(error) => {
                tracing::error!(pipeline = %id, %error, "a report cannot be sent");
                return None;
            }
        };
        note(&mut member.sticky, task_of(report), &wire);
        Some(wire)
    }

    /// Handles the end of a member's tasks and returns whether it is over. A failed member is kept until it
    /// is stopped, so that its failure can be resent.
    pub(crate) fn ended(&mut self, id: &PipelineId, incarnation: Incarnation) -> bool {
        let Some(member) = self.running.get_mut(id).filter(|m| m.incarnation == incarnation) else {
            // A newer one has taken its place.
            return true;
        };
        member.over = true;
        let stopped = member.stop.is_cancelled();
        if stopped {
            self.host.status.leave(id, incarnation);
            self.running.remove(id);
        }
        stopped
    }

    /// Ends all members and waits for their tasks.
    pub(crate) async fn stop_all(&mut self) {
        for (id, member) in std::mem::take(&mut self.running) {
            member.stop.cancel();
            self.host.status.leave(&id, member.incarnation);
        }
        self.tasks.close();
        self.tasks.wait().await;
        self.tasks.reopen();
    }
}

/// Forwards a member's reports, tagged with its pipeline and incarnation, until the member is gone.
async fn forward(
    mut reports: mpsc::UnboundedReceiver<Report>,
    news: mpsc::UnboundedSender<MemberEvent>,
    id: PipelineId,
    incarnation: Incarnation,
) {
    while let Some(report) = reports.recv().await {
        if news.send(MemberEvent::Report(id.clone(), incarnation, report)).is_err() {
            return;
        }
    }
}

fn task_of(report: &Report) -> Option<TaskId> {
    match report {
        Report::Ack { ack, .. } => Some(ack.task),
        Report::SourceEnded { task, .. } | Report::Acknowledged { task, .. } => Some(*task),
        _ => None,
    }
}
