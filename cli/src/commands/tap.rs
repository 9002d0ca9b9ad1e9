//! `tap`: streams the rows passing on an edge of a pipeline, in a cluster or a `run`.

mod sampled;

use std::time::Duration;

use conveyor_api::open::{Open, PipelineStatus};
use conveyor_flight::{Client as Flight, Passing, View};
use conveyor_model::log::Phase;
use conveyor_model::{Error, Kind, PipelineId, Result};
use conveyor_net::{Expect, Role, Traffic};
use futures::future::select_all;
use futures::{StreamExt as _, stream};

use crate::args::{Format, Global, TapArgs};
use crate::cluster::{Client, context as contexts};
use crate::codes;
use crate::manifests::Failure;
use crate::output::{self, talk};

/// Delay before locating the edge again after its tasks have moved.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Attempts to find an edge of a `run` that has just started.
const MAX_ATTEMPTS: u32 = 20;

/// Sidecars that are asked for an edge at once, since each may take until its connection times out.
const ASKED_AT_ONCE: usize = 16;

/// Shows rows until there are enough of them, or the pipeline ends.
pub(super) async fn run(global: &Global, args: &TapArgs) -> Result<(), Failure> {
    let target = contexts::target(&args.cluster)?;
    let process = target.filter(|target| target.endpoints.iter().any(|url| url.starts_with("grpc")));
    let client = match &process {
        Some(process) => Client::of_process(process)?,
        None => super::client(&args.cluster)?,
    };
    if args.output == Format::Json && args.limit.is_none() {
        return Err(Error::bad_input(codes::NO_END, "a single JSON document requires a limit on the rows")
            .help("give --limit, or -o ndjson for one object per line")
            .into());
    }
    let mut tap = Tap {
        client,
        id: args.pipeline.id(),
        view: view(args),
        shown: Vec::new(),
        sampled: None,
        missed: 0,
        quiet: global.quiet,
    };
    let ended = if process.is_some() { tap.follow_process(args).await } else { tap.follow(args).await };
    if args.output == Format::Json {
        match &tap.sampled {
            Some(objects) => output::line(&format!("[{}]", objects.join(",")))?,
            None => output::rows(&tap.shown, Format::Json)?,
        }
    }
    if tap.missed > 0 && !global.quiet {
        talk(format_args!("{} rows were missed: they passed faster than they could be shown", tap.missed));
    }
    Ok(ended?)
}

fn view(args: &TapArgs) -> View {
    View {
        pipeline: args.pipeline.id().to_string(),
        edge: args.edge.clone(),
        columns: (!args.columns.is_empty()).then(|| args.columns.clone()),
        predicate: args.filter.clone(),
        limit: args.limit,
    }
}

struct Tap {
    client: Client,
    id: PipelineId,
    /// The remaining request.
    view: View,
    /// Rows that are shown at the end.
    shown: Vec<arrow::array::RecordBatch>,
    /// The same as JSON objects, once the rows come through the routers.
    sampled: Option<Vec<String>>,
    missed: u64,
    /// Print only errors.
    quiet: bool,
}

/// A pipeline's state, as it matters to a viewer.
#[derive(Debug, PartialEq)]
enum TapState {
    /// It is running, or moving between sidecars.
    Runs,
    /// It is not running yet, for this reason.
    Waits(String),
    /// It has ended after it was watched.
    Over(String),
}

/// Whether more rows can come. If not, that is an error unless the pipeline was watched before it ended.
fn tap_state(id: &PipelineId, status: &PipelineStatus, watched: bool) -> Result<TapState> {
    let phase = &status.summary.phase;
    let reason = status.summary.reason.as_ref().map_or(String::new(), |reason| format!(": {reason}"));
    let stopped = || Error::bad_input(codes::NOT_RUNNING, format!("{id} is {phase}{reason}")).in_pipeline(id);
    match phase {
        Open::Known(Phase::Failed) => Err(stopped().help("fix the cause, then `apply` or `resume` it")),
        Open::Known(Phase::Finished | Phase::Paused) if watched => {
            Ok(TapState::Over(format!("{id} is {phase}")))
        }
        Open::Known(Phase::Finished) => Err(stopped().help("only rows of a running pipeline can be watched")),
        Open::Known(Phase::Paused) => Err(stopped().help("`conveyorctl resume` lets it run again")),
        _ if !status.tasks.is_empty() => Ok(TapState::Runs),
        _ => Ok(TapState::Waits(format!("{id} is {phase} and is not running on any sidecar{reason}"))),
    }
}

/// Whether the edge may be available at the next attempt.
fn is_temporary(error: &Error) -> bool {
    error.kind() == Kind::Unavailable || [codes::EDGE_UNKNOWN, codes::NOT_RUNNING].contains(&error.code())
}

/// Whether this client has no connection to a sidecar, or does not trust it.
fn is_dial_failure(error: &Error) -> bool {
    [codes::PEER_UNREACHABLE, codes::PEER_TLS, codes::NO_AUTHORITY].contains(&error.code())
}

impl Tap {
    /// Watches the edge, following its tasks when they move.
    async fn follow(&mut self, args: &TapArgs) -> Result<()> {
        let (mut watched, mut told) = (false, String::new());
        loop {
            match self.watch(args, watched).await {
                Ok(found) => watched |= found,
                Err(error) if !is_temporary(&error) => return Err(error),
                // An edge is unavailable while it moves between sidecars.
                Err(error) => tracing::debug!(%error, "the edge cannot be watched now"),
            }
            if self.view.limit == Some(0) {
                return Ok(());
            }
            let status = self.client.status(&self.id).await?;
            match tap_state(&self.id, &status, watched)? {
                TapState::Over(what) => {
                    self.notice(&what);
                    return Ok(());
                }
                TapState::Waits(why) if why != told => {
                    self.notice(&format!("{why}; its rows are shown once it runs"));
                    told = why;
                }
                TapState::Waits(_) | TapState::Runs => {}
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Shows rows from the sidecars or, if they cannot be dialled and were not `watched` before, one sample from the
    /// routers. Returns whether the edge was running.
    async fn watch(&mut self, args: &TapArgs, watched: bool) -> Result<bool> {
        if args.via_router || self.sampled.is_some() {
            return self.sample(args).await.map(|()| true);
        }
        match self.open().await {
            Ok(streams) if streams.is_empty() => Ok(false),
            Ok(streams) => self.show(streams, args).await.map(|()| true),
            Err(direct) if !watched && is_dial_failure(&direct) => self.sample(args).await.map(|()| true),
            Err(error) => Err(error),
        }
    }

    /// Prints a status message, apart from the rows.
    fn notice(&self, what: &str) {
        if !self.quiet {
            talk(what);
        }
    }

    /// Watches the edge of a process that runs the whole pipeline, until it ends.
    async fn follow_process(&mut self, args: &TapArgs) -> Result<()> {
        let Some(address) = self.client.endpoints().first().cloned() else { return Ok(()) };
        let flight = self.connect(&address).await?;
        // It knows the names of its edges from the start.
        flight.find(&self.id, &self.view.edge).await?;
        let mut looks = 1;
        loop {
            match flight.watch(&self.view).await {
                Ok(rows) => return self.show(vec![rows], args).await,
                Err(error) if error.code() == codes::EDGE_UNKNOWN && looks < MAX_ATTEMPTS => looks += 1,
                Err(error) => return Err(error),
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// A stream from each process where the edge starts.
    async fn open(&self) -> Result<Vec<Passing>> {
        let mut streams = Vec::new();
        for uri in self.locations().await? {
            streams.push(self.connect(&uri).await?.watch(&self.view).await?);
        }
        Ok(streams)
    }

    /// Where the edge starts, according to the first sidecar that responds.
    async fn locations(&self) -> Result<Vec<String>> {
        let mut last = None;
        let sidecars = self.client.sidecars().await?;
        let asked = sidecars.iter().map(|sidecar| self.find(&sidecar.endpoint)).collect::<Vec<_>>();
        let mut answers = stream::iter(asked).buffer_unordered(ASKED_AT_ONCE);
        while let Some(found) = answers.next().await {
            match found {
                Err(error) if error.kind() == Kind::Unavailable => last = Some(error),
                Err(error) if error.code() == codes::FLIGHT_UNKNOWN => return Err(self.unknown().await?),
                found => return found,
            }
        }
        Err(last
            .unwrap_or_else(|| Error::unavailable(codes::NO_SIDECARS, "the cluster has no sidecar to ask")))
    }

    async fn find(&self, sidecar: &str) -> Result<Vec<String>> {
        self.connect(sidecar).await?.find(&self.id, &self.view.edge).await
    }

    /// Explains why the edge was not found: it is not in the plan, or is not running.
    async fn unknown(&self) -> Result<Error> {
        let document = self.client.plan(&self.id).await?;
        let names = document.edge_names();
        if names.contains(&self.view.edge.as_str()) {
            return Ok(Error::unavailable(codes::EDGE_MOVES, "the edge is not running on any sidecar"));
        }
        let error =
            Error::bad_input(codes::UNKNOWN_EDGE, format!("{} has no edge `{}`", self.id, self.view.edge));
        Ok(match names.is_empty() {
            true => error.help("its steps run together in one task, so it has no edges"),
            false => error.help(format!("its edges are {}", names.join(", "))),
        })
    }

    async fn connect(&self, place: &str) -> Result<Flight> {
        let address = place.rsplit_once("://").map_or(place, |(_, address)| address);
        let channel =
            self.client.dialer().connect(address, Expect::Role(Role::Sidecar), Traffic::Data).await?;
        Flight::new(channel, self.client.token())
    }

    /// Shows rows until a stream ends or the limit is reached.
    async fn show(&mut self, mut streams: Vec<Passing>, args: &TapArgs) -> Result<()> {
        let mut missed = vec![0; streams.len()];
        while !streams.is_empty() && self.view.limit != Some(0) {
            // Cancel-safe: a stream keeps what is not taken.
            let (next, index, _) = select_all(streams.iter_mut().map(|s| Box::pin(s.next()))).await;
            let (rows, so_far) = match next {
                Ok(Some(found)) => found,
                Ok(None) => break,
                Err(error) if error.kind() == Kind::Unavailable => break,
                Err(error) => return Err(error),
            };
            missed[index] = so_far;
            let most = self.view.limit.map_or(usize::MAX, |l| usize::try_from(l).unwrap_or(usize::MAX));
            let rows = rows.slice(0, rows.num_rows().min(most));
            if let Some(limit) = &mut self.view.limit {
                *limit -= rows.num_rows() as u64;
            }
            match args.output {
                Format::Json => self.shown.push(rows),
                form => output::rows(&[rows], form)?,
            }
        }
        self.missed += missed.iter().sum::<u64>();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::commands::testing::status;

    #[test]
    fn whoever_watches_is_told_that_nothing_comes() {
        let id = PipelineId::new("default", "p");
        let look = |phase: &str, tasks: u32, watched: bool| {
            let tasks: Vec<_> =
                (0..tasks).map(|n| json!({"node": n, "name": "", "subtask": 0, "sidecar": ""})).collect();
            tap_state(&id, &status(json!({"phase": phase, "reason": "so it is", "tasks": tasks})), watched)
        };
        assert_eq!(look("running", 2, false).expect("runs"), TapState::Runs);
        let TapState::Waits(why) = look("pending", 0, false).expect("waits") else {
            panic!("nobody runs it")
        };
        assert_eq!(why, "default/p is pending and is not running on any sidecar: so it is");
        assert!(matches!(look("finished", 0, true), Ok(TapState::Over(_))), "its end was seen");
        for (phase, watched) in [("finished", false), ("paused", false), ("failed", false), ("failed", true)]
        {
            assert_eq!(look(phase, 0, watched).expect_err(phase).code(), "not-running");
        }
    }
}
