//! One subtask of the file source: takes its splits one after the other, and in streaming mode looks for more. Files that grow are
//! read by [`LogSource`](crate::tail::LogSource).
//!
//! In job mode the files are listed once, when the subtask opens; a file that appears later is read by the next run.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_formats::read::ReadRequest;
use conveyor_model::plan::Mode;
use conveyor_model::secret::Secrets;
use conveyor_model::source::{Read, SetAside, Source, SourceContext};
use conveyor_model::{Epoch, Error, Positions, Result, level};

use super::done::{self, Done};
use super::pieces::Joiner;
use super::summaries::Summaries;
use super::{Scope, Watch, places, recognize};
use crate::base::config::SourceConfig;
use crate::base::listing::{SourceFile, vanished};
use crate::base::store::file_changed;
use crate::codes;
use crate::read::fingerprint::{self, Content, Whole};
use crate::read::quarantine::{self, Quarantine};
use crate::read::split::{Progress, Split, fold, url_of};
use crate::read::{self, Next, SplitReader, resume};

/// Longest wait before [`Read::Idle`].
pub(crate) const IDLE: Duration = Duration::from_millis(100);

struct Current {
    split: Split,
    reader: Box<dyn SplitReader>,
    /// The position at which it was opened.
    from: Option<Progress>,
    /// The file's fingerprint, if its reader does not compute one.
    whole: Option<Content>,
}

impl Current {
    /// How far it is read.
    fn progress(&self) -> Progress {
        let read = self.reader.content().map_or(self.whole, |read| read.behind(self.from.as_ref()));
        Progress { content: read, ..Progress::of(&self.split, self.reader.position()) }
    }
}

/// Reads files.
pub(crate) struct FileSource {
    context: SourceContext,
    config: SourceConfig,
    wanted: Arc<ReadRequest>,
    /// Target number of rows per read.
    batch_rows: usize,
    /// Lists and watches the files.
    watch: Arc<Watch>,
    /// The paths, in their stored form.
    paths: Vec<String>,
    /// Splits of this subtask that are still to be read.
    queue: VecDeque<Split>,
    current: Option<Current>,
    /// Started splits, and the most recently finished ones.
    positions: Positions,
    done: Done,
    /// Set if every reader of the positions understands a whole file listed next to its pieces.
    joiner: Option<Joiner>,
    aside: Quarantine,
    /// Files skipped before this start stay skipped, even in a job.
    was_aside: quarantine::Known,
    draining: bool,
    total_bytes: u64,
    read_bytes: u64,
}

impl FileSource {
    /// Opens a subtask: finds the files and the position to resume from in each.
    ///
    /// # Errors
    /// `BadInput` if nothing matches, or a file that was read has changed.
    pub(crate) async fn open(
        config: SourceConfig,
        mut context: SourceContext,
        secrets: &dyn Secrets,
    ) -> Result<Self> {
        let wanted = wanted(&context, false)?;
        let watch = Watch::join(&context);
        let restored = std::mem::take(&mut context.restore);
        let mut source = Self {
            paths: places(&config.locations(secrets)?),
            config,
            batch_rows: wanted.batch_rows,
            wanted,
            watch,
            queue: VecDeque::new(),
            current: None,
            positions: Positions::new(),
            done: Done::default(),
            joiner: None,
            aside: Quarantine::default(),
            was_aside: quarantine::Known::of(&restored),
            draining: false,
            total_bytes: 0,
            read_bytes: 0,
            context,
        };
        source.restore(restored, secrets).await?;
        Ok(source)
    }

    async fn restore(&mut self, mut restored: Positions, secrets: &dyn Secrets) -> Result<()> {
        let summaries = Summaries::take(&mut restored)?;
        let mut restored = resume::recall(restored);
        let urls: BTreeSet<String> =
            restored.keys().filter(|id| id.contains('#')).map(|id| url_of(id).to_owned()).collect();
        for url in &urls {
            fold(&mut restored, url);
        }
        let begin = self.watch.begin(&self.context, &self.config, secrets, (restored, summaries)).await?;
        self.done = Done::new(begin.past, begin.kept, begin.until_us);
        let mut restored = begin.named;
        for file in &begin.files {
            self.begin(file, &mut restored).await?;
        }
        let listed: BTreeSet<&str> = begin.files.iter().map(|file| &*file.url).collect();
        // The rest refer to files that no longer exist. Finished ones are kept, so that a file that returns
        // is not read twice.
        for (id, state) in restored {
            let url = url_of(&id);
            if listed.contains(url) {
                return Err(resume::layout_changed(&id));
            }
            let finished = state.done && !id.contains('#');
            if !finished && !resume::is_there(url, &self.config.store, secrets).await? {
                return Err(vanished(url));
            }
            if owns(&self.context, &id) {
                self.positions.extend([resume::left_out(id, state)]);
            }
        }
        let scope = Scope::new(&self.config, secrets)?;
        self.done.restore(&mut self.positions, &listed, |url| scope.names(url));
        self.done.expect(self.queue.iter().map(|split| &*split.file), begin.until_us, begin.census);
        self.total_bytes = self.queue.iter().map(Split::bytes).sum();
        Ok(())
    }

    /// Applies file events since the last call. False if there were none.
    async fn apply_changes(&mut self) -> Result<bool> {
        let Some(news) = self.watch.news(self.context.subtask)? else { return Ok(false) };
        for (gone, _) in &news.gone {
            if let Some(url) = self.aside.gone(gone.name) {
                quarantine::forget(&mut self.positions, &url);
            }
        }
        let unread = self.done.hear(&news, &mut self.positions, self.context.subtask);
        for file in unread.iter().chain(&news.come) {
            // It was missing or a different file, so its old entry did not hold back the watermark.
            quarantine::forget(&mut self.positions, &file.url);
            self.done.reads(&file.url);
            let before = done::take(&mut self.positions, &file.url);
            let mut before = recognize::adopt(&before, file, &self.config).await?.unwrap_or_default();
            self.begin(file, &mut before).await?;
        }
        for file in &news.changed {
            let before = done::take(&mut self.positions, &file.url);
            let is_read =
                !before.is_empty() || owns(&self.context, &file.url) && !self.done.misses(&file.url);
            match recognize::adopt(&before, file, &self.config).await? {
                Some(now) if !now.is_empty() || !is_read => self.positions.extend(now),
                _ => {
                    self.positions.extend(before);
                    return Err(file_changed(&file.url));
                }
            }
        }
        self.done.expect(self.queue.iter().map(|split| &*split.file), news.until_us, news.census);
        Ok(true)
    }

    /// Queues this subtask's splits of a file that was not seen before.
    async fn begin(&mut self, file: &Arc<SourceFile>, restored: &mut Positions) -> Result<()> {
        let splits = match resume::splits(file, &self.config, self.context.ordered, restored).await {
            Err(e) if self.is_stray(&Split::whole(file), &e) => {
                let whole = Split::whole(file);
                if whole.belongs_to(self.context.subtask, self.context.parallelism) {
                    self.set_aside(&whole, &e);
                }
                return Ok(());
            }
            splits => splits?,
        };
        for split in splits {
            let state = restored.remove(&*split.id);
            if let Some(state) = &state {
                self.check_restored(&split, &Progress::read(&split.id, state)?)?;
            }
            if !split.belongs_to(self.context.subtask, self.context.parallelism) {
                continue;
            }
            let done = state.as_ref().is_some_and(|s| s.done);
            if let Some(state) = state {
                self.positions.insert(split.id.to_string(), state);
            }
            if !done {
                self.queue.push_back(split);
            }
        }
        Ok(())
    }

    fn check_restored(&self, split: &Split, progress: &Progress) -> Result<()> {
        if progress.fits(&split.file) {
            return Ok(());
        }
        Err(file_changed(&split.file.url).at_position(progress.next))
    }

    async fn open_next(&mut self) -> Result<bool> {
        let Some(split) = self.queue.pop_front() else { return Ok(false) };
        let at = self.positions.get(&*split.id).map(|s| Progress::read(&split.id, s)).transpose()?;
        match read::open(&split, &self.config, &self.wanted, at.map(|at| at.next)).await {
            Ok(reader) => {
                let whole = match at {
                    Some(at) => at.content,
                    None => fingerprint::of_columns(&split, &self.config).await,
                };
                self.current = Some(Current { split, reader, from: at, whole });
                Ok(true)
            }
            Err(e) if e.code() == codes::FILE_CHANGED && self.renew(&split).await? => Ok(true),
            Err(e) if self.is_stray(&split, &e) => {
                self.set_aside(&split, &e);
                Ok(true)
            }
            Err(e) => {
                let e = self.located(e, &split.file.url);
                self.queue.push_front(split);
                Err(e)
            }
        }
    }

    /// Resumes a file that was unread, or whose modification time alone changed. False if it was replaced.
    async fn renew(&mut self, split: &Split) -> Result<bool> {
        let Ok(now) = split.file.now().await else { return Ok(false) };
        let now = Arc::new(SourceFile { node: split.file.node, ..now });
        if now.same(&split.file) || split.piece.is_some() && now.size != split.file.size {
            return Ok(false);
        }
        let before: Positions = self
            .positions
            .get_key_value(&*split.id)
            .map(|(id, at)| (id.clone(), at.clone()))
            .into_iter()
            .collect();
        let Some(before) = recognize::adopt(&before, &now, &self.config).await? else { return Ok(false) };
        self.positions.extend(before);
        self.queue.push_front(Split { file: now, ..split.clone() });
        Ok(true)
    }

    /// Whether a new file in a watched folder does not belong there.
    fn is_stray(&self, split: &Split, error: &Error) -> bool {
        (self.context.mode == Mode::Streaming || self.was_aside.has(&split.file))
            && !self.positions.contains_key(&*split.id)
            && quarantine::is_content_error(error)
    }

    /// Adds the file's location to an error.
    fn located(&self, error: Error, url: &str) -> Error {
        if self.context.mode == Mode::Streaming {
            return error.in_split(url);
        }
        let waiting = self.queue.iter().map(|split| &*split.file.url);
        let others = waiting.chain(self.positions.keys().map(String::as_str));
        let others = others.filter(|url| self.config.format_of(url_of(url)).is_ok());
        quarantine::leave_out(error, url, &self.config.patterns().unwrap_or_default(), others)
    }

    fn set_aside(&mut self, split: &Split, error: &Error) {
        quarantine::remember(&mut self.positions, split);
        self.watch.leaves(&split.file.url);
        self.done.miss(&split.file.url);
        self.aside.add(&split.file.url, error);
    }

    /// Reads more of the current split; `None` if it is exhausted.
    async fn read_current(&mut self) -> Result<Option<Read>> {
        let Some(current) = &mut self.current else { return Ok(None) };
        let next = current.reader.next(self.batch_rows).await;
        let (progress, split) = (current.progress(), current.split.clone());
        let begun = self.positions.contains_key(&*split.id);
        if next.is_ok() && self.aside.remove(&split.file.url) {
            self.watch.reads(&split.file.url);
            self.done.reads(&split.file.url);
        }
        match next {
            Ok(Next::Rows(piece)) => {
                self.positions.insert(split.id.to_string(), progress.state(false));
                self.read_bytes += piece.bytes;
                // Pieces share the file's name, so that a row's identity does not depend on how the file is cut.
                piece
                    .delivered(&self.context.name, &split.id, &split.file.url)
                    .map(|rows| Some(Read::Rows(rows)))
            }
            Ok(Next::End | Next::Wait) => {
                let url = split.file.url.clone();
                self.positions.insert(split.id.to_string(), progress.state(true));
                if split.piece.is_some() {
                    fold(&mut self.positions, &url);
                }
                self.note_if_whole(&url)?;
                self.current = None;
                Ok(None)
            }
            // A file removed before it was started is not meant to be read.
            Err(e)
                if self.context.mode == Mode::Streaming && is_away(&e) && split.piece.is_none() && !begun =>
            {
                tracing::warn!(file = %split.file.url, "a new file was removed before it was read");
                self.done.miss(&split.file.url);
                self.current = None;
                Ok(None)
            }
            Err(e) if !begun && self.is_stray(&split, &e) => {
                self.current = None;
                self.set_aside(&split, &e);
                Ok(None)
            }
            Err(e) => {
                if e.code() == codes::FILE_CHANGED && self.renew(&split).await? {
                    self.current = None;
                    return Ok(None);
                }
                let e = self.located(e, &split.file.url);
                // A retry opens the split again at the last position.
                self.queue.extend(self.current.take().map(|current| current.split));
                self.queue.rotate_right(1);
                Err(e)
            }
        }
    }

    /// Records a file as read if the positions list it as whole.
    fn note_if_whole(&mut self, url: &str) -> Result<()> {
        if let Some(state) = self.positions.get(url) {
            self.done.note(url);
            let whole = Whole::read(&Progress::read(url, state)?, url, &self.config);
            whole.into_iter().for_each(|whole| self.watch.has_read(url, whole));
        }
        Ok(())
    }

    async fn read_any(&mut self) -> Result<Read> {
        self.watch.go().await;
        loop {
            if self.draining {
                return Ok(Read::End);
            }
            if let Some(read) = self.read_current().await? {
                return Ok(read);
            }
            if self.open_next().await? {
                continue;
            }
            if self.context.mode == Mode::Job {
                return Ok(Read::End);
            }
            if self.apply_changes().await? {
                continue;
            }
            // A missed notification only delays us until the timeout.
            drop(tokio::time::timeout(IDLE, self.watch.wait()).await);
            if self.apply_changes().await? {
                continue;
            }
            return Ok(Read::Idle);
        }
    }
}

#[async_trait]
impl Source for FileSource {
    fn schema(&self) -> SchemaRef {
        self.wanted.schema.clone()
    }

    async fn read(&mut self) -> Result<Read> {
        let name = self.context.name.clone();
        self.read_any().await.map_err(|e| e.at(name))
    }

    fn positions_are_whole(&self) -> bool {
        true
    }

    fn positions(&self) -> Positions {
        let next = self.queue.front().map(|split| &split.file.url);
        let share = (self.context.subtask, self.context.parallelism);
        let mut positions = self.positions.clone();
        positions.extend(self.done.states(&self.paths, share, next));
        positions
    }

    fn set_level(&mut self, newest: u32) {
        self.done.set_folds(newest >= level::SECOND);
        self.joiner = (newest >= level::SECOND && self.context.mode == Mode::Streaming).then(Joiner::default);
        // Restored positions are committed. A job may have only its final epoch.
        let committed = self.positions.clone();
        self.done.fold(&mut self.positions, &committed, self.context.parallelism);
    }

    async fn committed(&mut self, epoch: Epoch, positions: &Positions) -> Result<()> {
        let mut committed = positions.clone();
        if let Some(joiner) = &mut self.joiner {
            let share = (self.context.subtask, self.context.parallelism);
            let owns = |url: &str| owns(&self.context, url);
            let joined =
                joiner.committed(&self.watch.commits, share, (epoch, positions), &mut self.positions, owns);
            committed.retain(|id, state| !joiner.keeps(id, state));
            joined.iter().try_for_each(|url| self.note_if_whole(url))?;
        }
        self.done.fold(&mut self.positions, &committed, self.context.parallelism);
        Ok(())
    }

    fn progress(&self) -> Option<(u64, u64)> {
        (self.context.mode == Mode::Job).then_some((self.total_bytes, self.read_bytes.min(self.total_bytes)))
    }

    fn set_aside(&self) -> Option<&SetAside> {
        self.aside.told()
    }

    fn set_batch_rows(&mut self, rows: usize) {
        self.batch_rows = rows.max(1);
    }

    fn drain(&mut self) {
        self.draining = true;
    }
}

/// Whether this subtask owns a whole file.
fn owns(context: &SourceContext, id: &str) -> bool {
    conveyor_model::hash::fnv1a(url_of(id)) % u64::from(context.parallelism.max(1))
        == u64::from(context.subtask)
}

/// Whether an error means that a file is missing.
fn is_away(error: &Error) -> bool {
    [codes::FILE_VANISHED, codes::FILE_NOT_FOUND].contains(&error.code())
}

/// The read request for a source's files; `grows` means that they may grow.
///
/// # Errors
/// As [`project`].
pub(crate) fn wanted(context: &SourceContext, grows: bool) -> Result<Arc<ReadRequest>> {
    Ok(Arc::new(ReadRequest {
        full_schema: context.full_schema.clone(),
        projection: context.projection.clone(),
        schema: project(&context.full_schema, &context.projection)?,
        predicate: context.predicate.clone(),
        batch_rows: context.batch_rows.max(1),
        grows,
    }))
}

/// The columns of a projection, in its order.
///
/// # Errors
/// `BadInput` for a column that the schema does not have.
pub(crate) fn project(full: &SchemaRef, columns: &[String]) -> Result<SchemaRef> {
    let places = conveyor_formats::places(full);
    let fields = columns.iter().map(|name| match places.get(name.as_str()) {
        Some(at) => Ok(full.fields()[*at].clone()),
        None => Err(Error::bad_input(codes::COLUMN_UNKNOWN, format!("the source has no column `{name}`"))),
    });
    Ok(Arc::new(arrow::datatypes::Schema::new(fields.collect::<Result<Vec<_>>>()?)))
}
