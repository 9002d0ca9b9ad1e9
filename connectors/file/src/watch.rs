//! Decides which files are new, and hands their splits to the subtasks.
//!
//! The subtasks of a process share one [`Watch`]. Its scanner lists the paths once and, in streaming mode, keeps
//! looking where something may have changed. A file is new unless one of the [`Records`] matches it (ADR 18).

mod events;
pub(crate) mod follow;
mod local;
pub(crate) mod missing;
mod overwrites;
mod quiescence;
mod recognize;
mod record;
mod records;
mod released;
mod remote;
mod restore;
mod scan;
mod scope;
pub(crate) mod source;
mod unread;

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock, Weak};
use std::time::Duration;

use conveyor_model::plan::Mode;
use conveyor_model::secret::Secrets;
use conveyor_model::source::{SavedRecords, SourceContext};
use conveyor_model::{Error, Result};
use object_store::path::Path;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use self::records::Records;
pub(crate) use self::restore::may_be_absent;
use self::scan::Scanner;
use crate::base::config::SourceConfig;
use crate::base::folder::{self, Entry, Known};
use crate::base::listing::SourceFile;
use crate::base::store::Store;
use crate::read::quarantine::Reasons;

/// Longest wait before [`Read::Idle`](conveyor_model::source::Read::Idle).
pub(crate) const IDLE: Duration = Duration::from_millis(100);

/// A compact listing entry.
struct Found {
    known: Known,
    /// Index of the local path that matches it.
    place: u32,
    store: Arc<Store>,
    folder: Arc<str>,
    entry: Entry,
}

impl Found {
    fn path(&self) -> Path {
        folder::path(&self.store, &self.folder, &self.entry.name).expect("a name that was listed can be used")
    }

    fn url(&self) -> Arc<str> {
        self.store.url(&self.path())
    }

    /// The file in the form that readers use.
    fn file(&self) -> Arc<SourceFile> {
        Arc::new(self.entry.file(&self.store, self.path()))
    }
}

/// The result of a scan. A file that has changed is in both lists.
#[derive(Default)]
struct Changes {
    /// Files that are not accounted for.
    come: Vec<Found>,
    /// URL hashes of files that were accounted for.
    gone: Vec<u64>,
}

impl Changes {
    /// Notes an existing file, given the version and node that were accounted for. True if they still hold.
    fn compare(&mut self, before: Option<(u64, u32)>, now: Found) -> bool {
        let same = before == Some((now.known.version, now.known.node as u32));
        if !same {
            self.gone.extend(before.map(|_| now.known.name));
            self.come.push(now);
        }
        same
    }
}

/// What the scanner and the subtasks share.
#[derive(Default)]
struct Shared {
    records: Mutex<Records>,
    /// The error of the last scan.
    error: Mutex<Option<Error>>,
    /// What the last scan could not list or open.
    unreadable: Mutex<Reasons>,
    scanned: Notify,
}

/// Identifies the start that a watch belongs to.
struct Key {
    context: SourceContext,
    saved: Option<SavedRecords>,
    joined: BTreeSet<u32>,
}

/// The watch of one source in this process.
struct Watch {
    /// `None` once reading has begun: no subtask can join then.
    key: Mutex<Option<Key>>,
    /// The scanner, between its first scan and the first read.
    scanner: tokio::sync::Mutex<Option<Scanner>>,
    shared: Arc<Shared>,
    scanning: Mutex<Option<AbortOnDropHandle<()>>>,
}

static ALL: LazyLock<Mutex<Vec<Weak<Watch>>>> = LazyLock::new(Mutex::default);

impl Watch {
    /// Joins the watch of this start's subtasks in this process. The first subtask lists the files.
    async fn open(
        context: &SourceContext,
        config: &SourceConfig,
        saved: Option<SavedRecords>,
        secrets: &dyn Secrets,
    ) -> Result<Arc<Self>> {
        let watch = Self::join(context, saved.as_ref());
        let mut slot = watch.scanner.lock().await;
        if slot.is_none() {
            let mut scanner = Scanner::new(context, config, secrets, watch.shared.clone())?;
            scanner.start(context.restore.clone(), saved.as_ref(), secrets).await?;
            *slot = Some(scanner);
        }
        drop(slot);
        Ok(watch)
    }

    fn join(context: &SourceContext, saved: Option<&SavedRecords>) -> Arc<Self> {
        let mut all = ALL.lock();
        all.retain(|watch| watch.strong_count() > 0);
        // Each thread of a simulation has stores of its own, under the same names.
        let apart = context.config.to_string().contains("\"sim://");
        let found = all.iter().filter_map(Weak::upgrade).find(|watch| !apart && watch.takes(context, saved));
        found.unwrap_or_else(|| {
            let key =
                Key { context: context.clone(), saved: saved.cloned(), joined: [context.subtask].into() };
            let watch = Arc::new(Self {
                key: Mutex::new(Some(key)),
                scanner: tokio::sync::Mutex::default(),
                shared: Arc::default(),
                scanning: Mutex::default(),
            });
            all.push(Arc::downgrade(&watch));
            watch
        })
    }

    /// Whether a subtask belongs to the same start. Starts from the same state are equivalent.
    fn takes(&self, by: &SourceContext, saved: Option<&SavedRecords>) -> bool {
        let mut key = self.key.lock();
        let Some(key) = key.as_mut() else { return false };
        let (of, list) = (&key.context, |saved: &SavedRecords| Arc::as_ptr(&saved.entries));
        let same = (&of.pipeline, &of.name, &of.config) == (&by.pipeline, &by.name, &by.config)
            && (of.mode, of.ordered, of.parallelism) == (by.mode, by.ordered, by.parallelism)
            && key.saved.as_ref().map(list) == saved.map(list)
            && of.usage.upserts == by.usage.upserts
            && of.restore == by.restore;
        same && key.joined.insert(by.subtask)
    }

    /// Called before each read, so all subtasks have joined. A streaming source starts scanning.
    async fn begin_reading(&self) {
        let Some(key) = self.key.lock().take() else { return };
        self.shared.records.lock().keep_subtasks(&key.joined);
        let scanner = self.scanner.lock().await.take();
        if let Some(scanner) = scanner.filter(|_| key.context.mode == Mode::Streaming) {
            *self.scanning.lock() = Some(AbortOnDropHandle::new(tokio::spawn(scanner.run())));
        }
    }

    /// Waits briefly for a scan that finds something. A missed notification only delays it until the timeout.
    ///
    /// # Errors
    /// The last scan's error, which only one subtask receives.
    async fn wait(&self) -> Result<()> {
        drop(tokio::time::timeout(IDLE, self.shared.scanned.notified()).await);
        let error = self.shared.error.lock().take();
        error.map_or(Ok(()), Err)
    }
}
