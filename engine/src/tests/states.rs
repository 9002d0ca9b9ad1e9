//! Incremental state: committed parts suffice to resume after a crash, even if all unreferenced objects are
//! deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use conveyor_model::facts::StateKey;
use conveyor_model::plan::{Mode, Partition, Plan};
use conveyor_model::step::{Dedupe, Op};

use crate::testing::plans::{World, plan};
use crate::{Metrics, Shutdown};

const IDS: i64 = 4000;

fn unique(parallelism: u32) -> Plan {
    let mut plan = plan(Mode::Job);
    let source = plan.source("src", 2, None);
    let dedupe = Dedupe {
        keys: vec!["id".into()],
        event_time: "t".into(),
        within_ms: 1_000_000_000,
        max_keys: 1_000_000,
    };
    let once = plan.stage("once", parallelism, vec![Op::Dedupe(dedupe)]);
    let sink = plan.sink("out", 1);
    plan.edge(source, once, Partition::Hash(vec!["id".into()]));
    plan.edge(once, sink, Partition::RoundRobin);
    plan.0.checkpoint_interval_ms = 1;
    plan.0
}

/// State objects that the committed epoch names, by their key in the acks.
fn named(world: &World) -> BTreeMap<(u32, StateKey), String> {
    let committed = world.log.0.lock().committed.clone().expect("an epoch is committed");
    let manifest = world.store.manifests.lock()[&committed.manifest.key].clone();
    let states = manifest.tasks.into_iter().flat_map(|task| {
        let subtask = task.ack.task.subtask;
        task.ack.state.into_iter().map(move |(key, object)| ((subtask, key), object.key))
    });
    states.collect()
}

/// Whether the committed epoch refers to compacted parts.
fn has_compacted(world: &World) -> bool {
    world.log.0.lock().committed.is_some() && named(world).values().any(|key| key.contains("#j"))
}

/// Runs a plan until its source has read so many rows and something holds, then ends it at once.
async fn run_until(world: &World, plan: &Plan, rows: u64, and: fn(&World) -> bool) {
    let (metrics, shutdown) = (Arc::new(Metrics::new(plan)), Shutdown::default());
    let (ended, ()) = tokio::join!(world.run_watched(plan, shutdown.clone(), metrics.clone()), async {
        while metrics.snapshot().source_rows() < rows || !and(world) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        shutdown.stop.cancel();
    });
    ended.expect("it was stopped");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_key_passes_once_whatever_is_joined_deleted_and_stopped() {
    let world = World::new(4, IDS, 2);
    let mut most = 0;
    run_until(&world, &unique(2), 1, has_compacted).await;
    for (parallelism, rows) in [(2, 1000), (2, 1000), (3, 1000), (3, 1000), (1, 1000)] {
        run_until(&world, &unique(parallelism), rows, |_| true).await;
        let named = named(&world);
        most = most.max(named.len() / parallelism as usize);
        // What a clean-up may delete.
        let kept: BTreeSet<_> = named.into_values().collect();
        world.store.state.lock().retain(|key, _| kept.contains(key));
        *world.store.down.lock() = 3;
    }
    assert!(world.run(&unique(1)).await.unwrap().finished);
    let mut ids: Vec<i64> = world.rows("out").into_iter().map(|(_, id)| id).collect();
    ids.sort_unstable();
    assert_eq!(ids, (0..IDS).collect::<Vec<_>>());
    assert!(most <= 30, "{most} parts of one subtask");
}
