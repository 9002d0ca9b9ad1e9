//! The controller of EtlPipelines and of the resources that they name.
//!
//! Watches keep all resources in memory. In each round, one request to a cluster returns the states of all its pipelines,
//! and each is compared with its resource. Clusters and pipelines that are still busy skip the round.

mod bundle;
mod cache;
mod decide;
pub(crate) mod instances;
mod objects;
mod reconcile;
mod round;
mod runs;
pub(crate) mod schedule;
mod secrets;
mod services;
mod status;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use futures::stream::{FuturesUnordered, select_all};
use futures::{FutureExt as _, StreamExt as _};
use serde_json::Value;
use tokio::sync::{Mutex, OwnedMutexGuard, Semaphore};
use tokio::time::{Instant, sleep_until};

use self::bundle::Bundle;
use self::cache::{Cache, KINDS, Key, key};
use self::decide::Wanted;
use self::reconcile::{Memory, Reconciler};
use self::round::{Rounds, View};
use self::status::Problem;
use crate::cluster::Cluster;
use crate::context::{Context, choose};
use crate::kubernetes::{Kind, namespace, text};

/// The time between rounds, and what each pipeline adds to it.
const ROUND: Duration = Duration::from_secs(1);
const PER_PIPELINE: Duration = Duration::from_millis(2);
/// A round waits for a pause in the edits, since kubectl sends the resources of a file one by one.
const QUIET: Duration = Duration::from_millis(400);
const MAX_DELAY: Duration = Duration::from_secs(3);
/// Pipelines that make short requests at the same time.
const REQUESTS: usize = 16;

/// Runs until it is dropped, which also cancels the requests in progress.
pub(crate) async fn run(context: Arc<Context>) {
    let mut events = select_all(KINDS.map(|kind| context.kube.events(kind).map(move |event| (kind, event))));
    let (mut controller, mut work) = (Controller::default(), FuturesUnordered::new());
    let shared = Arc::new(Shared { context, requests: Semaphore::new(REQUESTS) });
    let (mut due, mut quiet, mut edited) = (Instant::now(), Instant::now() + QUIET, BTreeSet::new());
    loop {
        // All are cancel-safe: the streams keep their items, and the timer is made again.
        tokio::select! {
            Some((kind, event)) = events.next() => {
                match event {
                    Ok(event) => controller.cache.observe(kind, event),
                    Err(error) => tracing::warn!("watching {} failed, and is tried again: {error}", kind.plural),
                }
                if !controller.cache.edited.is_empty() {
                    edited.append(&mut controller.cache.edited);
                    quiet = Instant::now() + QUIET;
                }
            }
            () = sleep_until(quiet.clamp(due, due + MAX_DELAY)), if controller.cache.is_complete() => {
                controller.refresh(&std::mem::take(&mut edited));
                work.extend(controller.round(&shared));
                work.extend(controller.report_objects(&shared));
                due = Instant::now() + ROUND + PER_PIPELINE * controller.pipelines.len() as u32;
            }
            Some(()) = work.next() => {}
        }
    }
}

type Work = LocalBoxFuture<'static, ()>;

struct Shared {
    context: Arc<Context>,
    requests: Semaphore,
}

/// Nothing ever waits for one of its mutexes: each only marks work that is in progress.
#[derive(Default)]
struct Controller {
    cache: Cache,
    pipelines: BTreeMap<Key, (Arc<Bundle>, Arc<Mutex<Memory>>)>,
    clusters: BTreeMap<Key, Arc<Mutex<Rounds>>>,
    objects: Arc<Mutex<()>>,
}

impl Controller {
    /// Makes the bundles of the `edited` namespaces again, and forgets what is gone.
    fn refresh(&mut self, edited: &BTreeSet<String>) {
        let cache = &self.cache;
        self.clusters.retain(|key, _| cache.get(Kind::CLUSTER, &key.0, &key.1).is_some());
        self.pipelines.retain(|key, (_, memory)| {
            cache.get(Kind::PIPELINE, &key.0, &key.1).is_some() || memory.try_lock().is_err()
        });
        for (key, resource) in cache.all(Kind::PIPELINE).filter(|(key, _)| edited.contains(&key.0)) {
            self.pipelines.entry(key.clone()).or_default().0 = Arc::new(Bundle::of(resource, cache));
        }
    }

    fn round(&mut self, shared: &Arc<Shared>) -> Vec<Work> {
        let (mut work, mut homes) = (Vec::new(), BTreeMap::new());
        let mut members = BTreeMap::<Key, Vec<Wanted>>::new();
        for (key, resource) in self.cache.all(Kind::PIPELINE) {
            let (bundle, memory) = &self.pipelines[key];
            let (bound, named) = (text(&resource.object["status"]["cluster"]), reference(&resource.object));
            let home = homes
                .entry((&key.0, bound, named.clone()))
                .or_insert_with(|| home(&self.cache, &key.0, bound, named.as_deref()));
            let mut wanted = Wanted {
                resource: resource.clone(),
                bundle: bundle.clone(),
                sidecars: 0,
                revision: None,
                run: None,
                history: Arc::default(),
                problem: bundle.problem.clone(),
            };
            match home.clone() {
                Ok((cluster, problem)) => {
                    wanted.problem = problem.or(wanted.problem);
                    members.entry(cluster).or_default().push(wanted);
                }
                Err(problem) => {
                    let view = Arc::new(View { routers: Err(problem), pods: None });
                    let idle = memory.clone().try_lock_owned();
                    work.extend(
                        idle.map(|memory| reconcile(shared.clone(), view, wanted, memory).boxed_local()),
                    );
                }
            }
        }
        for (cluster, resource) in self.cache.all(Kind::CLUSTER) {
            let Ok(rounds) = self.clusters.entry(cluster.clone()).or_default().clone().try_lock_owned()
            else {
                continue;
            };
            let members = members.remove(cluster).unwrap_or_default();
            // They are taken before the cluster is asked, so its answer includes their earlier requests.
            let idle = members
                .iter()
                .map(|one| self.pipelines[&key(one.object())].1.clone().try_lock_owned().ok())
                .collect();
            work.push(visit(shared.clone(), resource.object.clone(), rounds, members, idle).boxed_local());
        }
        work
    }

    fn report_objects(&self, shared: &Arc<Shared>) -> Option<Work> {
        let (busy, context) = (self.objects.clone().try_lock_owned().ok()?, shared.context.clone());
        let bundles = self.pipelines.iter().map(|(key, (bundle, _))| (key, bundle.as_ref()));
        let statuses = objects::statuses(&self.cache, bundles, context.now());
        Some(Box::pin(async move {
            for (kind, resource, status) in statuses {
                if let Err(error) = context.kube.set_status(kind, &resource.object, status).await {
                    tracing::warn!("{error}");
                }
            }
            drop(busy);
        }))
    }
}

/// One round of a cluster. `idle` has the memory of each member that is not busy.
async fn visit(
    shared: Arc<Shared>,
    cluster: Value,
    mut rounds: OwnedMutexGuard<Rounds>,
    mut members: Vec<Wanted>,
    idle: Vec<Option<OwnedMutexGuard<Memory>>>,
) {
    let view = Arc::new(match Cluster::parse(cluster) {
        Ok(cluster) => {
            let status = &cluster.object["status"];
            for wanted in &mut members {
                wanted.sidecars = status["desiredSidecars"].as_u64().unwrap_or(0);
                wanted.revision = status["sidecarRevision"].as_str().map(str::to_owned);
            }
            let Some(view) = rounds.next(&shared.context, &cluster, &mut members).await else { return };
            view
        }
        Err(error) => View { routers: Err(Problem::new(Problem::UNAVAILABLE, error)), pods: None },
    });
    drop(rounds);
    let each = FuturesUnordered::new();
    for (wanted, memory) in members.into_iter().zip(idle) {
        if let Some(memory) = memory {
            each.push(reconcile(shared.clone(), view.clone(), wanted, memory));
        }
    }
    each.count().await;
}

async fn reconcile(
    shared: Arc<Shared>,
    view: Arc<View>,
    wanted: Wanted,
    mut memory: OwnedMutexGuard<Memory>,
) {
    let Shared { context, requests } = &*shared;
    let mut reconciler = Reconciler { context, wanted: &wanted, view: &view, memory: &mut memory, requests };
    if let Err(error) = reconciler.run().await {
        tracing::warn!("EtlPipeline {}: {error}", wanted.id());
    }
}

/// A pipeline's `clusterRef` as `NAMESPACE/NAME`.
fn reference(pipeline: &Value) -> Option<String> {
    let named = &pipeline["spec"]["clusterRef"];
    Some(format!(
        "{}/{}",
        named["namespace"].as_str().unwrap_or(namespace(pipeline)),
        named["name"].as_str()?
    ))
}

/// The cluster of a pipeline, and why it may not be edited there. It stays `bound` to the one that has its state, even
/// if that is deleted: its volumes or its pods may remain.
fn home(
    cache: &Cache,
    namespace: &str,
    bound: &str,
    named: Option<&str>,
) -> Result<(Key, Option<Problem>), Problem> {
    let find = |named| {
        let all = cache.all(Kind::CLUSTER).map(|(_, cluster)| cluster.object.clone()).collect();
        choose(all, namespace, named)
            .map(|cluster| key(&cluster.object))
            .map_err(|error| Problem::of_error(&error))
    };
    let Some((of, name)) = bound.split_once('/') else { return Ok((find(named)?, None)) };
    let moved = named.filter(|named| *named != bound).map(|named| {
        let help = format!("to start from the beginning in {named}, delete the resource and create it again");
        Problem::new(
            Problem::INVALID,
            format!("spec.clusterRef: its state is in the cluster {bound}; {help}"),
        )
    });
    let Some(cluster) = cache.get(Kind::CLUSTER, of, name) else {
        let why = format!(
            "its state is in the cluster {bound}, which was deleted; create that again. To start from the beginning in another \
             cluster, delete any remaining pods of the old one, delete this resource and create it again"
        );
        return Err(Problem::new("ClusterMissing", why));
    };
    Ok((key(&cluster.object), moved.or_else(|| find(Some(bound)).err())))
}
