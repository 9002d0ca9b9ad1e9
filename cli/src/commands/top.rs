//! `top`: shows throughput, lag, and which edge is slow.

use std::time::Duration;

use conveyor_api::open::{Open, PipelineStatus};
use conveyor_api::status::EdgeStatus;
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::log::Phase;
use serde::Serialize;
use serde_json::json;

use super::describe::last_commit;
use crate::args::{Format, TopArgs};
use crate::cluster::Client;
use crate::manifests::Failure;
use crate::output;

/// Takes two samples, `args.every` apart, and shows the difference; repeatedly if requested.
pub(super) async fn run(args: &TopArgs) -> Result<(), Failure> {
    let client = super::client(&args.cluster)?;
    let mut before = fetch(&client).await?;
    for _ in 0..args.count {
        tokio::time::sleep(args.every).await;
        let now = fetch(&client).await?;
        let flows = flows(&before, &now, args.every);
        match args.output {
            Format::Text => {
                show(&flows)?;
                show_bottlenecks(&client).await?;
            }
            // Readers of more than one document need to know where each ends.
            Format::Json if args.count > 1 => {
                output::line(&json!(flows).to_string())?;
            }
            format => output::documents(flows.iter().map(|flow| json!(flow)).collect(), format)?,
        }
        before = now;
    }
    Ok(())
}

/// What one pipeline did between two samples.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Flow {
    pipeline: String,
    phase: String,
    /// Seconds by which the committed event time lags the wall clock, if there is event time.
    watermark_lag_seconds: Option<f64>,
    /// Seconds since the last commit, if there was one.
    commit_age_seconds: Option<f64>,
    /// The same in words.
    #[serde(skip)]
    last_commit: String,
    /// The slowest first.
    edges: Vec<Edge>,
}

/// What one edge did between two samples.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Edge {
    #[serde(rename = "edge")]
    name: String,
    rows_per_second: f64,
    bytes_per_second: f64,
    credits_available: u64,
    /// Backpressure: the average share of time that a sender waited for credit, at most 1.
    starved_share: f64,
}

fn show(flows: &[Flow]) -> Result<(), Failure> {
    let span = |seconds: Option<f64>| seconds.map_or("-".to_owned(), output::span);
    output::table(
        &["PIPELINE", "PHASE", "WATERMARK LAG", "LAST COMMIT"],
        flows.iter().map(|f| {
            [f.pipeline.clone(), f.phase.clone(), span(f.watermark_lag_seconds), f.last_commit.clone()]
        }),
    )?;
    let mut edges: Vec<(&Flow, &Edge)> =
        flows.iter().flat_map(|f| f.edges.iter().map(move |e| (f, e))).collect();
    edges.cold_sort_by(|a, b| b.1.starved_share.total_cmp(&a.1.starved_share));
    output::table(
        &["PIPELINE", "EDGE", "ROWS/S", "BYTES/S", "CREDIT", "STARVED"],
        edges.iter().map(|(flow, e)| {
            [
                flow.pipeline.clone(),
                e.name.clone(),
                format!("{:.0}", e.rows_per_second),
                format!("{:.0}", e.bytes_per_second),
                e.credits_available.to_string(),
                format!("{:.0} %", 100.0 * e.starved_share),
            ]
        }),
    )?;
    if let Some((flow, slow)) = edges.first().filter(|(_, e)| e.starved_share > 0.1) {
        output::line(&format!("slow: {} of {}", slow.name, flow.pipeline))?;
    }
    Ok(())
}

/// Names the slow stages, which may be fused and so have no edge.
async fn show_bottlenecks(client: &Client) -> Result<(), Failure> {
    for item in client.overview().await.iter().flat_map(|overview| &overview.items) {
        if let Some(found) = &item.figures.bottleneck {
            output::line(&format!("bottleneck of {}: {}: {}", item.summary.id(), found.stage, found.reason))?;
        }
    }
    Ok(())
}

/// The status of every pipeline that runs.
async fn fetch(client: &Client) -> Result<Vec<PipelineStatus>, Failure> {
    let mut all = Vec::new();
    for pipeline in client.pipelines().await? {
        if matches!(pipeline.phase, Open::Known(Phase::Running | Phase::Degraded | Phase::Draining)) {
            all.push(client.status(&pipeline.id()).await?.value);
        }
    }
    Ok(all)
}

fn flows(before: &[PipelineStatus], now: &[PipelineStatus], every: Duration) -> Vec<Flow> {
    let run = |status: &PipelineStatus| (status.summary.id(), status.summary.incarnation);
    let flow = |status: &PipelineStatus| {
        let PipelineStatus { summary, live, .. } = status;
        let old = before.iter().find(|old| run(old) == run(status));
        Flow {
            pipeline: summary.id().to_string(),
            phase: summary.phase.to_string(),
            watermark_lag_seconds: summary.watermark_lag_seconds,
            commit_age_seconds: summary.epoch.and(live.epochs.as_ref()).map(|epochs| epochs.age_seconds),
            last_commit: output::or_dash(last_commit(status)),
            edges: edges(old.map_or(&[], |old| &old.live.edges), &live.edges, every),
        }
    };
    now.iter().map(flow).collect()
}

fn edges(before: &[EdgeStatus], now: &[EdgeStatus], every: Duration) -> Vec<Edge> {
    let edge = |edge: &EdgeStatus| {
        let was = before.iter().find(|e| e.name == edge.name);
        let rate =
            |of: fn(&EdgeStatus) -> f64| (of(edge) - was.map_or(0.0, of)).max(0.0) / every.as_secs_f64();
        Edge {
            name: edge.name.clone(),
            rows_per_second: rate(|e| e.rows as f64),
            bytes_per_second: rate(|e| e.bytes as f64),
            credits_available: edge.credits_available,
            // Counters arrive with heartbeats, so a delta may cover slightly more than the sampling interval.
            starved_share: (rate(|e| e.starved_seconds) / f64::from(edge.senders.max(1))).min(1.0),
        }
    };
    let mut edges: Vec<Edge> = now.iter().map(edge).collect();
    edges.cold_sort_by(|a, b| b.starved_share.total_cmp(&a.starved_share));
    edges
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::testing::{self, epochs};

    #[test]
    fn the_slow_edge_comes_first_and_a_new_start_counts_from_zero() {
        let status = |incarnation: u64, a: f64, b: f64| {
            testing::status(
                json!({"namespace": "d", "name": "p", "incarnation": incarnation, "phase": "running",
                    "watermarkLagSeconds": 7.5, "epoch": 3, "epochs": epochs(0.5, 1), "edges": [
                    {"name": "a", "rows": 10, "bytes": 100, "batches": 1, "windowBytes": 5, "creditsAvailable": 5, "starvedSeconds": a},
                    {"name": "b", "rows": 20, "bytes": 200, "batches": 1, "windowBytes": 5, "creditsAvailable": 0, "starvedSeconds": b},
                ]}),
            )
        };
        let seen = flows(&[status(1, 0.0, 1.0)], &[status(1, 0.2, 2.8)], Duration::from_secs(2));
        assert_eq!((seen[0].watermark_lag_seconds, seen[0].commit_age_seconds), (Some(7.5), Some(0.5)));
        let slow = &seen[0].edges[0];
        assert_eq!((slow.name.as_str(), slow.rows_per_second), ("b", 0.0));
        assert!((slow.starved_share - 0.9).abs() < 1e-9);
        // Two tasks that always wait give a share of 100 %, not 200 %.
        let mut two = status(1, 0.0, 4.4);
        two.live.edges[1].senders = 2;
        assert_eq!(
            flows(&[status(1, 0.0, 0.0)], &[two], Duration::from_secs(2))[0].edges[0].starved_share,
            1.0
        );
        let seen = flows(&[status(1, 0.0, 9.0)], &[status(2, 0.2, 0.1)], Duration::from_secs(1));
        let slow = &seen[0].edges[0];
        assert_eq!((slow.name.as_str(), slow.rows_per_second), ("a", 10.0));
    }
}
