//! Chooses the number of sidecars. A figure that is unknown never causes a change.

use std::collections::BTreeMap;

use conveyor_api::Client;
use conveyor_api::activity::Figures;
use conveyor_model::Result;
use conveyor_model::log::Phase;
use serde_json::{Value, json};

use super::spec::Autoscaling;
use crate::conditions::{parse_time, timestamp};
use crate::kubernetes::items;

/// The share of the target that the remaining sidecars may reach. The gap prevents oscillation.
const SPARE_BELOW: f64 = 0.7;

/// The load on a cluster.
#[derive(Debug, Clone, Default)]
pub(super) struct Load {
    /// Those of the Deployment that are attached and not draining.
    sidecars: Vec<Sidecar>,
    /// Those with tasks, by `namespace/name`.
    pipelines: BTreeMap<String, Demand>,
}

#[derive(Debug, Clone, Default)]
struct Sidecar {
    cores: Option<f64>,
    /// Resident memory as a share of what its tasks may take.
    memory: f64,
    pipelines: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Demand {
    /// It has a backlog, and a busy stage that runs in sidecars.
    Behind,
    /// It keeps up, or something other than sidecars limits it.
    Met,
    Unknown,
}

/// Asks the leader. `deployment` is the beginning of its sidecars' ids.
pub(super) async fn observe(client: &Client, deployment: &str) -> Option<Load> {
    let load = ask(client, deployment).await;
    load.inspect_err(|error| tracing::warn!("the load of {deployment} is unknown: {error}")).ok()
}

/// The number of sidecars, and the status that is `before` in the next call.
pub(super) fn decide(
    limits: &Autoscaling,
    current: u32,
    load: Option<&Load>,
    before: &Value,
    now: i64,
) -> (u32, Value) {
    let (wanted, message) = match load {
        Some(load) => recommend(load, current, f64::from(limits.target_millicores) / 1000.0),
        None => (current, "the routers do not report the load".into()),
    };
    let (trend, window) = match wanted.cmp(&current) {
        std::cmp::Ordering::Greater => ("Up", limits.scale_up_seconds),
        std::cmp::Ordering::Less => ("Down", limits.scale_down_seconds),
        std::cmp::Ordering::Equal => ("Hold", 0),
    };
    let continues = before["trend"] == trend && before["replicas"] == current;
    let since = parse_time(&before["since"]).filter(|_| continues).unwrap_or(now);
    let replicas = if now - since >= i64::from(window) { wanted } else { current };
    let replicas = replicas.min(limits.max_replicas).max(limits.min_replicas);
    let since = timestamp(if replicas == current { since } else { now });
    (replicas, json!({"replicas": replicas, "trend": trend, "since": since, "message": message}))
}

fn recommend(load: &Load, current: u32, target: f64) -> (u32, String) {
    let cores: Option<f64> = load.sidecars.iter().map(|sidecar| sidecar.cores).sum();
    let Some(cores) = cores.filter(|_| load.sidecars.len() == current as usize && current > 0) else {
        return (current, "sidecars are starting or stopping, or do not report their load".into());
    };
    // A stage also counts as busy while it waits for a slow system, but then it uses no CPU.
    let loaded = load.sidecars.iter().filter(|sidecar| sidecar.cores >= Some(target));
    let mut slowed = loaded.flat_map(|sidecar| &sidecar.pipelines);
    if let Some(id) = slowed.find(|id| load.pipelines.get(*id) == Some(&Demand::Behind)) {
        return match load.sidecars.iter().any(|sidecar| sidecar.pipelines.is_empty()) {
            true => (
                current,
                format!("{id} has a backlog, but a sidecar has no tasks; set its `parallelismPerSidecar`"),
            ),
            false => (
                current + current.div_ceil(2),
                format!("{id} has a backlog, and is busy on a fully loaded sidecar"),
            ),
        };
    }
    if let Some((id, _)) = load.pipelines.iter().find(|(_, demand)| **demand != Demand::Met) {
        return (
            current,
            format!("{id} is not known to keep up, but no fully loaded sidecar is known to slow it"),
        );
    }
    let (rest, memory) =
        (f64::from(current - 1), load.sidecars.iter().map(|sidecar| sidecar.memory).sum::<f64>());
    match cores < rest * target * SPARE_BELOW && memory < rest {
        true => (current - 1, "the load fits on fewer sidecars".into()),
        false => (current, "the sidecars match the load".into()),
    }
}

/// `bottleneck` is a stage of the pipeline's graph, or null.
fn demand(figures: &Figures, bottleneck: &Value) -> Demand {
    let backlog = figures.backlog.and_then(|unread| unread.records.max(unread.bytes).max(unread.files));
    let external =
        !figures.waits.is_empty() || bottleneck["type"] == "rate_limit" || !bottleneck["endpoint"].is_null();
    match backlog {
        _ if figures.rows_in_per_second.is_none() => Demand::Unknown,
        _ if external || figures.bottleneck.is_none() => Demand::Met,
        None => Demand::Unknown,
        Some(0) => Demand::Met,
        Some(_) => Demand::Behind,
    }
}

async fn ask(client: &Client, deployment: &str) -> Result<Load> {
    let mut load = Load::default();
    for sidecar in client.sidecars().await? {
        let sidecar = sidecar.value;
        if sidecar.id.starts_with(deployment)
            && sidecar.attached
            && !sidecar.draining
            && !sidecar.only_services
        {
            let memory = sidecar.resident_bytes as f64 / sidecar.memory_bytes as f64;
            load.sidecars.push(Sidecar { cores: sidecar.cpu_cores, memory, pipelines: sidecar.pipelines });
        }
    }
    for pipeline in client.overview().await?.value.items {
        if [Phase::Pending, Phase::Paused, Phase::Failed, Phase::Finished]
            .iter()
            .any(|idle| pipeline.summary.phase == *idle)
        {
            continue;
        }
        let id = format!("{}/{}", pipeline.summary.namespace, pipeline.summary.name);
        let mut stage = Value::Null;
        if let Some(bottleneck) = &pipeline.figures.bottleneck {
            let graph = client.get(&format!("/v1/pipelines/{id}/graph")).await?;
            stage = items(&graph["stages"])
                .iter()
                .find(|one| one["id"] == bottleneck.stage)
                .cloned()
                .unwrap_or_default();
        }
        load.pipelines.insert(id, demand(&pipeline.figures, &stage));
    }
    Ok(load)
}

#[cfg(test)]
mod tests {
    use conveyor_api::activity::{Backlog, Bottleneck};

    use super::Demand::*;
    use super::*;

    fn load(count: u32, cores: Option<f64>, demand: Demand) -> Load {
        let sidecar = Sidecar { cores, memory: 0.1, pipelines: vec!["a/p".into()] };
        Load { sidecars: vec![sidecar; count as usize], pipelines: [("a/p".into(), demand)].into() }
    }

    #[test]
    fn only_known_load_on_the_sidecars_changes_their_number() {
        for (cores, demand, expected) in [
            (Some(0.9), Behind, 6),
            (Some(0.1), Behind, 4),
            (Some(0.9), Unknown, 4),
            (Some(0.0), Unknown, 4),
            (None, Met, 4),
            (Some(0.5), Met, 4),
            (Some(0.1), Met, 3),
        ] {
            assert_eq!(recommend(&load(4, cores, demand), 4, 0.7).0, expected, "{cores:?} {demand:?}");
        }
        assert_eq!(recommend(&load(3, Some(0.9), Behind), 4, 0.7).0, 4, "one has not started");
        let mut unused = load(4, Some(0.9), Behind);
        unused.sidecars[3].pipelines.clear();
        assert_eq!(recommend(&unused, 4, 0.7).0, 4);
        let mut full = load(4, Some(0.1), Met);
        full.sidecars.iter_mut().for_each(|sidecar| sidecar.memory = 0.9);
        assert_eq!(recommend(&full, 4, 0.7).0, 4);
    }

    #[test]
    fn a_rate_limit_or_a_slow_service_is_no_demand() {
        let figures = Figures {
            rows_in_per_second: Some(1.0),
            backlog: Some(Backlog { records: Some(1000), ..Backlog::default() }),
            bottleneck: Some(Bottleneck { stage: "step:a".into(), reason: String::new() }),
            ..Figures::default()
        };
        let stages =
            [json!({"type": "compute"}), json!({"type": "rate_limit"}), json!({"endpoint": "score"})];
        assert_eq!(stages.each_ref().map(|stage| demand(&figures, stage)), [Behind, Met, Met]);
        assert_eq!(demand(&Figures { backlog: None, ..figures }, &stages[0]), Unknown);
        assert_eq!(demand(&Figures::default(), &Value::Null), Unknown);
    }

    #[test]
    fn each_change_needs_a_whole_window_and_stays_within_the_limits() {
        let limits = Autoscaling {
            min_replicas: 2,
            max_replicas: 4,
            target_millicores: 700,
            scale_up_seconds: 2,
            scale_down_seconds: 3,
        };
        let (mut replicas, mut status, mut seen) = (1, Value::Null, String::new());
        for (now, signal) in (0..).zip("?++?+++++++----------".chars()) {
            let (cores, demand) = if signal == '+' { (1.0, Behind) } else { (0.0, Met) };
            let load = (signal != '?').then(|| load(replicas, Some(cores), demand));
            (replicas, status) = decide(&limits, replicas, load.as_ref(), &status, now);
            seen += &replicas.to_string();
        }
        assert_eq!(seen, "222222334444443332222");
    }
}
