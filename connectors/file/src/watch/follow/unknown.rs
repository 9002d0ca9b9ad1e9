//! Decides whether a file without a record is a copy of a followed one, a new log, or neither.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use conveyor_model::Result;
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::hash::fnv1a;

use super::names::{is_shifted, origins};
use super::{Id, LogSource};
use crate::base::decompress::Compression;
use crate::base::folder;
use crate::base::listing::SourceFile;
use crate::base::store::{file_changed, unescape};
use crate::read::fingerprint::{last_name, unpacked};
use crate::read::identity::{HEAD, Prefix, SignatureWindow, begins};
use crate::watch::record::{Log, Part, Presence, Record};

/// The logs that the paths match, by [`Log::live`].
pub(super) type Logs = HashMap<Arc<str>, Log>;

/// A listed file that is not matched yet.
pub(super) struct Unknown {
    pub(super) file: SourceFile,
    /// The URL by which the paths match it.
    pub(super) name: Option<Arc<str>>,
    /// Its [`origins`], and whether its own folder has none of them.
    pub(super) origins: Vec<String>,
    pub(super) alone: bool,
    /// It is compressed, and the name without compression exists too.
    pub(super) has_original: bool,
    /// An earlier scan has left out this version.
    pub(super) examined: bool,
    /// A comparison has failed in this scan.
    pub(super) failed: bool,
    /// Its record, if it has one but has delivered no rows.
    pub(super) id: Option<Id>,
    pub(super) head: Option<SignatureWindow>,
}

impl Unknown {
    pub(super) fn hash(file: &SourceFile) -> u64 {
        fnv1a(&*file.url) ^ folder::version(file.size, file.modified_us)
    }

    /// Whether rotation or compression gives this name to the file at `url`.
    pub(super) fn succeeds(&self, url: &str) -> bool {
        let is_origin = |origin: &String| origin == url || self.alone && last_name(origin) == last_name(url);
        let is_twin = *self.file.url != *url && unpacked(&self.file.url) == unpacked(url);
        is_twin || self.origins.iter().any(is_origin) || is_shifted(url, &self.file.url)
    }
}

/// Identifies the folder of a local file; 0 if unknown.
fn folder_node(url: &str) -> u64 {
    let path = url.strip_prefix("file:///").and_then(|path| path.rsplit_once('/'));
    path.and_then(|(path, _)| folder::Entry::of_folder(&unescape(path))).map_or(0, |entry| entry.node())
}

impl LogSource {
    /// How long an unknown file has been unchanged, in microseconds.
    pub(super) fn rest_us(&mut self, file: &SourceFile) -> i64 {
        let clock = &*self.scanner.context.clock;
        let seen_us = self.scanner.settling.seen_us(&Arc::new(file.clone()), clock) as i64;
        seen_us.max(clock.wall_us().saturating_sub(file.modified_us.max(file.born_us)))
    }

    /// Admits the files that the paths match, and the generations of their logs that were rotated out of them.
    pub(super) async fn admit_all(&mut self, mut unknown: Vec<Unknown>, mut logs: Logs) -> Result<()> {
        self.present.values_mut().for_each(|state| state.limit = u64::MAX);
        self.scanner.settling.keep_only(&unknown.iter().map(|new| new.file.url.clone()).collect());
        let hashes: HashSet<u64> = unknown.iter().map(|new| Unknown::hash(&new.file)).collect();
        self.examined.retain(|hash, _| hashes.contains(hash));
        let mut newest = HashMap::<String, i64>::new();
        for new in unknown.iter().filter(|new| new.name.is_none()) {
            for origin in &new.origins {
                newest.insert(
                    origin.clone(),
                    new.file.modified_us.max(newest.get(origin).copied().unwrap_or(0)),
                );
            }
        }
        let since_us = |live: &str| Some(newest.get(live).copied().unwrap_or(0));
        self.set_first_sight(&newest, &mut logs);
        for new in unknown.iter_mut().filter(|new| !new.failed) {
            let (hash, url) = (Unknown::hash(&new.file), new.file.url.clone());
            if let Some(reason) = self.examined.get(&hash) {
                self.scanner.denied.extend(reason.clone().map(|reason| (url, reason)));
                continue;
            }
            let own = new.name.clone().map(|name| Log {
                name,
                since_us: since_us(&url),
                folder: folder_node(&url),
                live: url,
                ..Log::default()
            });
            let Some(log) = self.log_of(new, &logs).or(own) else {
                self.examined.insert(hash, None);
                continue;
            };
            logs.entry(log.live.clone()).or_insert_with(|| log.clone());
            if let Err(error) = self.admit(new, log).await {
                self.postpone(new, error)?;
            }
        }
        Ok(())
    }

    /// Excludes the unmatched generations, up to the `newest`, of each log that is first seen in its folder.
    fn set_first_sight(&self, newest: &HashMap<String, i64>, logs: &mut Logs) {
        let mut records = self.records();
        let named =
            self.present.iter().filter(|(_, state)| !state.detached).filter_map(|(id, _)| records.get(id));
        // The folder of any other log may be an empty mount point.
        let seen =
            named.map(|record| record.log().live.clone()).chain(newest.keys().map(|live| Arc::from(&**live)));
        let seen: HashSet<Arc<str>> = seen.collect();
        let nodes: HashMap<&str, u64> = seen.iter().map(|live| (&**live, folder_node(live))).collect();
        let node = |log: &Log| nodes.get(&*log.live).copied().filter(|node| *node != 0).unwrap_or(log.folder);
        let is_stale = |log: &Log| log.since_us.is_none() || node(log) != log.folder;
        let stale: Vec<Id> =
            records.all().filter(|(_, record)| is_stale(record.log())).map(|(id, _)| id.clone()).collect();
        for id in stale {
            records.update(&id, |record| {
                let log = record.log.get_or_insert_default();
                let since_us = log.since_us.filter(|_| log.folder == 0).or(newest.get(&*log.live).copied());
                (log.since_us, log.folder) = (since_us.or(Some(0)), node(log));
                if let Some(known) = logs.get_mut(&log.live) {
                    (known.since_us, known.folder) = (known.since_us.max(log.since_us), log.folder);
                }
            });
        }
    }

    /// The known log of which a file is a generation that is to be read.
    fn log_of(&self, new: &Unknown, logs: &Logs) -> Option<Log> {
        if let Some(id) = &new.id {
            return Some(self.record(id).log().clone());
        }
        // `worker-2.log` is a generation of `worker.log` only if that log is known to be rotated to such names.
        let is_numbered = |record: &Record, live: &String| {
            *record.log().live == **live
                && !record.url.starts_with(live)
                && origins(&record.url).contains(live)
        };
        let is_rotation = |live: &&String| {
            logs.contains_key(live.as_str())
                && (new.file.url.starts_with(*live)
                    || self.records().all().any(|(_, record)| is_numbered(record, live)))
        };
        let log = logs.get(new.origins.iter().find(is_rotation).map_or(&*new.file.url, String::as_str))?;
        (new.name.is_some() || Some(new.file.modified_us) > log.since_us).then(|| log.clone())
    }

    /// Gives a file a record, unless it has to wait.
    async fn admit(&mut self, new: &Unknown, log: Log) -> Result<()> {
        let file = &new.file;
        let is_plain = self.scanner.config.compression_of(&file.url) == Compression::None;
        if !is_plain && file.store.local {
            // Outside the paths its date decides, which a compressor sets last.
            let is_young = self.rest_us(file) < (self.scanner.config.poll_interval * 1000) as i64;
            if file.size == 0 || new.has_original && (is_young || new.name.is_none()) {
                return Ok(());
            }
        }
        let mut repeated = None;
        if file.store.local && file.size > 0 {
            // An incomplete file cannot be compared.
            let head = self.prefix(file, if is_plain { HEAD } else { u64::MAX }).await?;
            for (id, is_related) in self.originals(new, &head.window) {
                let is_young = self.rest_us(file) < self.patience_us();
                let copy = if is_related || is_young { self.copied(&id, file, &head).await? } else { None };
                let Some(copy) = copy else { continue };
                let next = self.record(&id).at().next;
                if is_related && copy.length <= next {
                    repeated = Some(copy);
                    break;
                }
                if is_young
                    && is_plain
                    && copy.length >= next
                    && unpacked(&self.present[&id].file.url) == &*self.present[&id].file.url
                {
                    // If the log is truncated next, its position has to lie within the copy.
                    self.state(&id).limit = copy.length.min(self.present[&id].limit);
                }
                return Ok(());
            }
            if repeated.is_none() && self.is_restored(file, &head.window) {
                let read = self.prefix(file, u64::MAX).await?;
                self.begin(new, Log { copy: false, ..log }, &read);
                return Ok(());
            }
        }
        self.begin(new, Log { copy: repeated.is_some(), ..log }, &repeated.unwrap_or_default());
        Ok(())
    }

    /// Records a file whose beginning counts as `read`.
    fn begin(&mut self, new: &Unknown, log: Log, read: &Prefix) {
        let id = new
            .id
            .clone()
            .unwrap_or_else(|| self.records().new_id(new.name.as_ref().unwrap_or(&log.name), &new.file));
        let parts = vec![Part { done: log.copy, ..Part::finished(0, read.length, Some(read.content)) }];
        let log = Some(Box::new(Log { marks: read.window.marks(), ..log }));
        self.attach(&id, Record { parts, log, ..Record::new(&new.file) }, &new.file, new.name.as_ref());
    }

    /// Whether a file is a backup of the log that it replaced: older, shorter, and with the same first bytes.
    fn is_restored(&self, file: &SourceFile, head: &SignatureWindow) -> bool {
        let is_later = |record: &Record| {
            let at = record.at();
            file.modified_us < at.modified_us
                && file.size < at.next
                && at.marks.have_head()
                && head.fits(&at.marks.head())
        };
        self.records()
            .all()
            .any(|(_, record)| record.url == file.url && record.log().live == file.url && is_later(record))
    }

    /// The present files of which this may be a copy, each with whether the names say so.
    fn originals(&self, new: &Unknown, head: &SignatureWindow) -> Vec<(Id, bool)> {
        let (file, is_packed) = (&new.file, unpacked(&new.file.url) != &*new.file.url);
        let original = |(id, record): (&Id, &Record)| {
            let of = &self.present.get(id).filter(|_| record.log().live != file.url)?.file;
            let is_twin = unpacked(&of.url) == unpacked(&file.url);
            let succeeds = new.succeeds(&of.url) || is_packed && file.modified_us == of.modified_us;
            let marks = record.log().marks;
            let begins_alike =
                || (is_packed || file.size <= of.size) && marks.have_head() && head.fits(&marks.head());
            if !(is_twin || unpacked(&of.url) == &*of.url) || !(succeeds || begins_alike()) {
                return None;
            }
            // A compressor deletes its input, and its output may get a date from before that input was made.
            let is_there = || {
                folder::Entry::now(&folder::on_disk(of.path.as_ref()))
                    .is_ok_and(|now| now.is_some_and(|now| now.inode == record.metadata.inode))
            };
            let is_compressed = is_packed && (self.present[id].detached || !is_there());
            // Some compressors round the date down to a second.
            let modified_us = file.modified_us + if file.modified_us % 1_000_000 == 0 { 999_999 } else { 0 };
            let is_older =
                file.born_us < of.born_us || !is_compressed && modified_us < of.born_us.min(of.modified_us);
            let is_related = is_compressed
                || succeeds && (is_packed || last_name(&file.url).starts_with(last_name(&of.url)));
            (is_twin || !is_older).then(|| (id.clone(), is_related))
        };
        let mut all: Vec<_> = self
            .records()
            .all()
            .filter(|(_, record)| record.presence == Presence::Here)
            .filter_map(original)
            .collect();
        all.cold_sort_by_key(|(_, is_related)| !is_related);
        all
    }

    /// All of a file that begins with `head`, if it is a prefix of a present one.
    async fn copied(&mut self, id: &Id, file: &SourceFile, head: &Prefix) -> Result<Option<Prefix>> {
        let (original, at) = (self.open_file(id).await?, self.record(id).at());
        if self.prefix(&original, head.length.min(HEAD)).await?.window.fits(&head.window.marks().head()) {
            let copy = self.prefix(file, u64::MAX).await?;
            let found = self.prefix(&original, copy.length).await?;
            if (found.length, found.content) == (copy.length, copy.content) {
                return Ok(Some(copy));
            }
        }
        // A difference proves nothing if the log has been truncated since the listing.
        let is_plain = self.scanner.config.compression_of(&original.url) == Compression::None;
        let is_truncated = is_plain && !begins(&original, &at).await? || self.end_lost_record(id).await;
        if is_truncated { Err(file_changed(&original.url)) } else { Ok(None) }
    }
}
