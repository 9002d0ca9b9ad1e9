//! Prefetches for a subtask, with one request per leader so that an idle or unavailable one blocks no other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::{Error, Result};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::partitions::Partitions;
use super::position::PartitionOffset;
use crate::retry::Retry;
use crate::wire::batch::RawBatch;
use crate::wire::fetch::{FetchPosition, Fetched, Limits};
use crate::wire::{Topic, topic_unavailable};

/// Maximum wait for a job's fetch, since its records already exist.
const JOB_WAIT_MS: u64 = 50;

/// The next fetched records of one split.
pub(super) struct Chunk {
    pub(super) split: Arc<str>,
    pub(super) batches: std::vec::IntoIter<RawBatch>,
    /// The split's position after these records.
    pub(super) then: PartitionOffset,
}

/// The ends of the splits whose last fetch has succeeded.
pub(super) type Ends = Arc<Mutex<BTreeMap<Arc<str>, End>>>;

/// The end of a split's records.
#[derive(Clone, Copy)]
pub(super) struct End {
    pub(super) offset: i64,
    /// When the fetch was sent, since its answer may have been delayed. `None` for a deleted topic, which gets no more records.
    pub(super) asked_at: Option<Instant>,
}

struct Answer {
    leader: i32,
    asked_at: Instant,
    splits: Vec<Arc<str>>,
    wanted: Vec<FetchPosition>,
    fetched: Result<Vec<Result<Fetched>>>,
}

pub(super) struct Fetcher {
    partitions: Partitions,
    ends: Ends,
    retry: Retry,
    fetches: JoinSet<Answer>,
    /// Leaders with a fetch in flight.
    asked: BTreeSet<i32>,
    answers: u64,
    next_refresh: Instant,
    look_failed: bool,
}

impl Fetcher {
    pub(super) fn new(partitions: Partitions, ends: Ends, retry: Retry) -> Self {
        let unverified = partitions.all.values().any(|one| one.unverified);
        let delay_ms = if unverified { 0 } else { partitions.config.connection.properties.metadata_ms };
        let next_refresh = Instant::now() + Duration::from_millis(delay_ms);
        Self {
            partitions,
            ends,
            retry,
            fetches: JoinSet::new(),
            asked: BTreeSet::new(),
            answers: 0,
            next_refresh,
            look_failed: false,
        }
    }

    /// Sends one response's chunks at a time, pausing while `out` is full, until an error or `out` closes.
    pub(super) async fn run(mut self, out: mpsc::Sender<Result<Vec<Chunk>>>) {
        self.partitions.moved.clear();
        loop {
            self.request();
            // Both are cancel-safe.
            let chunks = tokio::select! {
                Some(answer) = self.fetches.join_next() => match answer {
                    Ok(answer) => self.take(answer),
                    Err(_) => return,
                },
                () = tokio::time::sleep_until(self.next_refresh) => self.refresh_metadata().await,
            };
            if !self.look_failed && !self.partitions.all.values().any(|one| one.failing) {
                self.retry.done();
            }
            let (failed, empty) = (chunks.is_err(), chunks.as_ref().is_ok_and(Vec::is_empty));
            if !empty && (out.send(chunks).await.is_err() || failed) {
                return;
            }
        }
    }

    fn request(&mut self) {
        let Partitions { all, client, config, job, .. } = &mut self.partitions;
        let mut by_leader = BTreeMap::<i32, Vec<_>>::new();
        for (split, one) in
            all.iter_mut().filter(|(_, one)| !one.fetching && !one.unverified && !one.place.is_done())
        {
            if let Some(leader) = one.leader.filter(|leader| !self.asked.contains(leader)) {
                by_leader.entry(leader).or_default().push((split, one));
            }
        }
        self.asked.extend(by_leader.keys());
        let properties = &config.connection.properties;
        let limits = Limits {
            bytes: properties.fetch_bytes.div_ceil(self.asked.len().max(1)),
            wait_ms: if *job { JOB_WAIT_MS } else { properties.fetch_wait_ms },
            committed: properties.reads_committed(),
        };
        for (leader, mut led) in by_leader {
            // The first partitions fill the response, so put those that have waited longest first.
            led.cold_sort_by_key(|(_, one)| one.served);
            let (mut splits, mut wanted, client) = (Vec::new(), Vec::new(), client.clone());
            for (split, one) in led {
                one.fetching = true;
                splits.push(split.clone());
                wanted.push(FetchPosition {
                    topic: one.topic.clone(),
                    id: one.id,
                    partition: one.number,
                    leader_epoch: one.leader_epoch,
                    offset: one.place.offset,
                });
            }
            self.fetches.spawn(async move {
                let asked_at = Instant::now();
                let fetched = client.fetch(leader, &wanted, limits).await;
                Answer { leader, asked_at, splits, wanted, fetched }
            });
        }
    }

    fn take(&mut self, Answer { leader, asked_at, splits, wanted, fetched }: Answer) -> Result<Vec<Chunk>> {
        self.asked.remove(&leader);
        self.answers += 1;
        let (mut fetched, mut errors) = match fetched {
            Ok(fetched) => (fetched.into_iter(), Vec::new()),
            Err(error) => (Vec::new().into_iter(), vec![error]),
        };
        let mut chunks = Vec::new();
        for (split, wanted) in splits.into_iter().zip(wanted) {
            let one = self.partitions.all.get_mut(&split).expect("no partition is ever removed");
            (one.fetching, one.failing) = (false, false);
            let fetched = fetched.next();
            match &fetched {
                Some(Ok(Fetched::Batches(_, _, Some(end)))) => {
                    self.ends.lock().insert(split.clone(), End { offset: *end, asked_at: Some(asked_at) })
                }
                _ => self.ends.lock().remove(&split),
            };
            match fetched {
                _ if (one.id, one.leader_epoch, one.place.offset)
                    != (wanted.id, wanted.leader_epoch, wanted.offset) => {}
                Some(Ok(Fetched::Batches(_, next, _))) if next == wanted.offset => {}
                Some(Ok(Fetched::Batches(batches, next, end))) => {
                    one.known_end = end.unwrap_or(next);
                    one.place.offset = next.min(one.place.end.unwrap_or(next));
                    one.mark_verified();
                    (one.served, one.from_oldest) = (self.answers, false);
                    chunks.push(Chunk { split, batches: batches.into_iter(), then: one.place.clone() });
                }
                Some(Ok(Fetched::OutOfRange)) => (one.unverified, self.next_refresh) = (true, Instant::now()),
                failed => {
                    (one.leader, one.failing) = (None, true);
                    errors.extend(failed.and_then(Result::err));
                }
            }
        }
        errors.into_iter().try_for_each(|error| self.schedule_refresh(error))?;
        Ok(chunks)
    }

    /// Refreshes leaders and discovers new partitions.
    async fn refresh_metadata(&mut self) -> Result<Vec<Chunk>> {
        // A stale leader reports no error: it only returns no new records.
        self.partitions.client.ask_another();
        let mut errors = Vec::new();
        for name in self.partitions.config.topics.clone() {
            errors.extend(self.refresh_topic(&name).await.err());
        }
        match self.partitions.config.matched(&self.partitions.client).await {
            Ok(topics) => {
                for topic in &topics {
                    errors.extend(self.update(topic).await.err());
                }
                errors.extend(self.pause_deleted(&topics).err());
            }
            Err(error) => errors.push(error),
        }
        self.next_refresh =
            Instant::now() + Duration::from_millis(self.partitions.config.connection.properties.metadata_ms);
        self.look_failed = !errors.is_empty();
        errors.into_iter().try_for_each(|error| self.schedule_refresh(error))?;
        let Partitions { moved, all, .. } = &mut self.partitions;
        Ok(moved
            .drain(..)
            .map(|split| Chunk { then: all[&split].place.clone(), split, batches: Vec::new().into_iter() })
            .collect())
    }

    async fn refresh_topic(&mut self, name: &str) -> Result<()> {
        let topic = self.partitions.client.topic(name).await?.ok_or_else(|| topic_unavailable(name))?;
        self.update(&topic).await
    }

    async fn update(&mut self, topic: &Topic) -> Result<()> {
        if !self.partitions.job {
            self.partitions.add_new(topic);
        }
        self.partitions.follow(topic).await?;
        self.partitions.verify(topic).await
    }

    /// Stops fetching topics that patterns no longer find. Their positions stay, in case they return.
    fn pause_deleted(&mut self, matched: &[Topic]) -> Result<()> {
        let Partitions { all, config, job, .. } = &mut self.partitions;
        let known: BTreeSet<&str> = matched
            .iter()
            .map(|topic| &*topic.name)
            .chain(config.topics.iter().map(String::as_str))
            .collect();
        for (split, one) in
            all.iter_mut().filter(|(_, one)| !known.contains(&*one.topic) && !one.place.is_done())
        {
            if *job {
                return Err(topic_unavailable(&one.topic));
            }
            if std::mem::take(&mut one.known_end) > one.place.offset {
                let what = format!(
                    "the topic was deleted, or may no longer be read, at offset {}",
                    one.place.offset
                );
                super::partitions::lost(config, split, what)?;
            }
            if one.leader.take().is_some() | std::mem::take(&mut one.failing) {
                tracing::warn!(%split, offset = one.place.offset, "the topic was deleted, or may no longer be read; continuing without it");
            }
            self.ends.lock().insert(split.clone(), End { offset: 0, asked_at: None });
        }
        Ok(())
    }

    fn schedule_refresh(&mut self, error: Error) -> Result<()> {
        self.next_refresh = self.next_refresh.min(Instant::now() + self.retry.after(error)?);
        Ok(())
    }
}
