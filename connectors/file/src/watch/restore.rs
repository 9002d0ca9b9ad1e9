//! The first scan of a start: restores the records and compares them with the listing.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::Path;
use std::sync::Arc;

use conveyor_model::facts::RecordsSplit;
use conveyor_model::hash::fnv1a;
use conveyor_model::plan::Mode;
use conveyor_model::secret::Secrets;
use conveyor_model::source::{SavedRecords, SourceContext};
use conveyor_model::{Error, Positions, Result};
use serde::Deserialize as _;

use super::Found;
use super::local::Local;
use super::record::{Metadata, Part, Presence, Record, Stored};
use super::records::{EXPIRED, Records};
use super::released::Summaries;
use super::scan::Scanner;
use super::scope::Scope;
use crate::base::config::by_name;
use crate::base::listing::{SourceFile, vanished};
use crate::base::store::{not_found, unescape};
use crate::codes;
use crate::read::fingerprint::{Content, measure, unpacked};
use crate::read::quarantine::is_unread;
use crate::read::resume;
use crate::read::split::{Piece, file_and_range, reader_of};

/// Most files, and most bytes, that one start reads for fingerprints that an earlier release did not save.
const COMPLETED: (usize, u64) = (10_000, 1 << 30);

/// Records as they were saved.
#[derive(Default)]
pub(super) struct Restored {
    pub(super) files: BTreeMap<Arc<str>, Record>,
    /// Ids of the splits that have to be saved again, or removed.
    changed: Vec<Arc<str>>,
    pub(super) event_times: BTreeMap<u32, i64>,
    pub(super) has_expired: bool,
    /// Whether the files are followed now.
    follows: bool,
    /// They were followed, so one subtask saved them all.
    followed: bool,
}

impl Restored {
    /// Reads keyed state and positions, and joins the pieces of finished files.
    pub(super) fn read(
        positions: Positions,
        saved: Option<&SavedRecords>,
        context: &SourceContext,
        follows: bool,
    ) -> Result<Self> {
        let (mut all, parallelism) = (Self { follows, ..Self::default() }, context.parallelism.max(1));
        for (split, value) in saved.iter().flat_map(|saved| saved.entries.iter()) {
            let stored: Stored = serde_json::from_slice(value).map_err(|e| unreadable(split).because(e))?;
            all.followed |= stored.log.is_some();
            if all.followed || !saved.is_some_and(|saved| saved.kept) || file_and_range(split).1.is_some() {
                all.changed.push(split.clone());
            }
            all.add(split, &stored, true, None, context);
        }
        // What was skipped is looked at as if it had just arrived.
        for (split, state) in positions.iter().filter(|(split, state)| {
            follows && state.position.0.get("log").is_some() || !is_unread(split, state)
        }) {
            all.has_expired |= state.position.0[EXPIRED] == true;
            let reader = match RecordsSplit::parse(split) {
                Some(records) => records.subtask % parallelism,
                None => {
                    let stored =
                        Stored::deserialize(&state.position.0).map_err(|e| unreadable(split).because(e))?;
                    let split: Arc<str> = split.as_str().into();
                    all.add(&split, &stored, state.done, state.event_time_max_us, context);
                    all.changed.push(split.clone());
                    reader_of(&split, 0, parallelism)
                }
            };
            if let Some(time_us) = state.event_time_max_us.filter(|_| state.done) {
                let newest = all.event_times.entry(reader).or_insert(time_us);
                *newest = time_us.max(*newest);
            }
        }
        for (id, record) in all.files.iter_mut().filter(|(_, record)| record.parts[0].piece.is_some()) {
            if let Some(whole) = record.whole() {
                record.parts = vec![whole];
                all.changed.push(id.clone());
            }
        }
        Ok(all)
    }

    fn add(
        &mut self,
        split: &Arc<str>,
        stored: &Stored,
        done: bool,
        event_time_us: Option<i64>,
        context: &SourceContext,
    ) {
        let (id, range) = file_and_range(split);
        let id: Arc<str> = if range.is_some() { id.into() } else { split.clone() };
        let piece =
            range.zip(stored.at.total).map(|((start, end), total)| Box::new(Piece { start, end, total }));
        let (subtask, next, content) =
            (reader_of(&id, 0, context.parallelism), stored.at.next, stored.at.content);
        let record = self
            .files
            .entry(id)
            .or_insert_with_key(|id| stored.record(id, context.clock.wall_us(), self.follows));
        record.set(Part { piece, subtask, done, next, content, event_time_us });
    }

    /// Sets the presence of each file. Returns which entries of the listing are exactly as they were recorded.
    pub(super) fn locate(&mut self, listing: &[Found], scope: &Scope, now_us: i64) -> Vec<bool> {
        let listed: HashMap<u64, usize> = listing.iter().map(|found| found.known.name).zip(0..).collect();
        let taken: HashSet<u64> = self.files.values().map(|record| fnv1a(&*record.url)).collect();
        let mut unchanged = vec![false; listing.len()];
        for (id, record) in &mut self.files {
            let was_here = record.presence == Presence::Here;
            let at = listed.get(&fnv1a(&*record.url)).copied();
            let is_same =
                |at: &usize| !unchanged[*at] && record.metadata == Metadata::listed(&listing[*at].entry);
            if let Some(at) = at.filter(|_| was_here).filter(is_same) {
                unchanged[at] = true;
                continue;
            }
            let (mut is_listed, is_ours) = (at.is_some(), at.is_some() || scope.names(&record.url));
            let is_free = |url: &str| listed.contains_key(&fnv1a(url)) && !taken.contains(&fnv1a(url));
            if !is_ours && let Some(url) = scope.relocated(&record.url, is_free) {
                (record.url, is_listed) = (url, true);
            }
            if !was_here {
                continue;
            }
            record.presence = match is_listed {
                true => Presence::Displaced,
                false if !is_ours && exists(&record.url) => Presence::Excluded,
                false => Presence::Gone(now_us),
            };
            if record.presence == Presence::Gone(now_us) {
                self.changed.push(id.clone());
            }
            // A stop can come between the last rows of a text and the read that finds its end.
            if let [part] = &mut record.parts[..]
                && part.piece.is_none()
                && part.next == record.metadata.size
                && unpacked(&record.url) == &*record.url
            {
                part.done = true;
            }
        }
        unchanged
    }
}

impl Scanner {
    /// Lists everything, and queues what is left to read.
    /// Fails if files cannot be listed, a file that was read has changed, or one that was partly read is gone.
    pub(super) async fn start(
        &mut self,
        positions: Positions,
        saved: Option<&SavedRecords>,
        secrets: &dyn Secrets,
    ) -> Result<()> {
        let listing = self.first_listing(!positions.is_empty()).await?;
        let mut restored = self.restore(positions, saved, &listing, secrets).await?;
        let scope = Scope::new(&self.config, secrets)?;
        let unchanged = restored.locate(&listing, &scope, self.context.clock.wall_us());
        let parallelism = self.context.parallelism.max(1);
        let mut records = Records::new(restored.files, parallelism, saved.is_some());
        (records.event_times, records.has_expired) = (restored.event_times, restored.has_expired);
        for split in restored.changed {
            // Any subtask may have saved a piece.
            let reader = reader_of(&split, 0, parallelism);
            let subtasks = if restored.followed || file_and_range(&split).1.is_some() {
                0..parallelism
            } else {
                reader..reader + 1
            };
            subtasks.for_each(|subtask| records.mark_split(subtask, split.clone()));
        }
        let wanted = wanted_files(&records, &listing);
        *self.shared.records.lock() = records;
        self.expire();
        let mut come = Vec::new();
        for (found, unchanged) in listing.into_iter().zip(unchanged) {
            if unchanged { self.tell(&found) } else { come.push(found) }
        }
        self.decide(come, true).await?;
        self.expect_first_files();
        self.settle();
        self.resume(&wanted, secrets).await?;
        self.complete_fingerprints(&wanted).await;
        Ok(())
    }

    /// After an earlier run, a job's input may have been moved away.
    pub(super) async fn first_listing(&mut self, has_run: bool) -> Result<Vec<Found>> {
        let streaming = self.context.mode == Mode::Streaming;
        let (changes, error) = self.look(streaming || has_run).await;
        error.map_or(Ok(()), Err)?;
        if !streaming
            && let Some((_, error)) = self.locals.iter_mut().find_map(|local| local.unreadable.pop_first())
        {
            return Err(error);
        }
        let mut missing = self.locals.iter().filter_map(Local::missing);
        match missing.find(|url| !(streaming || has_run && may_be_absent(url))) {
            Some(url) => Err(not_found(&url)),
            None => Ok(changes.come),
        }
    }

    /// Reads what any release has saved.
    pub(super) async fn restore(
        &self,
        mut positions: Positions,
        saved: Option<&SavedRecords>,
        listing: &[Found],
        secrets: &dyn Secrets,
    ) -> Result<Restored> {
        if saved.is_none() && has_records(&positions) {
            let why = "the list of files that were read is in a newer format than the cluster uses";
            return Err(Error::bad_input(codes::POSITION_UNREADABLE, why)
                .help("finish upgrading all routers and sidecars"));
        }
        let summaries = Summaries::take(&mut positions)?;
        let mut positions = resume::recall(positions);
        summaries.migrate(self, listing, &mut positions, secrets).await?;
        Restored::read(
            positions,
            saved,
            &self.context,
            self.config.follow && self.context.mode == Mode::Streaming,
        )
    }

    /// Queues the rest of the files that are partly read, before the new ones.
    async fn resume(&self, listed: &HashMap<u64, Arc<SourceFile>>, secrets: &dyn Secrets) -> Result<()> {
        let partial = self.shared.records.lock().partial();
        let subtasks = 0..self.context.parallelism.max(1);
        let new: Vec<usize> = subtasks.clone().map(|n| self.shared.records.lock().queue(n).len()).collect();
        for (id, record) in partial {
            let file = listed.get(&fnv1a(&*record.url)).filter(|_| record.presence == Presence::Here);
            let Some(file) = file else {
                if record.damaged {
                    continue;
                }
                let excluded = record.presence == Presence::Excluded;
                if !excluded || !resume::is_there(&record.url, &self.config.store, secrets).await? {
                    return Err(vanished(&record.url));
                }
                tracing::warn!(file = %record.url, "the path now excludes a partly read file: it is not resumed");
                continue;
            };
            self.queue_rest(&id, &record, file).await?;
        }
        subtasks
            .zip(new)
            .for_each(|(subtask, new)| self.shared.records.lock().queue(subtask).rotate_left(new));
        Ok(())
    }

    pub(super) async fn queue_rest(
        &self,
        id: &Arc<str>,
        record: &Record,
        file: &Arc<SourceFile>,
    ) -> Result<()> {
        let begun: Vec<Piece> =
            record.parts.iter().filter_map(|part| part.piece.as_deref().copied()).collect();
        let splits = resume::splits(file, &self.config, self.context.ordered, &begun).await?;
        let mut records = self.shared.records.lock();
        records.update(id, |record| record.damaged = false);
        records.enqueue(id, file, splits, self.context.ordered);
        Ok(())
    }

    /// Reads finished files that have no fingerprint, so that they are recognized when they are touched or compressed.
    async fn complete_fingerprints(&self, listed: &HashMap<u64, Arc<SourceFile>>) {
        let lacking: Vec<(Arc<str>, Arc<SourceFile>)> = {
            let records = self.shared.records.lock();
            let lacking = records
                .all()
                .filter(|(_, record)| record.presence == Presence::Here && lacks_fingerprint(record));
            lacking
                .filter_map(|(id, record)| Some((id.clone(), listed.get(&fnv1a(&*record.url))?.clone())))
                .collect()
        };
        let (mut files, mut bytes) = COMPLETED;
        for (id, file) in lacking {
            if files == 0 || file.size > bytes {
                continue;
            }
            // Without one, the file is still recognized by its metadata.
            let Ok(Some((length, sum))) = measure(&file, &self.config, None).await else { continue };
            (files, bytes) = (files - 1, bytes - file.size);
            self.shared.records.lock().update(&id, |record| {
                (record.parts[0].next, record.parts[0].content) = (length, Some(Content::of_whole(sum)));
            });
        }
    }
}

fn lacks_fingerprint(record: &Record) -> bool {
    matches!(&record.parts[..], [part] if part.done && part.piece.is_none() && part.content.is_none())
}

/// The listed files that a start may have to open for a record, by the hash of their URL: all but those whose
/// record is complete.
fn wanted_files(records: &Records, listing: &[Found]) -> HashMap<u64, Arc<SourceFile>> {
    let is_complete = |record: &Record| record.whole().is_some() && !lacks_fingerprint(record);
    if records.all().all(|(_, record)| is_complete(record)) {
        return HashMap::new();
    }
    let record = |found: &Found| records.named(found.known.name).and_then(|id| records.get(&id));
    let wanted = listing.iter().filter(|found| !record(found).is_some_and(is_complete));
    wanted.map(|found| (found.known.name, found.file())).collect()
}

fn has_records(positions: &Positions) -> bool {
    positions.keys().any(|split| RecordsSplit::parse(split).is_some())
}

/// Whether a path that does not exist is an empty input: a prefix in an object store, or the name of a file in an
/// existing folder. A missing folder is more likely a disk that is not mounted.
pub(crate) fn may_be_absent(url: &str) -> bool {
    let is_file =
        |path: &str| by_name(path).0.is_some() && Path::new(path).parent().is_some_and(Path::is_dir);
    url.strip_prefix("file://").is_none_or(|path| is_file(path) || is_file(&unescape(path)))
}

/// Whether a file that the paths do not match still exists. Objects in a store are assumed to.
pub(super) fn exists(url: &str) -> bool {
    url.strip_prefix("file://").is_none_or(|path| Path::new(&unescape(path)).exists())
}

fn unreadable(split: &str) -> Error {
    Error::corrupt(codes::POSITION_UNREADABLE, "a restored position cannot be read").in_split(split)
}
