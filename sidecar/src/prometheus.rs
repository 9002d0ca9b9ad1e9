//! Snapshots of pipelines as Prometheus metrics: prefix `conveyor_`, base units.

use std::fmt;
use std::sync::Arc;

use conveyor_api::metrics::{self, BYTES, Encoder, Pipeline, SECONDS};
use conveyor_api::status::{
    DurationBucket, EdgeStatus, EpochStatus, Live, NodeStatus, SetAsideStatus, WaitStatus,
};
use conveyor_engine::{Metrics, Snapshot, StageSnapshot};

pub use conveyor_api::metrics::CONTENT_TYPE;

/// A process-level metric.
#[derive(Debug, Clone, Copy)]
pub struct Gauge {
    /// Its name after `conveyor_`, before the unit.
    pub name: &'static str,
    /// One sentence.
    pub help: &'static str,
    /// It counts bytes.
    pub bytes: bool,
    /// Its current value.
    pub value: f64,
}

/// All metrics of these pipelines in the OpenMetrics text format, each with `labels`.
///
/// # Errors
/// Never in practice: writing to a string does not fail.
pub fn render_metrics(
    pipelines: &[(String, Arc<Metrics>)],
    labels: &[(&'static str, &str)],
    gauges: &[Gauge],
) -> Result<String, fmt::Error> {
    let snapshots = pipelines.iter().map(|(id, metrics)| (id.clone(), metrics.snapshot()));
    let stages = pipelines
        .iter()
        .flat_map(|(id, metrics)| metrics.stages().into_iter().map(|stage| (id.clone(), stage)));
    text(snapshots.collect(), stages.collect(), labels, gauges)
}

/// As [`render_metrics`], without the metrics of stages, which snapshots lack.
pub fn render(
    pipelines: Vec<(String, Snapshot)>,
    labels: &[(&'static str, &str)],
    gauges: &[Gauge],
) -> Result<String, fmt::Error> {
    text(pipelines, Vec::new(), labels, gauges)
}

fn text(
    pipelines: Vec<(String, Snapshot)>,
    stages: Vec<(String, StageSnapshot)>,
    labels: &[(&'static str, &str)],
    gauges: &[Gauge],
) -> Result<String, fmt::Error> {
    let pipelines: Vec<_> = pipelines.into_iter().map(|(id, snapshot)| pipeline(id, snapshot)).collect();
    let gauges = gauges.to_vec();
    metrics::render(labels, move |out| {
        out.pipelines(&pipelines, "by this process")?;
        write_stages(out, &stages)?;
        let version = ("version", env!("CARGO_PKG_VERSION").to_owned());
        let build = pipelines.iter().map(|p| (vec![("pipeline", p.id.clone()), version.clone()], 1.0));
        out.gauge("build_info", "Version of this process", None, build.collect())?;
        if let Some(left) = conveyor_net::certificate_seconds_left() {
            out.gauge(
                "certificate_expiry",
                "Time until a certificate of this process expires",
                SECONDS,
                vec![(vec![], left as f64)],
            )?;
        }
        gauges
            .iter()
            .try_for_each(|g| out.gauge(g.name, g.help, BYTES.filter(|_| g.bytes), vec![(vec![], g.value)]))
    })
}

/// Writes the metrics of stages, each given with its pipeline. A value that is not known has no sample.
fn write_stages(out: &mut Encoder<'_>, stages: &[(String, StageSnapshot)]) -> fmt::Result {
    let each = |value: fn(&StageSnapshot) -> Option<f64>| {
        let sample = |(pipeline, stage): &(String, StageSnapshot)| {
            Some((vec![("pipeline", pipeline.clone()), ("stage", stage.id.clone())], value(stage)?))
        };
        stages.iter().filter_map(sample).collect::<Vec<_>>()
    };
    out.counter("stage_rows_in", "Rows read or received", None, each(|s| Some(s.rows_in as f64)))?;
    out.counter("stage_rows_out", "Rows emitted or written", None, each(|s| Some(s.rows_out as f64)))?;
    out.counter("stage_errors", "Rows that became dead letters", None, each(|s| Some(s.errors as f64)))?;
    out.counter(
        "stage_busy",
        "Time that tasks spent in the stage",
        SECONDS,
        each(|s| Some(s.busy_seconds.iter().sum())),
    )?;
    out.counter("stage_late_rows", "Rows that came too late", None, each(|s| Some(s.late_rows as f64)))?;
    out.gauge("stage_state", "State in memory and on disk", BYTES, each(|s| Some(s.status?.bytes as f64)))?;
    let help = "Windows whose results are not written yet";
    out.gauge("stage_open_windows", help, None, each(|s| Some(s.status?.open_windows as f64)))?;
    out.gauge("source_backlog_records", "Unread records", None, each(|s| Some(s.backlog.records? as f64)))?;
    out.gauge("source_backlog", "Unread input", BYTES, each(|s| Some(s.backlog.bytes? as f64)))?;
    out.gauge("source_backlog_files", "Unfinished files", None, each(|s| Some(s.backlog.files? as f64)))?;
    let help = "Time from reading the first row of the last committed epoch to its commit";
    out.gauge("source_latency", help, SECONDS, each(|s| s.latency_seconds))
}

/// The fields of a snapshot that metrics are made of.
fn pipeline(id: String, Snapshot { nodes, edges, epoch, .. }: Snapshot) -> Pipeline {
    let kinds = nodes.iter().map(|node| node.kind).collect();
    let nodes = nodes.into_iter().map(|node| NodeStatus {
        name: node.name,
        counters: node.counters,
        watermark_us: node.watermark.map(|watermark| watermark.0),
        rejected: node.rejected,
        idle: node.idle,
        set_aside: SetAsideStatus { count: node.aside.count, newest: Vec::new() },
        waits: node.waits.map(|wait| WaitStatus { reason: wait.why, seconds: wait.seconds }),
    });
    let edges = edges.into_iter().map(|edge| EdgeStatus {
        name: edge.name,
        rows: edge.rows,
        bytes: edge.bytes,
        batches: edge.batches,
        credits_available: edge.credits_available,
        window_bytes: edge.window,
        starved_seconds: edge.starved_seconds,
        ..EdgeStatus::default()
    });
    let bucket = |(most, epochs)| DurationBucket { at_most_seconds: Some(most), epochs };
    let epochs = Some(EpochStatus {
        commits: epoch.commits,
        failures: epoch.failures,
        age_seconds: epoch.age_seconds,
        last_duration_seconds: epoch.last_duration_seconds,
        duration_seconds: epoch.durations.seconds,
        durations: epoch.durations.buckets.into_iter().map(bucket).collect(),
    });
    let live = Live { epochs, nodes: nodes.collect(), edges: edges.collect(), ..Live::default() };
    Pipeline { id, committed: Some(epoch.committed), live, kinds }
}
