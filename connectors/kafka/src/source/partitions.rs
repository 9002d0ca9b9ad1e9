//! One subtask's partitions: discovery, start offsets, and handling of deleted records.

use std::collections::BTreeMap;
use std::sync::Arc;

use conveyor_model::plan::Mode;
use conveyor_model::source::SourceContext;
use conveyor_model::{Error, Result};

use super::config::SourceConfig;
use super::place::{Place, parts, reader};
use crate::codes;
use crate::config::{invalid, topic_missing};
use crate::wire::{Client, OffsetSpec, Topic, TopicId};

/// One partition and its fetch position.
#[derive(Debug, Clone, Default)]
pub(super) struct Partition {
    pub(super) topic: Arc<str>,
    pub(super) id: TopicId,
    pub(super) number: i32,
    pub(super) place: Place,
    /// `None` while it cannot be fetched.
    pub(super) leader: Option<i32>,
    /// It starts at the oldest record, whichever that is, so retention cannot cause data loss yet.
    pub(super) from_oldest: bool,
    /// Its leader reported the offset as out of range.
    pub(super) out_of_range: bool,
    pub(super) fetching: bool,
    pub(super) failing: bool,
    /// Number of the last fetch that returned data for it.
    pub(super) served: u64,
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
            if config.topics.contains(topic) {
                let mut place = Place::of(split, state)?;
                place.end = place.end.filter(|_| unfinished);
                this.all.insert(
                    split.as_str().into(),
                    Partition { topic: topic.into(), number, place, ..Partition::default() },
                );
            }
        }
        for name in &config.topics {
            let topic = client.topic(name).await?.ok_or_else(|| topic_missing(name))?;
            if !context.restore.keys().any(|split| parts(split).0 == name) {
                this.begin(&topic).await?;
            }
            this.add_new(&topic);
            this.follow(&topic)?;
            if job {
                this.set_ends(&topic).await?;
            }
        }
        Ok(this)
    }

    /// Adds the partitions that are not known yet, to be read from their oldest record.
    pub(super) fn add_new(&mut self, topic: &Topic) {
        for number in 0..topic.partitions() {
            let split: Arc<str> = format!("{}/{number}", topic.name).into();
            if reader(&split, self.parallelism) == self.subtask && !self.all.contains_key(&split) {
                let place = Place { topic_id: topic.id_text(), ..Place::default() };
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
    pub(super) fn follow(&mut self, topic: &Topic) -> Result<()> {
        let id = topic.id_text();
        for (split, one) in self.all.iter_mut().filter(|(_, one)| one.topic == topic.name) {
            if !id.is_empty() && !one.place.topic_id.is_empty() && id != one.place.topic_id {
                lost(
                    &self.config,
                    split,
                    format!(
                        "the topic `{}` was deleted and created again, or these brokers are another cluster",
                        topic.name
                    ),
                )?;
                one.place.repeat();
                (one.place.offset, one.from_oldest, one.out_of_range) = (0, true, false);
                one.place.end = one.place.end.map(|_| 0);
                self.moved.push(split.clone());
            }
            if !id.is_empty() {
                one.place.topic_id.clone_from(&id);
            }
            (one.id, one.leader) = (topic.id, topic.leaders.get(one.number as usize).copied());
            one.failing &= one.leader.is_some();
        }
        Ok(())
    }

    /// Diagnoses out-of-range offsets, and resumes from the nearest valid one if that is allowed.
    pub(super) async fn reset_offsets(&mut self, topic: &Topic) -> Result<()> {
        let (client, config) = (self.client.clone(), self.config.clone());
        let (numbers, picked) = pick(&mut self.all, topic, |one| one.out_of_range);
        let firsts = client.offsets(topic, &numbers, OffsetSpec::Earliest).await?;
        let ends = client.offsets(topic, &numbers, OffsetSpec::HighWatermark).await?;
        for (((split, one), first), end) in picked.into_iter().zip(firsts).zip(ends) {
            let offset = one.place.offset;
            if offset < first && !one.from_oldest {
                lost(
                    &config,
                    split,
                    format!(
                        "the offsets {offset} to {} of `{split}` were removed before they were read",
                        first - 1
                    ),
                )?;
            } else if offset > end {
                lost(
                    &config,
                    split,
                    format!("`{split}` was read up to offset {offset}, and now ends at {end}"),
                )?;
                one.place.repeat();
                one.place.end = one.place.end.map(|_| end);
            }
            (one.place.offset, one.out_of_range) = (offset.max(first).min(end), false);
            self.moved.push(split.clone());
        }
        Ok(())
    }

    /// Positions the partitions of a topic that was never read, according to `start`.
    async fn begin(&mut self, topic: &Topic) -> Result<()> {
        self.add_new(topic);
        let (mark, given) = (self.config.start_spec()?, self.config.start_offsets(&topic.name)?);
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
        for one in self.all.values_mut().filter(|one| one.topic == topic.name) {
            one.place.end.get_or_insert(0);
        }
        Ok(())
    }
}

type Picked<'a> = (Vec<i32>, Vec<(&'a Arc<str>, &'a mut Partition)>);

/// Selects some of a topic's partitions, and returns them with their numbers.
fn pick<'a>(
    all: &'a mut BTreeMap<Arc<str>, Partition>,
    topic: &Topic,
    wanted: fn(&Partition) -> bool,
) -> Picked<'a> {
    let picked = all
        .iter_mut()
        .filter(|(_, one)| one.topic == topic.name && one.number < topic.partitions() && wanted(one));
    picked.map(|(split, one)| (one.number, (split, one))).unzip()
}

fn lost(config: &SourceConfig, split: &str, what: String) -> Result<()> {
    if config.accepts_loss() {
        tracing::warn!(split, "{what}; continuing, as `onDataLoss` allows");
        return Ok(());
    }
    Err(Error::bad_input(codes::KAFKA_DATA_LOSS, format!("records may be lost: {what}"))
        .in_split(split)
        .help("set `onDataLoss: continue` to continue with the remaining records"))
}
