//! Decides for each listed file whether a record matches it. If none does, the file is new.
//!
//! Metadata decides where it can. Otherwise the content is compared, but only with files that this one can have
//! come from: equal content under another name and date is another file.

use std::sync::Arc;

use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::hash::fnv1a;
use conveyor_model::plan::Mode;
use conveyor_model::{Error, Result};

use super::Found;
use super::record::{Metadata, Part, Presence, Record};
use super::scan::Scanner;
use crate::base::config::{FileFormat, OnReplace, SourceConfig};
use crate::base::folder;
use crate::base::listing::SourceFile;
use crate::base::store::file_changed;
use crate::codes;
use crate::read::fingerprint::{Content, holds, last_name, measure, twins, unpacked};
use crate::read::identity::{GONE, prefix};
use crate::read::split::Split;
use crate::read::{self, quarantine, sniff, tables};

/// What a file turns out to be.
enum Verdict {
    /// A record matches it.
    Known,
    /// None does, and whether the file has stopped changing.
    Unknown { settled: bool },
    /// It cannot be decided yet.
    Later,
}

impl Scanner {
    /// Matches files with the records, and queues those that are new. Renamed files are found first, since they free
    /// their old names. At the `first` scan, files that may still be being written are compared too.
    ///
    /// # Errors
    /// The first error of any file, such as `file-changed`. That file stays undecided; all others are decided.
    pub(super) async fn decide(&mut self, come: Vec<Found>, first: bool) -> Result<()> {
        let mut come: Vec<(Arc<SourceFile>, Found)> =
            come.into_iter().map(|found| (found.file(), found)).collect();
        come.sort_unstable_by(|a, b| a.0.url.cmp(&b.0.url));
        for by_node in [true, false] {
            come.retain(|(file, found)| {
                let known = self.match_metadata(file, by_node);
                if known {
                    self.tell(found);
                }
                !known
            });
        }
        self.denied.clear();
        let files: Vec<_> = come.iter().map(|(file, _)| file.clone()).collect();
        let was_read = |url: &str| self.shared.records.lock().get(url).is_some();
        let is_first_read = self.shared.records.lock().all().next().is_none();
        let reading = tables::Reading { mode: self.context.mode, is_first_read, was_read: &was_read };
        let uncommitted = tables::check(&files, &self.config, reading).await;
        let waiting = come
            .extract_if(.., |(file, _)| uncommitted.as_ref().map_or(true, |urls| urls.contains(&file.url)));
        self.undecided.extend(waiting.map(|(_, found)| found));
        uncommitted?;
        let (mut unknown, mut error) = (Vec::new(), None);
        for (file, found) in come {
            match self.match_content(&file, found.entry.is_copy(), first).await {
                Ok(Verdict::Known) => self.tell(&found),
                Ok(Verdict::Unknown { settled }) => unknown.push((file, found, settled)),
                Ok(Verdict::Later) => self.undecided.push(found),
                Err(e) => {
                    // The next scan finds a file that has just changed or moved.
                    let moved = self.context.mode == Mode::Streaming && GONE.contains(&e.code());
                    error = error.or((!moved).then_some(e));
                    self.undecided.push(found);
                }
            }
        }
        for (file, found, settled) in unknown {
            match self.admit(&file, settled).await {
                Ok(true) => self.tell(&found),
                admitted => {
                    error = error.or(admitted.err());
                    self.undecided.push(found);
                }
            }
        }
        error.map_or(Ok(()), Err)
    }

    /// Only updates the records of files that were renamed, moved, touched, compressed or appended to.
    pub(super) async fn recognize(&mut self, mut come: Vec<&Found>) -> Result<()> {
        for by_node in [true, false] {
            come.retain(|found| !self.match_metadata(&found.file(), by_node));
        }
        for found in come {
            let file = found.file();
            if let Verdict::Known = self.match_content(&file, found.entry.is_copy(), true).await? {
                continue;
            }
            for (id, record) in self.candidates(&file, false) {
                if let [read] = &record.parts[..]
                    && record.presence != Presence::Here
                    && extends(&file, read, &self.config).await
                {
                    self.shared.records.lock().attach(&id, &file);
                    break;
                }
            }
        }
        Ok(())
    }

    /// Matches a missing file of the same length and date: the same file on the disk, or one at the same URL.
    fn match_metadata(&self, file: &Arc<SourceFile>, by_node: bool) -> bool {
        let now = Metadata::of(file);
        let matches = |record: &Record| {
            let (before, named) = (&record.metadata, record.url == file.url);
            let is_it = match by_node {
                true => before.same_node(&now) && (named || now.node != 0 && before.node != 0),
                // As after a copy to another disk. Where names are reused, the content has to decide.
                false => {
                    named
                        && record.presence == Presence::Displaced
                        && self.overwrites.on_replace(&file.url) == OnReplace::Error
                }
            };
            is_it && !record.damaged && record.presence != Presence::Here && before.same_version(&now)
        };
        let mut records = self.shared.records.lock();
        let ids = records.with_keys(&now.keys(&file.url)[..2]);
        let is_outdated = self.overwrites.outdated(&file.url, &records);
        let id = ids
            .iter()
            .find(|id| records.get(id).is_some_and(|record| matches(record) && !is_outdated(record)));
        id.inspect(|id| records.attach(id, file)).is_some()
    }

    /// The records that a file may belong to, the likeliest first. A copy may have any name.
    fn candidates(&self, file: &SourceFile, is_copy: bool) -> Vec<(Arc<str>, Record)> {
        let (now, records) = (Metadata::of(file), self.shared.records.lock());
        let mut ids = records.with_keys(&now.keys(&file.url));
        // A record may have been made without creation times.
        ids.extend(records.with_keys(&Metadata { node: 0, ..now }.keys(&file.url)[1..2]));
        // A compressor removes the original only when the copy is complete.
        ids.extend(twins(&file.url).into_iter().filter_map(|name| records.named(name)));
        ids.sort_unstable();
        ids.dedup();
        let is_related = |record: &&Record| {
            let before = &record.metadata;
            let has_fingerprint = || record.parts.iter().any(|part| part.content.is_some());
            let renamed =
                is_copy && now.has_precise_date() && record.presence != Presence::Here && has_fingerprint();
            let moved = before.modified_us == now.modified_us
                && (renamed || last_name(&record.url) == last_name(&file.url));
            unpacked(&record.url) == unpacked(&file.url)
                || before.same_node(&now)
                    && (now.node != 0 && before.node != 0 || before.inode != 0 && before.same_version(&now))
                || moved && record.presence != Presence::Excluded
        };
        let related =
            ids.iter().filter_map(|id| Some((id.clone(), records.get(id).filter(is_related)?.clone())));
        let is_outdated = self.overwrites.outdated(&file.url, &records);
        let mut related: Vec<(Arc<str>, Record)> =
            related.filter(|(_, record)| !is_outdated(record)).collect();
        related.cold_sort_by_key(|(_, record)| {
            (
                record.presence == Presence::Here,
                record.url != file.url,
                last_name(&record.url) != last_name(&file.url),
                record.presence != Presence::Displaced,
            )
        });
        related
    }

    async fn match_content(&mut self, file: &Arc<SourceFile>, is_copy: bool, first: bool) -> Result<Verdict> {
        let streaming = self.context.mode == Mode::Streaming;
        if streaming
            && let Err(e) = folder::open(file).await
            && e.code() == codes::FILE_NOT_ACCESSIBLE
        {
            self.denied.insert(file.url.clone(), quarantine::reason(&e));
            return Ok(Verdict::Later);
        }
        // Objects in a store appear atomically.
        let settled = !(streaming && file.store.local)
            || self.settling.is_quiescent(file, &self.config, &*self.context.clock).await?;
        if !settled && !first {
            return Ok(Verdict::Later);
        }
        let mut candidates = self.candidates(file, is_copy);
        // A second name of an unfinished file waits until that one is read or gone.
        let is_busy = |(id, record): &(Arc<str>, Record)| {
            let is_queued = self.shared.records.lock().is_in_progress(id);
            record.presence == Presence::Here && (is_queued || first && record.whole().is_none())
        };
        if streaming && candidates.iter().any(is_busy) {
            return Ok(Verdict::Later);
        }
        candidates.retain(|(_, record)| record.presence != Presence::Here || record.whole().is_some());
        let Some((id, record)) = same_content(candidates, file, &self.config).await? else {
            return Ok(Verdict::Unknown { settled });
        };
        match record.presence {
            Presence::Here => self.shared.records.lock().add_copy(&id, file),
            _ => self.shared.records.lock().attach(&id, file),
        }
        if record.damaged && !first {
            self.queue_rest(&id, &record, file).await?;
        }
        Ok(Verdict::Known)
    }

    /// Queues a file that no record matches, unless it is being compressed. False if it has to wait.
    async fn admit(&mut self, file: &Arc<SourceFile>, settled: bool) -> Result<bool> {
        let on_replace = self.overwrites.on_replace(&file.url);
        let mut earlier = self.candidates(file, false);
        for (_, record) in earlier.iter().filter(|_| on_replace == OnReplace::Error) {
            if has_grown(record, file, &self.config).await {
                return Err(replaced(&file.url));
            }
        }
        earlier.retain(|(_, record)| record.url == file.url);
        for (id, record) in earlier.iter().filter(|(_, record)| record.presence == Presence::Displaced) {
            if record.whole().is_none() {
                // Its reader may have all of it in memory, and otherwise reports the change itself.
                let waits = on_replace == OnReplace::Read && self.shared.records.lock().is_in_progress(id);
                return if waits { Ok(false) } else { Err(file_changed(&file.url)) };
            }
            if on_replace == OnReplace::Error {
                return Err(replaced(&file.url));
            }
        }
        if !settled {
            return Ok(false);
        }
        if self.is_being_compressed(file).await? {
            // It gets no record, so it is examined again when it changes and at each start.
            tracing::warn!(file = %file.url, "a compressed file is left out while it is incomplete or equal to the original next to it");
            return Ok(true);
        }
        let ordered = self.context.ordered;
        let splits = match read::splits(file, &self.config, ordered).await {
            // The subtask that opens it reports or skips it.
            Err(e) if quarantine::is_content_error(&e) => vec![Split::whole(file)],
            Err(e) if self.context.mode == Mode::Streaming && GONE.contains(&e.code()) => return Ok(false),
            splits => splits?,
        };
        if !earlier.is_empty() && on_replace == OnReplace::Error {
            tracing::warn!(file = %file.url, "a new file has the name of one that was read and removed: its rows are added, and those of the earlier file stay");
        }
        let mut records = self.shared.records.lock();
        self.overwrites.mark_earlier(&file.url, &mut records);
        let id = records.new_id(&file.url, file);
        records.enqueue(&id, file, splits, ordered);
        Ok(true)
    }

    /// Whether a file is incomplete or equal to its original, which is still here, as while `gzip` runs.
    async fn is_being_compressed(&self, file: &Arc<SourceFile>) -> Result<bool> {
        let original = unpacked(&file.url);
        let has_original = self.shared.records.lock().named(fnv1a(original)).is_some();
        if original == &*file.url || !has_original {
            return Ok(false);
        }
        let unread = self.shared.records.lock().unfinished(original);
        // An object appears whole, so one that cannot be read is damaged.
        Ok(match (measure(file, &self.config, None).await?.filter(|_| file.size > 0), unread) {
            (Some(found), Some(unread)) => {
                measure(&unread, &self.config, Some(&[found.0])).await? == Some(found)
            }
            (found, _) => found.is_none() && file.store.local,
        })
    }
}

/// Whether a file is one that was read, and was then appended to and renamed or compressed.
async fn has_grown(record: &Record, file: &Arc<SourceFile>, config: &SourceConfig) -> bool {
    let is_related = file.node != 0 && record.metadata.node == file.node
        || twins(&file.url).contains(&fnv1a(&*record.url));
    let Some(read) = record.whole().filter(|read| is_related && read.next > 0) else { return false };
    extends(file, &read, config).await
}

/// Whether a text file has what was read of a part, and more.
async fn extends(file: &Arc<SourceFile>, read: &Part, config: &SourceConfig) -> bool {
    let Ok(FileFormat::Text(_, how)) = sniff::format_of(file, config).await else { return false };
    let found = prefix(file, how, config.limits(), read.next).await;
    found.is_ok_and(|found| found.more && Some(found.content) == read.content)
}

/// The first of these records whose content a file has.
async fn same_content(
    candidates: Vec<(Arc<str>, Record)>,
    file: &Arc<SourceFile>,
    config: &SourceConfig,
) -> Result<Option<(Arc<str>, Record)>> {
    let fingerprint = |record: &Record| {
        let whole = record.whole()?;
        Some(([whole.next, record.metadata.size], whole.content.and_then(Content::whole)?))
    };
    let known: Vec<Option<([u64; 2], u64)>> =
        candidates.iter().map(|(_, record)| fingerprint(record)).collect();
    let lengths: Vec<u64> = known.iter().flatten().flat_map(|(lengths, _)| *lengths).collect();
    let found = if lengths.is_empty() { None } else { measure(file, config, Some(&lengths)).await? };
    for ((id, record), known) in candidates.into_iter().zip(known) {
        let same = match known {
            Some((lengths, sum)) => found.is_some_and(|found| lengths.contains(&found.0) && found.1 == sum),
            None => continues(&record, file, config).await?,
        };
        if same {
            return Ok(Some((id, record)));
        }
    }
    Ok(None)
}

/// Whether a file has what was read of a record that has no fingerprint of its whole content.
pub(super) async fn continues(
    record: &Record,
    file: &Arc<SourceFile>,
    config: &SourceConfig,
) -> Result<bool> {
    let (before, now) = (&record.metadata, Metadata::of(file));
    let known: Vec<_> = record.parts.iter().filter(|part| part.content.is_some()).collect();
    if known.is_empty() {
        let compressed =
            twins(&file.url).contains(&fnv1a(&*record.url)) && before.modified_us == now.modified_us;
        // Positions of 0.1.0 have no inode either, and must survive a copy that changes the dates.
        let released = (before.node, before.inode, before.size) == (0, 0, now.size)
            && record.presence == Presence::Displaced
            && config.on_replace == OnReplace::Error;
        return Ok(before.same_version(&now) || compressed || released && record.url == file.url);
    }
    for part in known {
        if !holds(file, config, &record.progress(part), part.done).await? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The error for other content under the name of a file that was read.
fn replaced(url: &str) -> Error {
    file_changed(url).help(
        "if it is a correction or a complete new export, add `--reset`, which reads all input again (a job \
         moves the rows that it has appended to the trash, unless it has `onReset: keep`). If it grows or is rotated, set `follow: true`. If each \
         file of this name has only new rows, or only rows to upsert, set `onReplace: read` next to `path`",)
}
