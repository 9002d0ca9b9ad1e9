//! A session with the leader: sends hello, heartbeats and reports, and receives deployments and progress.

use std::time::Duration;

use conveyor_model::{Error, Incarnation, PipelineId};
use conveyor_proto::pipeline_from_wire;
use conveyor_proto::v1::control_client::ControlClient;
use conveyor_proto::v1::{self, router_message::Message as FromRouter, sidecar_message::Message as ToRouter};
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tonic::{Request, Streaming};

use super::{Agent, Refused, SEARCH, SessionEnd};
use crate::codes;
use crate::heartbeat::{CpuMeter, bounded, resident_bytes};

/// Capacity of the outgoing queue; the sidecar waits when it is full.
const OUTGOING: usize = 1024;
/// Maximum log lines per heartbeat; the rest go with the next one.
const LINES: usize = 200;
/// Bytes of answers to inquiries after which more wait for a heartbeat that finds the outgoing queue empty.
const ANSWER_BYTES: usize = 2 << 20;
/// Time for a router to answer a hello.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// A stream to a router that has accepted this sidecar.
pub(crate) struct Session {
    /// Its address.
    pub(super) router: String,
    /// The running members reported in the hello.
    pub(super) said: Vec<v1::RunningMember>,
    out: mpsc::Sender<v1::SidecarMessage>,
    answers: Streaming<v1::RouterMessage>,
    heartbeat: Duration,
    /// Silence after which the router is considered lost.
    lease: Duration,
    term: u64,
    /// `None` for a router of an earlier release.
    cluster: Option<v1::ClusterId>,
    /// The router leads another cluster than the hello named, and has only invited this sidecar.
    pub(super) is_other_cluster: bool,
}

impl Session {
    /// Sends hello and waits for the welcome.
    pub(crate) async fn open(
        mut client: ControlClient<Channel>,
        address: &str,
        hello: v1::SidecarHello,
        search: u64,
    ) -> Result<Self, Refused> {
        let (out, outgoing) = mpsc::channel(OUTGOING);
        let (known_term, said) = (hello.term, hello.running.clone());
        let first = v1::SidecarMessage { message: Some(ToRouter::Hello(hello)) };
        let opening = async {
            let said = out.send(first).await;
            let mut request = Request::new(ReceiverStream::new(outgoing));
            request.metadata_mut().insert(SEARCH, search.into());
            let answers = client.attach(request).await;
            if said.is_err() {
                return Err(Refused::from(lost("the stream ended before the hello")));
            }
            let mut answers = answers?.into_inner();
            let welcome = answers.message().await?;
            Ok((answers, welcome))
        };
        let (answers, welcome) = timeout(ANSWER_WITHIN, opening).await.map_err(|_| {
            Refused::from(Error::unavailable(
                codes::ROUTER_SILENT,
                format!("{address} did not answer in time"),
            ))
        })??;
        let Some(v1::RouterMessage { term, message: Some(FromRouter::Welcome(welcome)) }) = welcome else {
            return Err(lost("the router did not send a welcome").into());
        };
        if term < known_term && !welcome.other_cluster {
            return Err(
                lost(&format!("the router has term {term}, but term {known_term} was already seen")).into()
            );
        }
        Ok(Self {
            router: address.to_owned(),
            said,
            out,
            answers,
            heartbeat: Duration::from_millis(welcome.heartbeat_ms.max(1)),
            lease: Duration::from_millis(welcome.lease_ms.max(1)),
            term,
            cluster: welcome.cluster,
            is_other_cluster: welcome.other_cluster,
        })
    }

    /// Cancel-safe: a message is sent whole or not at all.
    async fn send(&self, message: ToRouter) -> Result<(), Error> {
        let message = v1::SidecarMessage { message: Some(message) };
        self.out.send(message).await.map_err(|_| lost("the stream to the router ended"))
    }
}

fn size(reply: &v1::InquiryReply) -> usize {
    match reply.reply.as_ref().and_then(|reply| reply.reply.as_ref()) {
        Some(v1::reply::Reply::Answer(answer)) => answer.len(),
        _ => 0,
    }
}

fn lost(why: &str) -> Error {
    Error::unavailable(codes::ROUTER_LOST, why.to_owned())
}

impl Agent {
    /// Accepts the invitation of another cluster: stops all members, and forgets their reports and incarnations.
    pub(super) async fn change_cluster(&mut self, to: &Session) -> Result<(), Error> {
        if !to.cluster.as_ref().is_some_and(|cluster| self.clusters.switch(self.term, cluster, to.term)) {
            return Err(lost("the router is a replaced leader of a former cluster"));
        }
        tracing::warn!(router = to.router, "the cluster was created again; stopping all tasks to join it");
        self.term = to.term;
        self.members.stop_all().await;
        while self.news.try_recv().is_ok() {}
        self.host.exchange.reset();
        self.host.routers.name(vec![to.router.clone()]);
        Ok(())
    }

    /// Resends the reports that are still valid to a new router, and reports members that ended since the
    /// hello.
    pub(super) async fn catch_up(&self, session: &Session) -> Result<(), Error> {
        let runs = self.members.running();
        let ended = session.said.iter().filter(|said| !runs.contains(said)).map(|ended| {
            let (pipeline, incarnation) = (ended.pipeline.clone(), ended.incarnation);
            ToRouter::Stopped(v1::Stopped { pipeline, incarnation })
        });
        let all = async {
            for message in self.members.sticky().cloned().map(ToRouter::Report).chain(ended) {
                session.send(message).await?;
            }
            Ok(())
        };
        // The router may hang again.
        timeout(session.lease, all)
            .await
            .unwrap_or_else(|_| Err(lost("the router no longer accepts messages")))
    }

    /// Runs a session until it ends.
    pub(crate) async fn hold(&mut self, mut session: Session, drain: &CancellationToken) -> SessionEnd {
        self.term = session.term;
        self.clusters.current = session.cluster.take().or(self.clusters.current.take());
        let mut beats = interval(session.heartbeat);
        beats.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut sequence, mut cpu) = (0, CpuMeter::default());
        // A new leader has none of the earlier log lines.
        let mut told = 0;
        let mut answered = 0;
        let mut heard = Instant::now();
        let (mut draining, mut busy) = (false, heard);
        loop {
            let silent = heard + session.lease;
            let idle = draining && self.members.running().is_empty();
            if !idle {
                busy = Instant::now();
            }
            // Every branch is cancel-safe: queues and streams keep what is not taken.
            let to_send = tokio::select! {
                biased;
                answer = session.answers.message() => {
                    heard = Instant::now();
                    match answer {
                        Ok(Some(message)) => match self.execute(message) {
                            Ok(reply) => reply,
                            Err(over) => return over,
                        },
                        Ok(None) => return SessionEnd::Lost(lost("the router ended the stream")),
                        Err(status) => return SessionEnd::Lost(lost("the stream broke").because(status.message().to_owned())),
                    }
                }
                news = self.news.recv() => news.and_then(|news| self.note(&news)),
                Some(reply) = self.inquiries.join_next(), if answered < ANSWER_BYTES => {
                    reply.ok().inspect(|reply| answered += size(reply)).map(ToRouter::InquiryReply)
                }
                _ = beats.tick() => {
                    sequence += 1;
                    answered = if session.out.capacity() == OUTGOING { 0 } else { answered };
                    let lines = self.lines_after(told);
                    told = lines.last().map_or(told, |line| line.number);
                    Some(ToRouter::Heartbeat(v1::Heartbeat {
                        sequence,
                        resident_bytes: resident_bytes(),
                        cpu_cores: cpu.cores(self.host.components.clock.monotonic_us()),
                        metrics: bounded(self.members.metrics()),
                        services: self.services.borrow().clone(),
                        lines,
                    }))
                }
                () = drain.cancelled(), if !draining => {
                    draining = true;
                    Some(ToRouter::Draining(v1::Done {}))
                }
                // Nothing has run here for a whole lease, so the router's confirmation is not needed.
                () = sleep_until(busy + session.lease), if idle => return SessionEnd::Drained,
                () = sleep_until(silent) => return SessionEnd::Lost(lost("the router is not responding")),
            };
            if let Some(message) = to_send {
                match timeout(session.lease, session.send(message)).await {
                    Ok(Ok(())) => {}
                    Ok(Err(error)) => return SessionEnd::Lost(error),
                    Err(_) => return SessionEnd::Lost(lost("the router no longer accepts messages")),
                }
            }
        }
    }

    /// The log lines after this number.
    fn lines_after(&self, told: u64) -> Vec<v1::LogLine> {
        let lines = self.host.components.journal.after(told, LINES, |_| true);
        let wire = |line: conveyor_net::journal::Line| v1::LogLine {
            number: line.number,
            at_us: line.at_us,
            level: line.level,
            pipeline: line.pipeline,
            step: line.step,
            text: line.text,
        };
        lines.into_iter().map(wire).collect()
    }

    /// Executes a router's command and returns the reply, if any.
    fn execute(&mut self, message: v1::RouterMessage) -> Result<Option<ToRouter>, SessionEnd> {
        if message.term < self.term {
            return Err(SessionEnd::Lost(lost("a router of an older term is still sending")));
        }
        self.term = message.term;
        let named = |id| pipeline_from_wire("message", id).map_err(SessionEnd::Lost);
        match message.message {
            Some(FromRouter::Deploy(deploy)) => {
                let id: PipelineId = named(deploy.pipeline.clone())?;
                self.members.deploy(&id, deploy);
                Ok(None)
            }
            Some(FromRouter::Update(update)) => {
                let id = named(update.pipeline)?;
                if let Some(progress) = update.progress {
                    self.members.update(&id, Incarnation(update.incarnation), progress);
                }
                Ok(None)
            }
            Some(FromRouter::Stop(stop)) => {
                let id = named(stop.pipeline)?;
                let gone = self.members.stop(&id, Incarnation(stop.incarnation));
                Ok(gone.then(|| {
                    ToRouter::Stopped(v1::Stopped {
                        pipeline: Some((&id).into()),
                        incarnation: stop.incarnation,
                    })
                }))
            }
            Some(FromRouter::Pong(pong)) => {
                self.host.routers.name(pong.routers);
                Ok(None)
            }
            Some(FromRouter::Inquiry(inquiry)) => {
                self.inquiries.spawn(crate::inquiry::answer(self.host.clone(), inquiry));
                Ok(None)
            }
            Some(FromRouter::Drained(_)) => Err(SessionEnd::Drained),
            // Unknown messages are safe to ignore.
            Some(FromRouter::Welcome(_)) | None => Ok(None),
        }
    }
}
