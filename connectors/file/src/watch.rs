//! What is in the folders and buckets that a source reads: listed once for all subtasks of a process, and then looked at only where
//! something can have changed.
//!
//! The first listing tells files that were read from new ones, see [`past`]. In streaming mode a task goes on looking, and
//! tells each subtask what concerns it.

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

/// A file of a listing, in few bytes.
pub(crate) struct Found {
    known: Known,
    /// Which of the local paths names it.
    place: u32,
    store: Arc<Store>,
    folder: Arc<str>,
    entry: Entry,
}

impl Found {
    /// What it is known by.
    pub(crate) fn known(&self) -> &Known {
        &self.known
    }

    /// When its content was changed, when anything about it was changed, and when it was made (0 if that is not known).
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

    /// The file as others read it.
    pub(crate) fn file(&self) -> Arc<SourceFile> {
        Arc::new(self.entry.file(&self.store, self.path()))
    }
}

/// What a look has found.
#[derive(Default)]
struct Changes {
    /// Files that were not told yet.
    come: Vec<Found>,
    /// Files that were told and have another date or length now, each with what was known of it.
    changed: Vec<(Found, Known)>,
    gone: Vec<Known>,
}

impl Changes {
    /// Notes a file that is there, of which this is known.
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

    /// A name that was taken away and given again within one look was changed, or nothing has happened to it. Returns the latter.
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

/// A file that is known and has another name or date now.
#[derive(Clone)]
pub(crate) struct Moved {
    pub(crate) before: Known,
    /// The numbers of its content under its name of before and of now, if they are known.
    pub(crate) content: Option<(u64, u64)>,
    pub(crate) file: Arc<SourceFile>,
    /// The subtask that remembers it.
    pub(crate) holder: Option<u32>,
    /// It was told to be away.
    pub(crate) was_away: bool,
}

/// What has happened since a subtask has asked last.
#[derive(Default)]
pub(crate) struct News {
    /// New files that nobody writes any more.
    pub(crate) come: Vec<Arc<SourceFile>>,
    /// Files that are away, with the numbers of their contents.
    pub(crate) gone: Vec<(Known, Option<u64>)>,
    /// Files that are known and have another name or date now.
    pub(crate) moved: Vec<Moved>,
    /// Files that were written again, or only have another date: who has begun them can tell.
    pub(crate) changed: Vec<Arc<SourceFile>>,
    /// Every file that was changed before this was told, in microseconds since 1970.
    pub(crate) until_us: i64,
    /// The folders for which that holds.
    pub(crate) census: Census,
}

impl News {
    fn len(&self) -> usize {
        self.come.len() + self.gone.len() + self.moved.len() + self.changed.len()
    }
}

/// Where news are left for the subtasks.
#[derive(Default)]
struct Mailbox {
    news: Mutex<BTreeMap<u32, News>>,
    error: Mutex<Option<Error>>,
    /// Files that could not be read, by the hashes of their URLs: when they change they are new ones.
    aside: Mutex<BTreeSet<u64>>,
    /// Files that were read since the last look.
    read: Mutex<Vec<(u64, Whole)>>,
    bell: Notify,
}

/// Whose files these are.
struct Key {
    context: SourceContext,
    /// Subtasks that have joined.
    joined: BTreeSet<u32>,
    /// Somebody has begun to read: who comes now would miss something.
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

/// What a subtask begins with.
pub(crate) struct Begin {
    /// Files to be read, and those of which the positions say something, in the order of their URLs.
    pub(crate) files: Vec<Arc<SourceFile>>,
    /// The positions that name a file, under the names and dates of today.
    pub(crate) named: Positions,
    /// What this subtask remembers of all others.
    pub(crate) past: Past,
    /// Positions that are carried on as they are.
    pub(crate) kept: Positions,
    /// Every file that was changed before this is among them.
    pub(crate) until_us: i64,
    /// The folders for which that holds.
    pub(crate) census: Census,
}

static ALL: LazyLock<Mutex<Vec<Weak<Watch>>>> = LazyLock::new(Mutex::default);

impl Watch {
    /// Joins the other subtasks of this start that are here, or is the first.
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

    /// Whether a subtask is one of the same start. Two starts from the same positions see the same.
    fn takes(&self, by: &SourceContext) -> bool {
        let mut key = self.key.lock();
        let of = &key.context;
        let same = !key.closed
            && (&of.pipeline, &of.name, &of.config) == (&by.pipeline, &by.name, &by.config)
            && (of.mode, of.ordered, of.parallelism) == (by.mode, by.ordered, by.parallelism)
            && of.restore == by.restore;
        same && key.joined.insert(by.subtask)
    }

    /// What there is when this subtask begins; `named` are the restored positions that name a file, `summaries` the others.
    ///
    /// # Errors
    /// When files cannot be listed, or it cannot be told which of them were read.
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

    /// All have joined who will: what was listed is forgotten, and a streaming source goes on looking.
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

    /// What is new for a subtask; `None` if nothing is.
    ///
    /// # Errors
    /// What the last look has met. One of the subtasks gets it.
    pub(crate) fn news(&self, subtask: u32) -> Result<Option<News>> {
        if let Some(error) = self.desk.error.lock().take() {
            return Err(error);
        }
        let mut news = self.desk.news.lock();
        Ok(news.get_mut(&subtask).filter(|news| news.until_us != 0).map(std::mem::take))
    }

    /// A file cannot be read as it is: it is told again when it changes.
    pub(crate) fn leaves(&self, url: &str) {
        self.desk.aside.lock().insert(fnv1a(url));
    }

    /// It is read after all, and must stay as it is from now on.
    pub(crate) fn reads(&self, url: &str) {
        self.desk.aside.lock().remove(&fnv1a(url));
    }

    /// A file was read to its end.
    pub(crate) fn has_read(&self, url: &str, whole: Whole) {
        if self.key.lock().context.mode == Mode::Streaming {
            self.desk.read.lock().push((fnv1a(url), whole));
        }
    }

    /// Waits until there may be news.
    pub(crate) async fn wait(&self) {
        self.desk.bell.notified().await;
    }
}

/// Restored positions in the form of the first release: every file that was read has its own.
///
/// # Errors
/// When files cannot be listed, or it cannot be told which of them were read.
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
