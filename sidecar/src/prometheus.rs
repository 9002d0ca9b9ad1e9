//! Snapshots of pipelines as Prometheus metrics: prefix `conveyor_`, base units.

use std::fmt;

use conveyor_api::metrics::{self, BYTES, Pipeline};
use conveyor_api::status::{
    DurationBucket, EdgeStatus, EpochStatus, Live, NodeStatus, SetAsideStatus, WaitStatus,
};
use conveyor_engine::Snapshot;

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
pub fn render(
    pipelines: Vec<(String, Snapshot)>,
    labels: &[(&'static str, &str)],
    gauges: &[Gauge],
) -> Result<String, fmt::Error> {
    let pipelines: Vec<_> = pipelines.into_iter().map(|(id, snapshot)| pipeline(id, snapshot)).collect();
    let gauges = gauges.to_vec();
    metrics::render(labels, move |out| {
        out.pipelines(&pipelines, "by this process")?;
        let version = ("version", env!("CARGO_PKG_VERSION").to_owned());
        let build = pipelines.iter().map(|p| (vec![("pipeline", p.id.clone()), version.clone()], 1.0));
        out.gauge("build_info", "Version of this process", None, build.collect())?;
        gauges
            .iter()
            .try_for_each(|g| out.gauge(g.name, g.help, BYTES.filter(|_| g.bytes), vec![(vec![], g.value)]))
    })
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
