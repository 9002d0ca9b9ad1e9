//! Progress of a run: on a terminal, a live line per source and sink plus a total; otherwise log lines.

use std::io::{self, IsTerminal, Write};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use conveyor_engine::{Metrics, NodeSnapshot, Snapshot};
use conveyor_model::PipelineId;
use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressStyle};
use serde_json::json;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::args::Global;
use crate::events;
use crate::summary::human;

/// Redraw interval on a terminal.
const REDRAW: Duration = Duration::from_millis(250);
/// Interval between log lines otherwise.
const LOG: Duration = Duration::from_secs(10);

/// Characters of a node's name that are shown.
const NAME: usize = 12;

/// The bars of this process; log lines are written above them.
static BARS: OnceLock<MultiProgress> = OnceLock::new();

/// A writer for log lines that does not corrupt the progress display.
pub(crate) fn stderr_writer() -> impl Write {
    struct Above(Vec<u8>);
    impl Write for Above {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.extend_from_slice(bytes);
            Ok(bytes.len())
        }
        fn flush(&mut self) -> io::Result<()> {
            let bytes = crate::logging::without_secrets(std::mem::take(&mut self.0));
            match BARS.get() {
                Some(bars) => bars.suspend(|| io::stderr().write_all(&bytes)),
                None => io::stderr().write_all(&bytes),
            }
        }
    }
    impl Drop for Above {
        fn drop(&mut self) {
            // A log line that cannot be written has no other place to go.
            let _ = self.flush();
        }
    }
    Above(Vec::new())
}

/// Gives the counters of a pipeline, which are new after each start.
pub(crate) type CurrentMetrics = Box<dyn Fn() -> Arc<Metrics> + Send + Sync>;

/// A running progress display.
pub(crate) struct Shown {
    end: CancellationToken,
    task: JoinHandle<()>,
}

impl Shown {
    /// Removes the display.
    pub(crate) async fn finish(self) {
        self.end.cancel();
        if let Err(error) = self.task.await {
            tracing::warn!("the progress display ended early: {error}");
        }
    }
}

/// Starts to show the progress of these pipelines on standard error.
pub(crate) fn start(global: &Global, all: Vec<(PipelineId, CurrentMetrics)>) -> Shown {
    let end = CancellationToken::new();
    let terminal = io::stderr().is_terminal() && !global.quiet && !global.log_json;
    let views: Vec<View> = all.into_iter().map(|(id, metrics)| View::new(id, metrics)).collect();
    let task = if events::is_on() {
        tokio::spawn(report(views, end.clone()))
    } else if terminal {
        tokio::spawn(live(views, end.clone()))
    } else {
        tokio::spawn(lines(views, end.clone()))
    };
    Shown { end, task }
}

async fn live(mut views: Vec<View>, end: CancellationToken) {
    let bars = BARS.get_or_init(|| MultiProgress::with_draw_target(ProgressDrawTarget::stderr_with_hz(8)));
    let mut shown: Vec<ProgressBar> = Vec::new();
    let mut ticks = tokio::time::interval(REDRAW);
    while end.run_until_cancelled(ticks.tick()).await.is_some() {
        let lines: Vec<String> = views.iter_mut().flat_map(View::sample).collect();
        while shown.len() < lines.len() {
            shown.push(bars.add(ProgressBar::new_spinner().with_style(style())));
        }
        shown.iter().zip(lines).for_each(|(bar, line)| bar.set_message(line));
    }
    shown.iter().for_each(ProgressBar::finish_and_clear);
}

fn style() -> ProgressStyle {
    ProgressStyle::with_template("{wide_msg}").unwrap_or_else(|_| ProgressStyle::default_spinner())
}

async fn lines(mut views: Vec<View>, end: CancellationToken) {
    let mut ticks = tokio::time::interval_at(tokio::time::Instant::now() + LOG, LOG);
    while end.run_until_cancelled(ticks.tick()).await.is_some() {
        for view in &mut views {
            let lines = view.sample();
            tracing::info!("{}", lines.iter().map(|l| l.trim()).collect::<Vec<_>>().join(" | "));
        }
    }
}

/// Emits events at the start, after each interval and at the end.
async fn report(views: Vec<View>, end: CancellationToken) {
    let began = SystemTick::now();
    loop {
        let is_last = end.is_cancelled();
        for View { id, metrics, .. } in &views {
            let now = metrics().snapshot();
            let node = |n: &NodeSnapshot| {
                json!({"name": n.name, "kind": n.kind, "thisRun": n.counters, "bytesRead": n.bytes_read,
                    "bytesTotal": n.bytes_total, "waitsFor": n.waits.as_ref().map(|wait| wait.why.to_string())})
            };
            let nodes: Vec<_> = now.nodes.iter().map(node).collect();
            let edges: Vec<_> = now.edges.iter().map(|edge| &edge.name).collect();
            let members = json!({"pipeline": id.to_string(), "seconds": began.elapsed().as_secs_f64(),
                "epoch": now.epoch.committed, "nodes": nodes, "edges": edges});
            events::emit("progress", members);
        }
        if is_last {
            return;
        }
        end.run_until_cancelled(tokio::time::sleep(REDRAW)).await;
    }
}

/// The display state of one pipeline.
struct View {
    id: PipelineId,
    metrics: CurrentMetrics,
    /// The counters that `last` is of.
    sampled: Arc<Metrics>,
    last: Option<(Instant, Snapshot)>,
}

impl View {
    fn new(id: PipelineId, metrics: CurrentMetrics) -> Self {
        Self { id, sampled: metrics(), metrics, last: None }
    }

    /// One line per source and sink, and one for the pipeline.
    fn sample(&mut self) -> Vec<String> {
        let now = SystemTick::now();
        let metrics = (self.metrics)();
        let snapshot = metrics.snapshot();
        if !Arc::ptr_eq(&metrics, &self.sampled) {
            (self.sampled, self.last) = (metrics, None);
        }
        let (seconds, before) = match &self.last {
            Some((then, before)) => (now.duration_since(*then).as_secs_f64(), Some(before)),
            None => (0.0, None),
        };
        let mut lines = Vec::new();
        for (i, node) in snapshot.nodes.iter().enumerate().filter(|(_, n)| n.kind != "stage") {
            let before = before.and_then(|s| s.nodes.get(i));
            lines.push(node_line(node, before, seconds));
        }
        lines.push(self.pipeline_line(&snapshot, before, seconds));
        self.last = Some((now, snapshot));
        lines
    }

    fn pipeline_line(&self, now: &Snapshot, before: Option<&Snapshot>, seconds: f64) -> String {
        let epoch = &now.epoch;
        let mut line = format!("{} epoch {} ({:.1} s ago)", self.id, epoch.committed, epoch.age_seconds);
        line.push_str(&format!(", dead letters {}", now.discarded_unintentional));
        if epoch.failures > 0 {
            line.push_str(&format!(", epochs aborted {}", epoch.failures));
        }
        // Stages have no line of their own.
        for node in now.nodes.iter().filter(|node| node.kind == "stage") {
            if let Some(wait) = &node.waits {
                line.push_str(&format!(", {} waiting for {:.0} s: {}", node.name, wait.seconds, wait.why));
            }
        }
        if let Some((edge, share)) = slowest_edge(now, before, seconds) {
            line.push_str(&format!(", held up by {edge} ({:.0} % of the time)", share * 100.0));
        }
        line
    }
}

/// The display's clock. It is used only for rates.
struct SystemTick;

impl SystemTick {
    #[allow(clippy::disallowed_methods)]
    fn now() -> Instant {
        Instant::now()
    }
}

/// Truncates a long name.
fn truncate(name: &str) -> String {
    match name.char_indices().nth(NAME) {
        Some(_) => name.chars().take(NAME - 1).chain(['…']).collect(),
        None => name.to_owned(),
    }
}

fn node_line(node: &NodeSnapshot, before: Option<&NodeSnapshot>, seconds: f64) -> String {
    let c = &node.counters;
    let rows = |n: &NodeSnapshot| if n.kind == "source" { n.counters.rows_in } else { n.counters.rows_out };
    let rate = before.filter(|_| seconds > 0.0).map_or(0.0, |b| (rows(node) - rows(b)) as f64 / seconds);
    let mut line = format!(
        "  {:<6} {:<NAME$} {:>8}rows/s {:>8}rows",
        node.kind,
        truncate(&node.name),
        human(rate),
        human(rows(node) as f64)
    );
    if let (Some(total), Some(read)) = (node.bytes_total.filter(|&t| t > 0), node.bytes_read) {
        line.push_str(&format!(" {:>3.0}%", 100.0 * read as f64 / total as f64));
    }
    if let Some(watermark) = node.watermark {
        // Whole seconds, so that it fits an 80-column terminal; the byte count after it need not.
        let text = watermark.to_string();
        line.push_str(&format!(" at {}", text.split_once('.').map_or(text.as_str(), |(seconds, _)| seconds)));
    }
    line.push_str(&format!(" {:>9}B", human(c.bytes as f64)));
    if let Some(wait) = &node.waits {
        line.push_str(&format!(" waiting for {:.0} s: {}", wait.seconds, wait.why));
    }
    line
}

/// The edge with the most backpressure since the last sample, if senders waited at least a tenth of the time.
fn slowest_edge<'a>(now: &'a Snapshot, before: Option<&Snapshot>, seconds: f64) -> Option<(&'a str, f64)> {
    let before = before.filter(|_| seconds > 0.0)?;
    let shares = now
        .edges
        .iter()
        .zip(&before.edges)
        .map(|(n, b)| (n, (n.starved_seconds - b.starved_seconds) / seconds));
    let (edge, share) = shares.max_by(|a, b| a.1.total_cmp(&b.1))?;
    (share >= 0.1).then_some((edge.name.as_str(), share.min(1.0)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use conveyor_model::source::SetAside;
    use conveyor_model::{RowCounters, Watermark};

    use super::*;

    #[test]
    fn the_watermark_has_a_place_on_a_terminal_of_80_columns() {
        let node = NodeSnapshot {
            aside: SetAside::default(),
            refused: BTreeMap::new(),
            name: "a-source-with-a-long-name".into(),
            kind: "source",
            counters: RowCounters { rows_in: 123_456_789, bytes: 123_456_789_000, ..RowCounters::default() },
            watermark: Some(Watermark(1_735_689_600_123_000)),
            bytes_total: Some(100),
            bytes_read: Some(100),
            rejected: BTreeMap::new(),
            idle: false,
            here: true,
            waits: None,
        };
        let mut before = node.clone();
        before.counters.rows_in = 0;
        let line = node_line(&node, Some(&before), 1.0);
        let seen: String = line.chars().take(80).collect();
        assert!(seen.contains(" at 2025-01-01T00:00:00 "), "{line}");
        assert!(seen.contains("123.46 Mrows/s") && seen.contains("100%"), "{line}");
    }
}
