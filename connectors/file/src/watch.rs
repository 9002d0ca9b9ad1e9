//! Watches the folders and buckets that a source reads: they are listed once for all subtasks of a process,
//! and then rescanned only where something may have changed.
//!
//! The first listing distinguishes files already read from new ones, see [`past`]. In streaming mode a task
//! keeps scanning, and notifies each subtask of the changes that concern it.

mod census;
mod done;
mod events;
mod first;
mod folder;
mod local;
mod matcher;
mod memory;
mod past;
mod pieces;
pub(crate) mod quiescence;
mod recognize;
mod remote;
mod scan;
mod scope;
mod sketch;
pub(crate) mod source;
mod summaries;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, LazyLock, Weak};

use conveyor_model::plan::Mode;
use conveyor_model::secret::Secrets;
use conveyor_model::source::SourceContext;
use conveyor_model::{Error, Positions, Result};
use object_store::path::Path;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::AbortHandle;

pub(crate) use self::census::{Census, births};
use self::first::First;
use self::folder::Entry;
pub(crate) use self::folder::version;
use self::scan::Round;
pub(crate) use self::scope::{Homes, Scope, places};
use conveyor_model::hash::fnv1a;

use self::past::Past;
use self::pieces::Commits;
use self::sketch::Known;
use self::summaries::Summaries;
use crate::base::config::SourceConfig;
use crate::base::listing::SourceFile;
use crate::base::store::Store;
use crate::read::fingerprint::Whole;
use crate::read::split::{Progress, Split};

/// A compact listing entry.
pub(crate) struct Found {
    known: Known,
    /// Index of the local path that matches it.
    place: u32,
    store: Arc<Store>,
    folder: Arc<str>,
    entry: Entry,
}

impl Found {
    /// The file's identity.
    pub(crate) fn known(&self) -> &Known {
        &self.known
    }

    /// Its modification, status change and creation times (0 if unknown).
    pub(crate) fn times(&self) -> (i64, i64, i64) {
        (self.entry.modified_us, self.entry.changed_us, self.entry.born_us)
    }

    fn path(&self) -> Path {
        folder::path(&self.store, &self.folder, &self.entry.name).expect("a name that was listed can be used")
    }

    /// Its URL.
    pub(crate) fn url(&self) -> Arc<str> {
        self.store.url(&self.path())
    }

    /// The file in the form that readers use.
    pub(crate) fn file(&self) -> Arc<SourceFile> {
        Arc::new(self.entry.file(&self.store, self.path()))
    }
}

/// The result of a scan.
#[derive(Default)]
struct Changes {
    /// Files not yet announced.
    come: Vec<Found>,
    /// Announced files whose time or size has changed, each with its previous identity.
    changed: Vec<(Found, Known)>,
    gone: Vec<Known>,
}

impl Changes {
    /// Records an existing file, given its previous state.
    fn compare(&mut self, before: Option<(u64, u32)>, now: Found) {
        match before {
            None => self.come.push(now),
            Some((version, node)) if version != now.known.version => {
                let known = Known { name: now.known.name, version, node: u64::from(node) };
                self.changed.push((now, known));
            }
            Some(_) => {}
        }
    }

    /// Pairs a name removed and added within one scan: it either changed or did not. Returns the unchanged.
    fn join(&mut self) -> Vec<Found> {
        let gone: HashMap<u64, Known> = self.gone.iter().map(|known| (known.name, *known)).collect();
        let mut back = Vec::new();
        for found in std::mem::take(&mut self.come) {
            match gone.get(&found.known.name) {
                None => self.come.push(found),
                Some(known) if known.version == found.known.version => back.push(found),
                Some(known) => self.changed.push((found, *known)),
            }
        }
        let changed = self.changed.iter().map(|(found, _)| found);
        let there: BTreeSet<u64> = back.iter().chain(changed).map(|found| found.known.name).collect();
        self.gone.retain(|known| !there.contains(&known.name));
        back
    }
}

/// A known file whose name or modification time has changed.
#[derive(Clone)]
pub(crate) struct Moved {
    pub(crate) before: Known,
    /// Its content ids under the old and new names, if known.
    pub(crate) content: Option<(u64, u64)>,
    pub(crate) file: Arc<SourceFile>,
    /// The subtask that remembers it.
    pub(crate) holder: Option<u32>,
    /// It had been announced as removed.
    pub(crate) was_away: bool,
}

/// File events since a subtask last asked.
#[derive(Default)]
pub(crate) struct News {
    /// New files that have stopped changing.
    pub(crate) come: Vec<Arc<SourceFile>>,
    /// Removed files, with their content ids.
    pub(crate) gone: Vec<(Known, Option<u64>)>,
    /// Known files whose name or modification time has changed.
    pub(crate) moved: Vec<Moved>,
    /// Files that were rewritten or only touched; the subtask reading them can determine which.
    pub(crate) changed: Vec<Arc<SourceFile>>,
    /// All files changed before this time have been announced, in microseconds since the Unix epoch.
    pub(crate) until_us: i64,
    /// The folders for which that holds.
    pub(crate) census: Census,
}

impl News {
    fn len(&self) -> usize {
        self.come.len() + self.gone.len() + self.moved.len() + self.changed.len()
    }
}

/// The subtasks' event mailboxes.
#[derive(Default)]
struct Mailbox {
    news: Mutex<BTreeMap<u32, News>>,
    error: Mutex<Option<Error>>,
    /// URL hashes of unreadable files, which count as new when they change.
    aside: Mutex<BTreeSet<u64>>,
    /// Files finished since the last scan.
    read: Mutex<Vec<(u64, Whole)>>,
    bell: Notify,
}

/// Identifies the source that a watch belongs to.
struct Key {
    context: SourceContext,
    /// Subtasks that have joined.
    joined: BTreeSet<u32>,
    /// Reading has begun, so a subtask that joined later would miss events.
    closed: bool,
}

/// The watch of one source in this process.
pub(crate) struct Watch {
    key: Mutex<Key>,
    first: tokio::sync::Mutex<Option<Arc<First>>>,
    desk: Arc<Mailbox>,
    looking: Mutex<Option<AbortHandle>>,
    /// Pieces of files that its subtasks have committed.
    pub(crate) commits: Commits,
}

/// A subtask's initial state.
pub(crate) struct Begin {
    /// Files to read and files that the positions refer to, in URL order.
    pub(crate) files: Vec<Arc<SourceFile>>,
    /// The per-file positions, updated to current names and times.
    pub(crate) named: Positions,
    /// This subtask's summary of all other files.
    pub(crate) past: Past,
    /// Positions carried over unchanged.
    pub(crate) kept: Positions,
    /// All files changed before this time are included.
    pub(crate) until_us: i64,
    /// The folders for which that holds.
    pub(crate) census: Census,
}

static ALL: LazyLock<Mutex<Vec<Weak<Watch>>>> = LazyLock::new(Mutex::default);

impl Watch {
    /// Joins the watch shared by this start's subtasks in this process, creating it if needed.
    pub(crate) fn join(context: &SourceContext) -> Arc<Self> {
        let mut all = ALL.lock();
        all.retain(|watch| watch.strong_count() > 0);
        // Each thread of a simulation has stores of its own, under the same names.
        let apart = context.config.to_string().contains("\"sim://");
        if let Some(watch) = all.iter().filter_map(Weak::upgrade).find(|watch| !apart && watch.takes(context))
        {
            return watch;
        }
        let key = Key { context: context.clone(), joined: [context.subtask].into(), closed: false };
        let watch = Arc::new(Self {
            key: Mutex::new(key),
            first: tokio::sync::Mutex::default(),
            desk: Arc::default(),
            looking: Mutex::default(),
            commits: Commits::default(),
        });
        all.push(Arc::downgrade(&watch));
        watch
    }

    /// Whether a subtask belongs to the same start. Starts from equal positions are equivalent.
    fn takes(&self, by: &SourceContext) -> bool {
        let mut key = self.key.lock();
        let of = &key.context;
        let same = !key.closed
            && (&of.pipeline, &of.name, &of.config) == (&by.pipeline, &by.name, &by.config)
            && (of.mode, of.ordered, of.parallelism) == (by.mode, by.ordered, by.parallelism)
            && of.restore == by.restore;
        same && key.joined.insert(by.subtask)
    }

    /// A subtask's initial state. `named` are the restored per-file positions, `summaries` the others.
    ///
    /// # Errors
    /// When files cannot be listed, or it cannot be determined which were read.
    pub(crate) async fn begin(
        &self,
        context: &SourceContext,
        config: &SourceConfig,
        secrets: &dyn Secrets,
        (named, summaries): (Positions, Summaries),
    ) -> Result<Begin> {
        let mut slot = self.first.lock().await;
        let first = match &*slot {
            Some(first) => first.clone(),
            None => {
                let round = Round::new(context, config, secrets, self.desk.clone())?;
                let first = Arc::new(round.first(secrets, named, summaries).await?);
                slot.insert(first).clone()
            }
        };
        let kept = if context.subtask == 0 { first.kept.clone() } else { Positions::new() };
        let past = first.pasts.get(context.subtask as usize).cloned().unwrap_or_default();
        let (files, named) = (first.files.clone(), first.named.clone());
        Ok(Begin { files, named, past, kept, until_us: first.until_us, census: first.census.clone() })
    }

    /// Called once all subtasks have joined: drops the listing and, for a streaming source, starts scanning.
    pub(crate) async fn go(&self) {
        let (subtasks, mode) = {
            let mut key = self.key.lock();
            if std::mem::replace(&mut key.closed, true) {
                return;
            }
            key.context.restore = Positions::new();
            (key.joined.clone(), key.context.mode)
        };
        let first = self.first.lock().await.take();
        let Some(round) = first.and_then(|first| first.round.lock().take()) else { return };
        if mode == Mode::Streaming {
            let news = subtasks.into_iter().map(|subtask| (subtask, News::default()));
            self.desk.news.lock().extend(news);
            *self.looking.lock() = Some(tokio::spawn(round.run()).abort_handle());
        }
    }

    /// A subtask's pending events, if any.
    ///
    /// # Errors
    /// The last scan's error, which only one subtask receives.
    pub(crate) fn news(&self, subtask: u32) -> Result<Option<News>> {
        if let Some(error) = self.desk.error.lock().take() {
            return Err(error);
        }
        let mut news = self.desk.news.lock();
        Ok(news.get_mut(&subtask).filter(|news| news.until_us != 0).map(std::mem::take))
    }

    /// Marks a file as unreadable, so that it is announced again when it changes.
    pub(crate) fn leaves(&self, url: &str) {
        self.desk.aside.lock().insert(fnv1a(url));
    }

    /// Marks a file as readable after all; it must not change from here on.
    pub(crate) fn reads(&self, url: &str) {
        self.desk.aside.lock().remove(&fnv1a(url));
    }

    /// Records that a file was read to its end.
    pub(crate) fn has_read(&self, url: &str, whole: Whole) {
        if self.key.lock().context.mode == Mode::Streaming {
            self.desk.read.lock().push((fnv1a(url), whole));
        }
    }

    /// Waits until there may be events.
    pub(crate) async fn wait(&self) {
        self.desk.bell.notified().await;
    }
}

/// Converts restored positions to the first release's form, with one position per file read.
///
/// # Errors
/// When files cannot be listed, or it cannot be determined which were read.
pub(crate) async fn by_name(
    context: &SourceContext,
    config: &SourceConfig,
    secrets: &dyn Secrets,
    mut restored: Positions,
) -> Result<Positions> {
    let summaries = Summaries::take(&mut restored)?;
    if summaries.is_empty() {
        return Ok(restored);
    }
    let round = Round::new(context, config, secrets, Arc::default())?;
    let (read, kept) = round.by_name(secrets, &restored, summaries).await?;
    for file in read {
        let whole = Split::whole(&file);
        let state = Progress::of(&whole, file.size).state(true);
        restored.entry(file.url.to_string()).or_insert(state);
    }
    restored.extend(kept);
    Ok(restored)
}

impl Drop for Watch {
    fn drop(&mut self) {
        if let Some(looking) = &*self.looking.lock() {
            looking.abort();
        }
    }
}
