//! The loop that repeatedly scans a source's files.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use conveyor_model::hash::fnv1a;
use conveyor_model::plan::Mode;
use conveyor_model::secret::Secrets;
use conveyor_model::source::SourceContext;
use conveyor_model::{Error, Kind, Positions, Result};
use tokio::task::spawn_blocking;

use super::census::Census;
use super::local::Local;
use super::memory::Memory;
use super::quiescence::Quiescence;
use super::recognize::tell_replaced;
use super::remote::Remote;
use super::sketch::Known;
use super::{Changes, Found, Mailbox, Moved, Scope, places};
use crate::base::config::SourceConfig;
use crate::base::listing::SourceFile;
use crate::base::store::{Location, file_changed};
use crate::codes;
use crate::read::fingerprint::twins;

/// The pause between scans, as a multiple of their duration, so that they use at most 2 % of a core.
const REST: u64 = 50;
/// The same for full scans, with and without file system notifications.
const REST_TOLD: u64 = 1_000;
const REST_UNTOLD: u64 = 100;
/// Minimum time between full scans when notifications are active.
const TOLD_US: u64 = 60_000_000;

/// The scanned locations, and the findings so far.
pub(super) struct Round {
    pub(super) context: SourceContext,
    pub(super) config: SourceConfig,
    /// The paths, in their stored form.
    pub(super) paths: Vec<String>,
    pub(super) scope: Scope,
    desk: Arc<Mailbox>,
    pub(super) locals: Vec<Local>,
    remote: Remote,
    /// New files that may still be being written.
    young: Vec<Found>,
    /// Removed files that may be the same as a young file, compressed or decompressed.
    leaving: Vec<Known>,
    settling: Quiescence,
    pub(super) memory: Memory,
    /// The subtasks that hold renamed files, by URL hash.
    holders: HashMap<u64, u32>,
    /// The newest change of any file.
    newest_us: i64,
    next_all_us: u64,
    /// Durations of the last incremental scans. The minimum is used, since others were interrupted.
    took_us: [u64; 4],
    looks: usize,
}

impl Round {
    /// Creates the scanner without scanning.
    ///
    /// # Errors
    /// `BadInput` for a path that cannot be used.
    pub(super) fn new(
        context: &SourceContext,
        config: &SourceConfig,
        secrets: &dyn Secrets,
        desk: Arc<Mailbox>,
    ) -> Result<Self> {
        let locations = config.locations(secrets)?;
        let paths = places(&locations);
        let (here, afar): (Vec<Location>, Vec<Location>) =
            locations.into_iter().partition(|location| location.store.local);
        let mut locals = Vec::new();
        for location in here {
            let local = Local::new(&location, &locals, context.mode == Mode::Streaming)?;
            locals.push(local);
        }
        Ok(Self {
            context: SourceContext { restore: Positions::new(), ..context.clone() },
            config: config.clone(),
            paths,
            scope: Scope::new(config, secrets)?,
            desk,
            locals,
            remote: Remote::new(afar)?,
            young: Vec::new(),
            leaving: Vec::new(),
            settling: Quiescence::default(),
            memory: Memory::default(),
            holders: HashMap::new(),
            newest_us: 0,
            next_all_us: 0,
            took_us: [0; 4],
            looks: 0,
        })
    }

    /// Scans in a loop.
    pub(super) async fn run(mut self) {
        loop {
            let took_us = self.took_us.iter().min().copied().unwrap_or(0);
            let pause_us = (self.config.poll_interval * 1000).max(took_us * REST);
            tokio::time::sleep(Duration::from_micros(pause_us)).await;
            match self.round().await {
                // A transient error that has cleared need not be reported.
                Ok(()) => drop(self.desk.error.lock().take_if(|error| error.kind() == Kind::Unavailable)),
                Err(error) => {
                    *self.desk.error.lock() = Some(error);
                    self.desk.bell.notify_waiters();
                }
            }
        }
    }

    async fn round(&mut self) -> Result<()> {
        for (name, whole) in std::mem::take(&mut *self.desk.read.lock()) {
            self.memory.learn(name, whole);
        }
        let (mut changes, error) = self.look().await;
        for back in changes.join() {
            self.tell(&back);
        }
        self.replaced(&mut changes);
        let mut told = self.moved(&mut changes);
        let rewritten = self.touched(&mut changes, &mut told).await;
        let come = self.ready_files(std::mem::take(&mut changes.come), &BTreeSet::new()).await;
        let (come, failed) = come.map_or_else(|e| (Vec::new(), Some(e)), |come| (come, None));
        for file in come {
            match self.memory.is_back(&file, &self.config).await {
                Some(moved) => told.moved.push(self.held(moved)),
                None => {
                    if self.memory.replaces(fnv1a(&*file.url)) {
                        tell_replaced(&file.url);
                    }
                    told.come.push(file);
                }
            }
        }
        told.gone = self.gone(changes.gone, &told.come);
        self.announce(&told);
        match error.or(failed).or(rewritten) {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    /// The removed files that subtasks may forget. Excludes those whose compressed form is still being
    /// written: after a restart nothing would record that they were read.
    fn gone(&mut self, mut gone: Vec<Known>, come: &[Arc<SourceFile>]) -> Vec<Known> {
        gone.append(&mut self.leaving);
        if !gone.is_empty() {
            let mut twins: BTreeSet<u64> = self.young.iter().flat_map(|found| twins(&found.url())).collect();
            come.iter().for_each(|file| _ = twins.remove(&fnv1a(&*file.url)));
            let stays = |name| {
                twins.contains(&name) && self.memory.replaces(name) && self.memory.content(name).is_some()
            };
            (self.leaving, gone) = gone.into_iter().partition(|known| stays(known.name));
        }
        gone
    }

    /// Scans what may have changed, or everything when due. Changes found are valid even if the scan fails.
    pub(super) async fn look(&mut self) -> (Changes, Option<Error>) {
        let began_us = self.context.clock.monotonic_us();
        let all = began_us >= self.next_all_us;
        let (mut locals, young) = (std::mem::take(&mut self.locals), std::mem::take(&mut self.young));
        let blocks = !locals.is_empty();
        let look = move || {
            let mut changes = Changes::default();
            let mut look = |local: &mut Local| local.look(all, &young, began_us, &mut changes);
            let error = locals.iter_mut().filter_map(|local| look(local).err()).next();
            (locals, changes, error)
        };
        let looked = if blocks { spawn_blocking(look).await } else { Ok(look()) };
        let stopped = |e| Error::runtime(codes::READ_STOPPED, "a folder scan was cancelled").because(e);
        let (mut changes, mut error) = match looked {
            Ok((locals, changes, error)) => {
                self.locals = locals;
                (changes, error)
            }
            Err(e) => return (Changes::default(), Some(stopped(e))),
        };
        let took_us = self.context.clock.monotonic_us().saturating_sub(began_us);
        if all {
            let told = self.locals.iter().all(Local::is_told);
            let rest = if told { (took_us * REST_TOLD).max(TOLD_US) } else { took_us * REST_UNTOLD };
            self.next_all_us = began_us + rest;
        } else {
            self.looks += 1;
            self.took_us[self.looks % self.took_us.len()] = took_us;
        }
        let clock = self.context.clock.clone();
        let absent = self.context.mode == Mode::Streaming;
        let remote = self.remote.look(move || clock.monotonic_us(), absent, &mut changes).await;
        error = error.or(remote.err());
        self.one_name(&mut changes);
        changes.come.sort_unstable_by_key(|found| found.known.name);
        changes.come.dedup_by_key(|found| found.known.name);
        let newest = changes.come.iter().map(|found| found.times().1).max();
        let clock = &self.context.clock;
        let looked_us = clock.wall_us() - clock.monotonic_us().saturating_sub(began_us) as i64;
        self.newest_us = self.newest_us.max(newest.map_or(0, |newest| known_until(newest, looked_us)));
        (changes, error)
    }

    /// Drops extra names of files that have several.
    fn one_name(&self, changes: &mut Changes) {
        if !changes.come.iter().any(|found| found.entry.linked) {
            return;
        }
        let mut names: HashMap<(u32, u64), u64> = self.locals.iter().flat_map(Local::by_node).collect();
        let gone: BTreeSet<u64> = changes.gone.iter().map(|known| known.name).collect();
        names.retain(|_, name| !gone.contains(name));
        // Prefer the file itself to links to it.
        changes.come.sort_by_cached_key(|found| (found.entry.linked, found.url()));
        changes.come.retain(|found| {
            let known = found.known;
            let first = *names.entry((known.node as u32, known.version)).or_insert(known.name);
            !found.entry.linked || known.node == 0 || first == known.name
        });
    }

    /// An unreadable file that has changed counts as new.
    fn replaced(&self, changes: &mut Changes) {
        let aside = self.desk.aside.lock();
        if aside.is_empty() {
            return;
        }
        let changed = std::mem::take(&mut changes.changed);
        let (again, changed): (Vec<_>, _) =
            changed.into_iter().partition(|(found, _)| aside.contains(&found.known.name));
        changes.changed = changed;
        changes.come.extend(again.into_iter().map(|(found, _)| found));
        changes.come.sort_by_key(|found| found.known.name);
        changes.come.dedup_by_key(|found| found.known.name);
    }

    /// Extracts known files that were renamed or have returned.
    fn moved(&mut self, changes: &mut Changes) -> Told {
        for known in &changes.gone {
            let holder = self.holder(known);
            self.memory.lose(*known, holder);
        }
        let mut told = Told::default();
        for (found, mut moved) in self.memory.back(&mut changes.come) {
            let before = changes.gone.len();
            changes.gone.retain(|known| known.name != moved.before.name);
            moved.was_away = before == changes.gone.len();
            self.tell(&found);
            told.moved.push(self.held(moved));
        }
        told
    }

    /// Records which subtask holds a file under its new name.
    fn held(&mut self, moved: Moved) -> Moved {
        let known = Known { name: fnv1a(&*moved.file.url), version: 0, node: 0 };
        self.holders.remove(&moved.before.name);
        let holder = moved.holder.unwrap_or(self.owner(&known));
        self.holders.insert(known.name, holder);
        Moved { holder: Some(holder), ..moved }
    }

    /// Handles announced files whose time has changed. Returns an error if the content changed too.
    async fn touched(&mut self, changes: &mut Changes, told: &mut Told) -> Option<Error> {
        let mut rewritten = None;
        for (found, before) in std::mem::take(&mut changes.changed) {
            let file = found.file();
            match self.memory.content(found.known.name) {
                // The subtask that reads it will check.
                None => told.changed.push(file),
                Some(whole) if whole.is_in(&file, &self.config).await => {
                    let holder = Some(self.holder(&before));
                    let content = Some((whole.number(), whole.number()));
                    told.moved.push(Moved { before, content, file, holder, was_away: false });
                }
                Some(_) => {
                    rewritten.get_or_insert_with(|| file_changed(&file.url));
                    continue;
                }
            }
            self.tell(&found);
        }
        rewritten
    }

    /// The files that have settled, in URL order; the others stay young. Those in `begun` need not wait.
    pub(super) async fn ready_files(
        &mut self,
        found: Vec<Found>,
        begun: &BTreeSet<u64>,
    ) -> Result<Vec<Arc<SourceFile>>> {
        let mut ripe = Vec::new();
        let mut failed = None;
        for found in found {
            let file = found.file();
            // Objects in a store appear atomically.
            let waits = self.context.mode == Mode::Streaming
                && file.store.local
                && !begun.contains(&found.known.name);
            match if waits {
                self.settling.is_quiescent(&file, &self.config, &*self.context.clock).await
            } else {
                Ok(true)
            } {
                Ok(true) => {
                    self.tell(&found);
                    ripe.push(file);
                }
                Ok(false) => self.young.push(found),
                Err(e) => {
                    self.young.push(found);
                    failed = Some(e);
                }
            }
        }
        let there: BTreeSet<Arc<str>> = self.young.iter().map(Found::url).collect();
        self.settling.keep_only(&there);
        ripe.sort_by(|a: &Arc<SourceFile>, b| a.url.cmp(&b.url));
        match failed {
            Some(e) if ripe.is_empty() => Err(e),
            _ => Ok(ripe),
        }
    }

    /// Marks a file as announced, so that only its changes are reported.
    pub(super) fn tell(&mut self, found: &Found) {
        match self.locals.get_mut(found.place as usize).filter(|_| found.store.local) {
            Some(local) => local.told(&found.folder, &found.known),
            None => self.remote.told(&found.known),
        }
    }

    /// The subtask that reads a file, or its first piece.
    pub(super) fn owner(&self, file: &Known) -> u32 {
        (file.name % u64::from(self.context.parallelism.max(1))) as u32
    }

    /// The subtask that remembers a file.
    fn holder(&self, file: &Known) -> u32 {
        self.holders.get(&file.name).copied().unwrap_or(self.owner(file))
    }

    pub(super) fn until_us(&self) -> i64 {
        let young = self.young.iter().map(|found| found.times().1).min();
        young.map_or(self.newest_us, |young| young.min(self.newest_us)).max(1)
    }

    pub(super) fn census(&self) -> Census {
        Census::of(self.locals.iter().flat_map(Local::births))
    }

    /// Delivers events to each subtask's mailbox.
    fn announce(&mut self, told: &Told) {
        if told.is_empty() {
            return;
        }
        let (until_us, census) = (self.until_us(), self.census());
        let parallelism = u64::from(self.context.parallelism.max(1));
        let in_pieces = |file: &SourceFile| !self.context.ordered && file.size > self.config.range_bytes;
        let mut unread = Vec::new();
        for (subtask, news) in self.desk.news.lock().iter_mut() {
            let own = |file: &&Arc<SourceFile>| {
                in_pieces(file) || fnv1a(&*file.url) % parallelism == u64::from(*subtask)
            };
            let before = news.len();
            for known in told.gone.iter().filter(|known| self.holder(known) == *subtask) {
                // The subtask has not received the file yet.
                let new = news.come.iter().position(|file| fnv1a(&*file.url) == known.name);
                match new {
                    Some(at) => {
                        news.come.remove(at);
                        unread.push(known.name);
                    }
                    None => {
                        let content = self.memory.content(known.name).map(|whole| whole.number());
                        news.gone.push((*known, content));
                    }
                }
            }
            news.come.extend(told.come.iter().filter(own).cloned());
            let held =
                |file: &SourceFile| in_pieces(file) || self.holders.get(&fnv1a(&*file.url)) == Some(subtask);
            news.moved.extend(
                told.moved
                    .iter()
                    .filter(|moved| held(&moved.file) || moved.holder == Some(*subtask))
                    .cloned(),
            );
            news.changed.extend(told.changed.iter().filter(|file| own(file) || held(file)).cloned());
            if before != news.len() || !unread.is_empty() {
                (news.until_us, news.census) = (until_us, census.clone());
            }
        }
        unread.into_iter().for_each(|name| self.memory.was_unread(name));
        for known in &told.gone {
            self.holders.remove(&known.name);
        }
        self.desk.bell.notify_waiters();
    }
}

/// The time before which a scan saw all changes. Includes `newest` once no other file can get that time.
fn known_until(newest_us: i64, looked_us: i64) -> i64 {
    let tick_us = if newest_us % 1_000_000 == 0 { 2_000_000 } else { 20_000 };
    newest_us + i64::from(looked_us - newest_us > tick_us)
}

/// The events that a scan announces.
#[derive(Default)]
struct Told {
    come: Vec<Arc<SourceFile>>,
    gone: Vec<Known>,
    moved: Vec<Moved>,
    changed: Vec<Arc<SourceFile>>,
}

impl Told {
    fn is_empty(&self) -> bool {
        self.come.is_empty() && self.gone.is_empty() && self.moved.is_empty() && self.changed.is_empty()
    }
}
