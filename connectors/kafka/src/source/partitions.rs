//! One subtask's partitions: discovery, start offsets, and handling of deleted and truncated records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use conveyor_model::plan::Mode;
use conveyor_model::source::SourceContext;
use conveyor_model::{Error, Kind, Result};

use super::config::SourceConfig;
use super::group::start_offsets;
use super::position::{PartitionOffset, parts, reader};
use crate::codes;
use crate::config::invalid;
use crate::wire::{Client, OffsetSpec, Topic, TopicId};

/// One partition and its fetch position.
#[derive(Debug, Clone, Default)]
pub(super) struct Partition {
    pub(super) topic: Arc<str>,
    pub(super) id: TopicId,
    pub(super) number: i32,
    pub(super) place: PartitionOffset,
    /// `None` while it cannot be fetched.
    pub(super) leader: Option<i32>,
    /// The current leader's epoch; -1 if the brokers report none.
    pub(super) leader_epoch: i32,
    /// It starts at the oldest record, whichever that is, so retention cannot cause data loss yet.
    pub(super) from_oldest: bool,
    /// It is not fetched until its position is compared with the leader's log: the leader has changed, or has refused the offset.
    pub(super) unverified: bool,
    /// The end of its records, as of the last fetch.
    pub(super) known_end: i64,
    pub(super) fetching: bool,
    pub(super) failing: bool,
    /// Number of the last fetch that returned data for it.
    pub(super) served: u64,
}

impl Partition {
    /// Records that the current leader has the log up to the position.
    pub(super) fn mark_verified(&mut self) {
        (self.place.leader_epoch, self.unverified) =
            (Some(self.leader_epoch).filter(|epoch| *epoch >= 0), false);
    }

    /// Where to continue in the leader's log, and what was lost, if anything.
    fn compare(&self, split: &str, log: &LeaderLog) -> (i64, Option<String>) {
        let PartitionOffset { offset, end: job_end, leader_epoch: saved, .. } = self.place;
        let (now, kept) = (self.leader_epoch, log.epoch_end.unwrap_or(log.end).min(log.end));
        let loss = if offset > kept {
            Some(format!(
                "`{split}` was read up to offset {offset}, and has lost its records from offset {kept} on"
            ))
        } else if let Some(saved) = saved.filter(|saved| (0..*saved).contains(&now)) {
            Some(format!(
                "`{split}` was read under leader epoch {saved} and is now at {now}: it is an older copy, or was created again"
            ))
        } else if offset < log.first && !self.from_oldest {
            Some(format!(
                "the offsets {offset} to {} of `{split}` were removed before they were read",
                log.first - 1
            ))
        } else {
            job_end.filter(|job_end| *job_end > log.end).map(|job_end| {
                format!("`{split}` was to be read up to offset {job_end}, and now ends at {}", log.end)
            })
        };
        (offset.min(kept).max(log.first), loss)
    }
}

/// What a partition's leader has.
struct LeaderLog {
    first: i64,
    end: i64,
    /// Where the leader epoch of the position ended, if that is over. Later records were written under other leaders.
    epoch_end: Option<i64>,
}

pub(super) struct Partitions {
    pub(super) client: Arc<Client>,
    pub(super) config: SourceConfig,
    /// By split.
    pub(super) all: BTreeMap<Arc<str>, Partition>,
    /// Splits whose position changed other than by a fetch.
    pub(super) moved: Vec<Arc<str>>,
    pub(super) job: bool,
    subtask: u32,
    parallelism: u32,
}

impl Partitions {
    /// Opens this subtask's partitions, each at its restored or start position.
    pub(super) async fn open(
        client: &Arc<Client>,
        config: &SourceConfig,
        context: &SourceContext,
    ) -> Result<Self> {
        let (job, subtask, parallelism) = (context.mode == Mode::Job, context.subtask, context.parallelism);
        let (all, moved) = Default::default();
        let mut this =
            Self { client: client.clone(), config: config.clone(), all, moved, job, subtask, parallelism };
        // A finished job that is run again continues to the current end.
        let unfinished = job && context.restore.values().any(|state| !state.done);
        for (split, state) in
            context.restore.iter().filter(|(split, _)| reader(split, parallelism) == subtask)
        {
            let (topic, number) = parts(split);
            if config.reads(topic) {
                let mut place = PartitionOffset::of(split, state)?;
                place.end = place.end.filter(|_| unfinished);
                // A job does not fetch a partition that ends before its offset, so no fetch would show the loss.
                let unverified = job && !place.is_done();
                this.all.insert(
                    split.as_str().into(),
                    Partition { topic: topic.into(), number, place, unverified, ..Partition::default() },
                );
            }
        }
        let topics = config.all_topics(client).await?;
        let of_group = match topics.iter().any(|topic| config.is_new(&topic.name, &context.restore)) {
            true => start_offsets(client, config, context.restore.is_empty()).await?,
            false => BTreeMap::new(),
        };
        for topic in topics {
            if config.is_new(&topic.name, &context.restore) {
                this.begin(&topic, context.clock.wall_us()).await?;
                this.take_over(&topic, of_group.get(&*topic.name).map_or(&[], Vec::as_slice));
            }
            this.add_new(&topic);
            this.follow(&topic).await?;
            if job {
                this.verify(&topic).await?;
                this.set_ends(&topic).await?;
            }
        }
        // Topics that a pattern selected, and that no longer exist.
        for one in this.all.values_mut().filter(|one| job && one.leader.is_none()) {
            one.place.end = Some(one.place.offset);
        }
        Ok(this)
    }

    /// Moves partitions to a group's offsets, which the logs may no longer have.
    fn take_over(&mut self, topic: &Topic, offsets: &[(i32, i64)]) {
        for (number, offset) in offsets {
            if let Some(one) = self.all.get_mut(format!("{}/{number}", topic.name).as_str()) {
                (one.place.offset, one.from_oldest, one.unverified) = (*offset, false, true);
            }
        }
    }

    /// Adds the partitions that are not known yet, to be read from their oldest record.
    pub(super) fn add_new(&mut self, topic: &Topic) {
        for number in 0..topic.partitions() {
            let split: Arc<str> = format!("{}/{number}", topic.name).into();
            if reader(&split, self.parallelism) == self.subtask && !self.all.contains_key(&split) {
                let place = PartitionOffset { topic_id: topic.id_text(), ..PartitionOffset::default() };
                let new = Partition {
                    topic: topic.name.clone(),
                    number,
                    place,
                    from_oldest: true,
                    ..Partition::default()
                };
                self.all.insert(split.clone(), new);
                self.moved.push(split);
            }
        }
    }

    /// Updates a topic's leaders, and checks that it is still the same topic.
    pub(super) async fn follow(&mut self, topic: &Topic) -> Result<()> {
        let id = topic.id_text();
        let is_replaced =
            |one: &Partition| !id.is_empty() && !one.place.topic_id.is_empty() && id != one.place.topic_id;
        if self.all.range(splits(topic)).any(|(_, one)| is_replaced(one)) {
            self.client.confirm_current(topic).await?;
        }
        for (split, one) in self.all.range_mut(splits(topic)) {
            if is_replaced(one) {
                lost(
                    &self.config,
                    split,
                    format!(
                        "the topic `{}` was deleted and created again, or these brokers are another cluster",
                        topic.name
                    ),
                )?;
                one.place.repeat();
                (one.place.offset, one.from_oldest, one.unverified) = (0, true, false);
                (one.place.end, one.place.leader_epoch) = (one.place.end.map(|_| 0), None);
                self.moved.push(split.clone());
            }
            if !id.is_empty() {
                one.place.topic_id.clone_from(&id);
            }
            (one.id, one.leader) = (topic.id, topic.leaders.get(one.number as usize).copied());
            one.leader_epoch = topic.epochs.get(one.number as usize).copied().unwrap_or(-1);
            let elected = one.place.leader_epoch.is_some_and(|saved| saved != one.leader_epoch);
            one.unverified |= elected && one.leader_epoch >= 0 && !one.place.is_done();
            one.failing &= one.leader.is_some();
        }
        Ok(())
    }

    /// Compares the unverified positions with their leaders' logs. A leader that fails does not keep the others' partitions waiting.
    pub(super) async fn verify(&mut self, topic: &Topic) -> Result<()> {
        let (numbers, _) = pick(&mut self.all, topic, |one| one.unverified);
        let leaders: BTreeSet<i32> = numbers.iter().map(|number| topic.leaders[*number as usize]).collect();
        let mut outcome = Ok(());
        for leader in leaders {
            match self.verify_at(topic, leader).await {
                Err(error) if error.kind() == Kind::Unavailable => outcome = Err(error),
                verified => verified?,
            }
        }
        outcome
    }

    /// After a loss, resumes from the nearest valid offset if that is allowed.
    async fn verify_at(&mut self, topic: &Topic, leader: i32) -> Result<()> {
        let Self { client, config, all, moved, .. } = self;
        let (numbers, picked) =
            pick(all, topic, |one| one.unverified && topic.leaders[one.number as usize] == leader);
        let mut earlier = Vec::new();
        for (_, one) in &picked {
            let saved = one.place.leader_epoch.filter(|saved| *saved < one.leader_epoch);
            earlier.extend(saved.map(|saved| (one.number, saved)));
        }
        let epoch_ends = client.epoch_ends(topic, &earlier).await?;
        let firsts = client.offsets(topic, &numbers, OffsetSpec::Earliest).await?;
        let ends = client.offsets(topic, &numbers, OffsetSpec::HighWatermark).await?;
        let mut confirmed = false;
        for (((split, one), first), end) in picked.into_iter().zip(firsts).zip(ends) {
            let log = LeaderLog { first, end, epoch_end: epoch_ends.get(&one.number).copied() };
            let (offset, loss) = one.compare(split, &log);
            if let Some(what) = loss {
                // A former leader that has not heard of its successor also has a short log.
                if !confirmed {
                    client.confirm_current(topic).await?;
                    confirmed = true;
                }
                lost(config, split, what)?;
            }
            if offset < one.place.offset {
                one.place.repeat();
            }
            (one.place.offset, one.place.end) = (offset, one.place.end.map(|job_end| job_end.min(end)));
            one.mark_verified();
            moved.push(split.clone());
        }
        Ok(())
    }

    /// Positions the partitions of a topic that was never read, according to `start`.
    async fn begin(&mut self, topic: &Topic, now_us: i64) -> Result<()> {
        self.add_new(topic);
        let (mark, given) = (self.config.start_spec(now_us)?, self.config.start_offsets(&topic.name)?);
        if let Some(number) = given.keys().find(|number| !(0..topic.partitions()).contains(number)) {
            return Err(invalid(format!(
                "`start` names the partition {number}, which `{}` does not have",
                topic.name
            ))
            .help(format!("it has 0 to {}", topic.partitions() - 1)));
        }
        let (numbers, picked) = pick(&mut self.all, topic, |_| true);
        // Fetch the ends first: if no record is late enough, none that arrives in between is skipped.
        let ends = self.client.offsets(topic, &numbers, OffsetSpec::HighWatermark).await?;
        let marked = self.client.offsets(topic, &numbers, mark).await?;
        for (((split, one), marked), end) in picked.into_iter().zip(marked).zip(ends) {
            one.from_oldest = mark == OffsetSpec::Earliest && !given.contains_key(&one.number);
            one.place.offset = match given.get(&one.number) {
                Some(offset) if (marked..=end).contains(offset) => *offset,
                Some(offset) => {
                    return Err(invalid(format!(
                        "`start` names the offset {offset}, which `{split}` does not have"
                    ))
                    .help(format!("name one from {marked} to {end}")));
                }
                None if marked < 0 => end,
                None => marked,
            };
            one.leader_epoch = topic.epochs[one.number as usize];
            one.mark_verified();
        }
        Ok(())
    }

    /// Fixes a job's end offsets, unless an earlier start did.
    async fn set_ends(&mut self, topic: &Topic) -> Result<()> {
        let (numbers, picked) = pick(&mut self.all, topic, |one| one.place.end.is_none());
        let written = self.client.offsets(topic, &numbers, OffsetSpec::HighWatermark).await?;
        let ends = self.client.offsets(topic, &numbers, self.config.end_spec()).await?;
        if ends.iter().zip(written).any(|(end, written)| *end < written) {
            tracing::warn!(topic = %topic.name, "a transaction is open: the job ends before its first record");
        }
        picked.into_iter().zip(ends).for_each(|((_, one), end)| one.place.end = Some(end));
        // Partitions that existed only in an earlier topic of the same name.
        for (_, one) in self.all.range_mut(splits(topic)) {
            one.place.end.get_or_insert(0);
        }
        Ok(())
    }
}

/// The names of a topic's splits: `0` is the character after `/`.
fn splits(topic: &Topic) -> std::ops::Range<Arc<str>> {
    format!("{}/", topic.name).into()..format!("{}0", topic.name).into()
}

type Picked<'a> = (Vec<i32>, Vec<(&'a Arc<str>, &'a mut Partition)>);

/// Selects some of a topic's partitions, and returns them with their numbers.
fn pick<'a>(
    all: &'a mut BTreeMap<Arc<str>, Partition>,
    topic: &Topic,
    wanted: impl Fn(&Partition) -> bool,
) -> Picked<'a> {
    let picked =
        all.range_mut(splits(topic)).filter(|(_, one)| one.number < topic.partitions() && wanted(one));
    picked.map(|(split, one)| (one.number, (split, one))).unzip()
}

pub(super) fn lost(config: &SourceConfig, split: &str, what: String) -> Result<()> {
    if config.accepts_loss() {
        tracing::warn!(split, "{what}; continuing, as `onDataLoss` allows");
        return Ok(());
    }
    Err(Error::bad_input(codes::KAFKA_DATA_LOSS, format!("records may be lost: {what}"))
        .in_split(split)
        .help("set `onDataLoss: continue` to continue with the remaining records"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares offset 20, read under leader epoch 3.
    fn compare(leader_epoch: i32, first: i64, end: i64, epoch_end: Option<i64>) -> (i64, String) {
        let place = PartitionOffset { offset: 20, leader_epoch: Some(3), ..PartitionOffset::default() };
        let one = Partition { place, leader_epoch, ..Partition::default() };
        let (offset, loss) = one.compare("t/0", &LeaderLog { first, end, epoch_end });
        (offset, loss.unwrap_or_default())
    }

    #[test]
    fn a_position_survives_clean_elections_and_retention_behind_it() {
        assert_eq!(compare(3, 20, 20, None), (20, String::new()));
        assert_eq!(compare(5, 0, 30, Some(20)), (20, String::new()));
        assert_eq!(compare(-1, 0, 30, None), (20, String::new()));
    }

    #[test]
    fn each_loss_is_named_with_the_offset_to_continue_at() {
        for ((offset, loss), expected, words) in [
            (compare(4, 0, 30, Some(10)), 10, "from offset 10 on"),
            (compare(4, 12, 30, Some(10)), 12, "from offset 10 on"),
            (compare(3, 0, 15, None), 15, "from offset 15 on"),
            (compare(2, 0, 30, None), 20, "an older copy"),
            (compare(3, 25, 30, None), 25, "20 to 24"),
        ] {
            assert!(offset == expected && loss.contains(words), "{offset}: {loss}");
        }
    }
}
