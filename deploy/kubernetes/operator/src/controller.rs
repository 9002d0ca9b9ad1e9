//! Calls a reconciler for each object of a kind: after an edit, and again at the time that it asks for.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use conveyor_model::Result;
use conveyor_model::hash::fnv1a;
use conveyor_model::retry::RetryPolicy;
use futures::StreamExt as _;
use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;
use serde_json::Value;
use tokio::time::{Instant, sleep_until};

use crate::context::Context;
use crate::kubernetes::Kind;

/// Takes an object that was just read, and returns the time until the next call. Calls for one object never overlap.
pub(crate) type Reconciler = fn(Arc<Context>, Value) -> LocalBoxFuture<'static, Result<Duration>>;

/// Objects of one kind that are reconciled at the same time.
const CONCURRENCY: usize = 16;
const RETRY: RetryPolicy = RetryPolicy::new(Duration::from_millis(500), Duration::from_secs(15));

/// Namespace and name.
type Key = (String, String);

#[derive(Default)]
struct Entry {
    /// Changes with an edit, and not with the status.
    fingerprint: u64,
    due: Option<Instant>,
    running: bool,
    failures: u32,
}

/// Runs until it is dropped, which also cancels the calls in progress.
pub(crate) async fn run(context: Arc<Context>, kind: Kind, reconcile: Reconciler) {
    let mut changes = context.kube.watch(kind);
    let mut entries = BTreeMap::<Key, Entry>::new();
    let mut calls = FuturesUnordered::new();
    loop {
        let waiting = entries.iter().filter(|(_, entry)| !entry.running && calls.len() < CONCURRENCY);
        let next = waiting.filter_map(|(key, entry)| Some((entry.due?, key))).min();
        let next = next.map(|(due, key)| (due, key.clone()));
        let due = async {
            let (due, key) = next?;
            sleep_until(due).await;
            Some(key)
        };
        // All are cancel-safe: the streams keep their items, and the timer is made again.
        tokio::select! {
            Some(change) = changes.next() => match change {
                Ok(object) => observe(&mut entries, object.metadata),
                Err(error) => tracing::warn!("watching {} failed, and is tried again: {error}", kind.plural),
            },
            Some(key) = due => {
                let entry = entries.entry(key.clone()).or_default();
                (entry.due, entry.running) = (None, true);
                let context = context.clone();
                calls.push(async move { (call(context, kind, &key, reconcile).await, key) });
            }
            Some((outcome, key)) = calls.next() => finish(&mut entries, kind, key, outcome),
        }
    }
}

fn observe(entries: &mut BTreeMap<Key, Entry>, meta: kube::api::ObjectMeta) {
    let edited = (meta.uid, meta.generation, meta.deletion_timestamp, meta.annotations, meta.labels);
    let fingerprint = fnv1a(format!("{edited:?}"));
    let entry =
        entries.entry((meta.namespace.unwrap_or_default(), meta.name.unwrap_or_default())).or_default();
    if entry.fingerprint != fingerprint {
        (entry.fingerprint, entry.due) = (fingerprint, Some(Instant::now()));
    }
}

/// Returns `None` if the object is gone.
async fn call(
    context: Arc<Context>,
    kind: Kind,
    key: &Key,
    reconcile: Reconciler,
) -> Result<Option<Duration>> {
    // A cached object could lack the status that the previous call has written.
    let Some(object) = context.kube.get(kind, &key.0, &key.1).await? else { return Ok(None) };
    reconcile(context, object).await.map(Some)
}

fn finish(entries: &mut BTreeMap<Key, Entry>, kind: Kind, key: Key, outcome: Result<Option<Duration>>) {
    let mut entry = entries.remove(&key).unwrap_or_default();
    let failures = std::mem::take(&mut entry.failures);
    let delay = outcome.unwrap_or_else(|error| {
        tracing::warn!("{} {}/{}: {error}", kind.name, key.0, key.1);
        entry.failures = failures.saturating_add(1);
        Some(RETRY.delay(failures))
    });
    if let Some(due) = entry.due.or(delay.map(|delay| Instant::now() + delay)) {
        entries.insert(key, Entry { due: Some(due), running: false, ..entry });
    }
}
