//! A look at the files that are there: which of them are logs that are known, and which are new.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;

use conveyor_model::{Result, SplitState};

use super::older::Pauses;
use super::{Done, Log, LogSource};
use crate::base::config::FileFormat;
use crate::base::decompress::Compression;
use crate::base::listing::{self, SourceFile};
use crate::base::store::store_error;
use crate::read;
use crate::read::identity::{self, LogMatch};
use crate::read::split::{Progress, Split, url_of};
use crate::watch::quiescence::OPEN_END;

type Files = BTreeMap<Arc<str>, Arc<SourceFile>>;

impl LogSource {
    /// Lists the files, finds the logs that are known among them, and begins what is new.
    ///
    /// # Errors
    /// When the files cannot be listed or read.
    pub(super) async fn look(&mut self) -> Result<()> {
        let mut free = self.list().await?;
        self.next_look_us = self.context.clock.monotonic_us() + self.config.poll_interval * 1000;
        let mut lost = Vec::new();
        for id in self.logs.keys().cloned().collect::<Vec<_>>() {
            if !self.stays(&id, &mut free).await? {
                lost.push(id);
            }
        }
        // One of which more was read is known more surely.
        lost.sort_by_key(|id| Reverse(self.logs.get(id).map_or(0, |log| log.at.next)));
        for id in lost {
            if !self.moves(&id, &mut free).await? {
                self.misses(&id).await?;
            }
        }
        self.packing.keep(&free);
        self.copies.keep(&free);
        for file in free.into_values() {
            if !self.waits(&file).await? {
                self.begins(&file).await?;
            }
        }
        Ok(())
    }

    async fn list(&mut self) -> Result<Files> {
        let mut files = Files::new();
        for location in &self.locations {
            match listing::list(location).await {
                Ok(listed) => files.extend(listed.into_iter().map(|f| (f.url.clone(), Arc::new(f)))),
                Err(e) if e.code() == "file-not-found" => {}
                Err(e) => return Err(e),
            }
        }
        self.listed = files.clone();
        self.one_name(&mut files);
        Ok(files)
    }

    /// Leaves out the other names of files that have several. Those of which the system gives the same number are looked at closely.
    fn one_name(&self, files: &mut Files) {
        let places: BTreeSet<&str> = self.logs.values().filter_map(|log| log.place.as_deref()).collect();
        let mut numbers: BTreeMap<String, Vec<Arc<str>>> = BTreeMap::new();
        for (url, file) in files.iter().filter(|(_, file)| file.store.local) {
            numbers.entry(file.inode().unwrap_or_default().to_owned()).or_default().push(url.clone());
        }
        for mut names in numbers.into_values().filter(|names| names.len() > 1) {
            names.sort_by_key(|url| !places.contains(&**url));
            let mut disks = BTreeSet::new();
            for url in names {
                let path = std::path::Path::new("/").join(files[&url].path.as_ref());
                if std::fs::metadata(path).is_ok_and(|data| !disks.insert(data.dev())) {
                    files.remove(&url);
                }
            }
        }
    }

    /// What a file is to a log, and the file under the name that the log's rows are known by.
    async fn compare(&mut self, id: &str, file: &SourceFile) -> Result<(LogMatch, Arc<SourceFile>)> {
        let file = Arc::new(SourceFile { url: url_of(id).into(), ..file.clone() });
        let Some(log) = self.logs.get(id) else { return Ok((LogMatch::Other, file)) };
        let (format, named) = (file.format(&self.config)?, log.place == Some(file.place()));
        Ok((identity::compare(&file, &format, self.config.limits(), &log.at, named).await?, file))
    }

    /// Takes a log's file out of `free` if it lies where it lay. False if it does not.
    async fn stays(&mut self, id: &Arc<str>, free: &mut Files) -> Result<bool> {
        let Some(log) = self.logs.get_mut(id) else { return Ok(true) };
        let Some(now) = log.place.as_ref().and_then(|place| free.get(place)).cloned() else {
            return Ok(false);
        };
        if log.file.as_ref().is_some_and(|before| before.same(&now) && before.inode() == now.inode()) {
            free.remove(&now.url);
            return Ok(true);
        }
        if log.at.next == 0 {
            // Nothing was read by which it could be known. The file may be another log by now, or a copy of one: it is begun
            // again if none of them takes it.
            (log.place, log.file, log.reader) = (None, None, None);
            return Ok(true);
        }
        let (likeness, file) = self.compare(id, &now).await?;
        let known = matches!(likeness, LogMatch::Same | LogMatch::Read);
        if known {
            free.remove(&now.url);
            self.lies(id, file, likeness).await?;
        }
        Ok(known)
    }

    /// Finds a log under another name. False if it has none.
    async fn moves(&mut self, id: &Arc<str>, free: &mut Files) -> Result<bool> {
        let Some(log) = self.logs.get_mut(id) else { return Ok(true) };
        // An object store renames nothing.
        let mut others: Vec<_> = free.values().filter(|file| file.store.local).cloned().collect();
        if log.at.next == 0 {
            // Half a line, and somewhere else by now: it is begun there.
            for other in others {
                if let Some(reader) = &mut log.reader
                    && reader.moved(&other).await?
                {
                    self.logs.remove(id);
                    return Ok(true);
                }
            }
            return Ok(false);
        }
        // The one that looks like it is mostly the one, and the others need not be read.
        others.sort_by_key(|file| !log.at.fits(file));
        for other in others {
            let (likeness, file) = self.compare(id, &other).await?;
            if matches!(likeness, LogMatch::Same | LogMatch::Read) {
                free.remove(&other.url);
                self.lies(id, file, likeness).await?;
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Notes where a log lies, and has it read on.
    async fn lies(&mut self, id: &Arc<str>, file: Arc<SourceFile>, likeness: LogMatch) -> Result<()> {
        let Some(log) = self.logs.get_mut(id) else { return Ok(()) };
        log.place = Some(file.place());
        log.lost_us = None;
        log.sought = false;
        // A reader holds its file open. What it holds is another one where the log was copied or compressed.
        if let Some(reader) = &mut log.reader {
            match log.at.next > 0 && reader.moved(&file).await? {
                true => reader.grown(file.size),
                false => log.reader = None,
            }
        }
        log.file = Some(file.clone());
        match likeness {
            LogMatch::Read => {
                log.reader = None;
                let split = Split::whole(&file);
                log.at = Progress { marks: log.at.marks, ..Progress::of(&split, log.at.next) };
                log.note(&split, Done::Ended);
            }
            _ => self.queue(id),
        }
        Ok(())
    }

    /// No file that the path names is this log: what is left of it is read while somebody holds it open, or from a file beside.
    async fn misses(&mut self, id: &Arc<str>) -> Result<()> {
        let now_us = self.context.clock.monotonic_us();
        let patience_us = self.patience_us();
        let Some(log) = self.logs.get_mut(id) else { return Ok(()) };
        log.place = None;
        let since_us = *log.lost_us.get_or_insert(now_us);
        let rested = now_us - since_us >= patience_us;
        if let Some(reader) = &mut log.reader {
            match reader.follow_unlinked().await? {
                Some(true) => log.lost_us = Some(now_us),
                // Whoever writes a log may go on for a while after it was renamed.
                Some(false) if !rested => return Ok(()),
                Some(false) => reader.stop_following(),
                None => log.reader = None,
            }
        }
        if log.reader.is_some() {
            self.queue(id);
            return Ok(());
        }
        if !log.sought {
            log.sought = true;
            return self.seek(id).await;
        }
        let newest = identity::generation(id).is_some_and(|(url, n)| self.newest(url) == Some(n));
        // The newest tells that its name was taken before.
        if rested && !newest || self.logs.get(id).is_some_and(|log| log.at.next == 0) {
            self.logs.remove(id);
        }
        Ok(())
    }

    /// Looks for the rest of a log whose name another file has taken, among those beside it that the path does not name.
    async fn seek(&mut self, id: &Arc<str>) -> Result<()> {
        let Some(log) = self.logs.get_mut(id).filter(|log| !log.state.done) else { return Ok(()) };
        log.state.done = true;
        let replaced =
            self.listed.get(url_of(id)).filter(|file| file.store.local && log.at.next > 0).cloned();
        for other in beside(replaced).await? {
            if self.listed.contains_key(&other.url) {
                continue;
            }
            match self.compare(id, &other).await? {
                (LogMatch::Same, file) if self.ends(id, &file).await? => return Ok(()),
                (LogMatch::Read, _) => return Ok(()),
                _ => {}
            }
        }
        let position = self.logs.get(id).map_or(0, |log| log.at.next);
        tracing::warn!(file = %id, position, "a followed file is gone; what it held behind this position is not read");
        Ok(())
    }

    /// Has a log read to its end in a file that the path does not name. False if it is another one by now.
    async fn ends(&mut self, id: &Arc<str>, file: &Arc<SourceFile>) -> Result<bool> {
        let Some(log) = self.logs.get_mut(id) else { return Ok(false) };
        let split = Split { id: id.clone(), ..Split::whole(file) };
        let mut reader = read::open(&split, &self.config, &self.wanted, Some(log.at.next)).await?;
        if !reader.matches_signature(&log.at.marks).await? {
            return Ok(false);
        }
        reader.stop_following();
        log.reader = Some(reader);
        log.file = Some(file.clone());
        self.queue(id);
        Ok(true)
    }

    /// How long a file is waited for that may be about to change.
    fn patience_us(&self) -> u64 {
        self.config.poll_interval * 1000 * OPEN_END
    }

    /// Whether a file that is no log we know may become one of them: a copy that is being made, to cut the log or to compress it.
    async fn waits(&mut self, file: &Arc<SourceFile>) -> Result<bool> {
        if !file.store.local || file.size == 0 {
            return Ok(false);
        }
        let packed = match file.format(&self.config) {
            Ok(FileFormat::Text(_, how)) => how != Compression::None,
            // What cannot be read says so when it is opened.
            _ => return Ok(false),
        };
        if packed && !self.packing.is_quiescent(file, &self.config, &*self.context.clock).await? {
            return Ok(true);
        }
        let mut copy = false;
        for id in self.logs.keys().cloned().collect::<Vec<_>>() {
            let Some(log) = self.logs.get(&id).filter(|log| log.place.is_some()) else { continue };
            let (at, other) = (log.at, log.file.clone());
            copy = match other {
                _ if packed && at.marks.have_head() => self.compare(&id, file).await?.0 != LogMatch::Other,
                Some(other) if !packed => identity::is_copy(file, &other, &at).await?,
                _ => false,
            };
            if copy {
                break;
            }
        }
        // Whoever makes a copy to this end cuts or deletes the log at once.
        Ok(copy && self.copies.seen_us(file, &*self.context.clock) < self.patience_us())
    }

    /// Begins a new log.
    async fn begins(&mut self, file: &Arc<SourceFile>) -> Result<()> {
        let newest = self.newest(&file.url);
        // A log of which nothing was read hands on its id, so that no earlier one is given twice.
        let unread = newest
            .map(|newest| identity::id(&file.url, newest))
            .filter(|id| self.logs.get(id).is_some_and(|log| log.at.next == 0 && log.reader.is_none()));
        let id = unread.unwrap_or_else(|| identity::id(&file.url, newest.map_or(0, |newest| newest + 1)));
        self.logs.remove(&id);
        let at = self.start_of(file).await?;
        let state: SplitState = at.state(false);
        let (place, file) = (Some(file.url.clone()), Some(file.clone()));
        let pauses = Pauses::default();
        let log =
            Log { state, at, place, file, reader: None, from: None, pauses, lost_us: None, sought: false };
        self.logs.insert(id.clone(), log);
        self.queue(&id);
        Ok(())
    }
}

/// The files in the folder of a local one.
async fn beside(file: Option<Arc<SourceFile>>) -> Result<Vec<SourceFile>> {
    let Some(file) = file else { return Ok(Vec::new()) };
    let folder = file.path.parent().unwrap_or_default();
    let listed = file.store.objects.list_with_delimiter(Some(&folder)).await;
    let listed = listed.map_err(|e| store_error(e, &file.url))?;
    Ok(listed.objects.into_iter().map(|meta| SourceFile::listed(&file.store, meta)).collect())
}
