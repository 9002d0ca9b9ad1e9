//! The first look of a start: which of the files that are there were read before.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use conveyor_model::hash::fnv1a;
use conveyor_model::plan::Mode;
use conveyor_model::secret::Secrets;
use conveyor_model::{Positions, Result};
use futures::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;

use super::local::Local;
use super::memory::Memory;
use super::past::{Group, Past};
use super::recognize::settle;
use super::scan::Round;
use super::sketch::{Known, Sketch};
use super::summaries::{Summaries, Told, unclear};
use super::{Census, Found, version};
use crate::base::listing::SourceFile;
use crate::base::store::{file_changed, not_found};
use crate::read::fingerprint::{Whole, number_of, sum_of};
use crate::read::quarantine::is_unread;
use crate::read::split::{Progress, url_of};

/// Files that are read at once, where only their contents tell whether they were read before.
const AT_ONCE: usize = 8;
/// Most bytes that are read for that.
const MOST_BYTES: u64 = 64 << 30;

/// What the first look has found.
pub(super) struct First {
    pub(super) files: Vec<Arc<SourceFile>>,
    /// Positions that name a file.
    pub(super) named: Positions,
    /// By subtask.
    pub(super) pasts: Vec<Past>,
    pub(super) kept: Positions,
    pub(super) until_us: i64,
    pub(super) census: Census,
    pub(super) round: Mutex<Option<Round>>,
}

/// Which files were read before.
struct FolderHistory {
    read: Vec<bool>,
    /// What has gone away.
    away: Vec<Group>,
    /// What stands in those that were read, and of how many that is not known.
    contents: (Sketch, u64),
    /// Positions that remember files which the paths of today leave out.
    kept: Positions,
}

impl Round {
    /// Lists everything, and finds what was read before.
    ///
    /// # Errors
    /// When files cannot be listed, or it cannot be told which of them were read.
    pub(super) async fn first(
        mut self,
        secrets: &dyn Secrets,
        mut named: Positions,
        mut summaries: Summaries,
    ) -> Result<First> {
        let (changes, error) = self.look().await;
        error.map_or(Ok(()), Err)?;
        if let Some(url) =
            self.locals.iter().find_map(Local::missing).filter(|_| self.context.mode == Mode::Job)
        {
            return Err(not_found(&url));
        }
        let mut begun: BTreeSet<u64> = named.keys().map(|id| fnv1a(url_of(id))).collect();
        // What was set aside is looked at as if it had just come.
        named.retain(|id, state| !is_unread(id, state));
        let named = settle(named, &changes.come, &self.scope, &self.config).await?;
        begun.extend(named.keys().map(|id| fnv1a(url_of(id))));
        let (mut wanted, others): (Vec<Found>, Vec<Found>) =
            changes.come.into_iter().partition(|found| begun.contains(&found.known.name));
        summaries.follow(&self.scope, &self.paths);
        let before = self.read_before(secrets, &summaries, &others, &begun).await?;
        let mut pasts = vec![Past::default(); self.context.parallelism.max(1) as usize];
        for (subtask, time) in summaries.event_times(self.context.parallelism) {
            pasts[subtask as usize].reach(time);
        }
        (pasts[0].contents, pasts[0].unknown) = before.contents;
        before.away.iter().for_each(|group| pasts[0].leave(group.clone()));
        self.memory = Memory::new(before.away);
        self.learn(&named);
        self.miss(&named, wanted.iter().map(|found| found.known.name).collect());
        for (found, read) in others.into_iter().zip(before.read) {
            if read {
                pasts[self.owner(&found.known) as usize].add_named(&found.known);
                self.tell(&found);
            } else {
                wanted.push(found);
            }
        }
        let files = self.ready_files(wanted, &begun).await?;
        let (until_us, census) = (self.until_us(), self.census());
        Ok(First { files, named, pasts, kept: before.kept, until_us, census, round: Mutex::new(Some(self)) })
    }

    /// Notes what stands in files that were read to their end.
    fn learn(&mut self, named: &Positions) {
        for (id, state) in named.iter().filter(|(id, state)| state.done && !id.contains('#')) {
            let whole = Progress::read(id, state).ok().and_then(|at| Whole::read(&at, id, &self.config));
            whole.into_iter().for_each(|whole| self.memory.learn(fnv1a(id), whole));
        }
    }

    /// Notes which of the files that are named are not there.
    fn miss(&mut self, named: &Positions, there: BTreeSet<u64>) {
        for (id, state) in named.iter().filter(|(id, state)| state.done && !id.contains('#')) {
            let Ok(at) = Progress::read(id, state) else { continue };
            let known = Known { name: fnv1a(id), version: version(at.size, at.modified_us), node: at.node };
            if !there.contains(&known.name) {
                self.memory.lose(known, self.owner(&known));
            }
        }
    }

    /// The files that were read before by their names, and the positions that remember others.
    ///
    /// # Errors
    /// As [`Round::first`].
    pub(super) async fn by_name(
        mut self,
        secrets: &dyn Secrets,
        named: &Positions,
        mut summaries: Summaries,
    ) -> Result<(Vec<Arc<SourceFile>>, Positions)> {
        let (mut changes, error) = self.look().await;
        error.map_or(Ok(()), Err)?;
        let named: BTreeSet<u64> = named.keys().map(|id| fnv1a(url_of(id))).collect();
        changes.come.retain(|found| !named.contains(&found.known.name));
        summaries.follow(&self.scope, &self.paths);
        let before = self.read_before(secrets, &summaries, &changes.come, &named).await?;
        let read = changes.come.iter().zip(before.read).filter(|(_, read)| *read);
        Ok((read.map(|(found, _)| found.file()).collect(), before.kept))
    }

    /// Which files were read before, under whatever path.
    async fn read_before(
        &self,
        secrets: &dyn Secrets,
        summaries: &Summaries,
        files: &[Found],
        named: &BTreeSet<u64>,
    ) -> Result<FolderHistory> {
        let mut before = self.told(summaries, &self.paths, files).await?;
        let others: Vec<&[String]> =
            summaries.paths().into_iter().filter(|paths| **paths != *self.paths).collect();
        for paths in others {
            let moved = summaries.moved_from(paths, files);
            for at in &moved {
                before.contents.1 += u64::from(!std::mem::replace(&mut before.read[*at], true));
            }
            if moved.len() as u64 >= summaries.files(paths).max(1) {
                continue;
            }
            let config = self.config.at(paths);
            let mut there = Self::new(&self.context, &config, secrets, Arc::default())?;
            let (mut changes, error) = there.look().await;
            error.map_or(Ok(()), Err)?;
            changes.come.retain(|found| !named.contains(&found.known.name));
            let were = there.told(summaries, paths, &changes.come).await?;
            let read = changes.come.iter().zip(were.read).filter(|(_, read)| *read);
            let mut were: BTreeSet<u64> = read.map(|(found, _)| found.known.name).collect();
            for (read, found) in before.read.iter_mut().zip(files) {
                if were.remove(&found.known.name) && !*read {
                    *read = true;
                    before.contents.1 += 1;
                }
            }
            if !were.is_empty() {
                before.kept.extend(summaries.positions(paths));
            }
        }
        Ok(before)
    }

    /// The same for the paths of one start.
    async fn told(&self, summaries: &Summaries, paths: &[String], files: &[Found]) -> Result<FolderHistory> {
        let contents = summaries.contents(paths);
        let before = |(read, away), contents| FolderHistory { read, away, contents, kept: Positions::new() };
        match summaries.read(paths, files) {
            Told::Read(read, away) => Ok(before((read, away), contents)),
            Told::Unsure(changed, otherwise) => match self.by_content(&contents, files, &changed).await? {
                Some((read, contents)) => Ok(before((read, Vec::new()), contents)),
                None => otherwise.map(|told| before(told, contents)),
            },
        }
    }

    /// Looks into all files. `None` if that does not tell either which were read. Files with the names `changed` were read with some content.
    async fn by_content(
        &self,
        (all, unknown): &(Sketch, u64),
        files: &[Found],
        changed: &BTreeSet<u64>,
    ) -> Result<Option<(Vec<bool>, (Sketch, u64))>> {
        let bytes: u64 = files.iter().map(|found| found.entry.size).sum();
        if *unknown > 0 || bytes > MOST_BYTES {
            return Ok(None);
        }
        tracing::info!(
            files = files.len(),
            bytes,
            "names and dates do not tell which files were read: their contents are compared"
        );
        let config = Arc::new(self.config.clone());
        let sum = |file: Arc<SourceFile>| {
            let config = config.clone();
            async move { sum_of(&file, &config).await }.boxed()
        };
        let sums: Vec<_> = files.iter().map(|found| sum(found.file())).collect();
        let sums: Vec<_> = futures::stream::iter(sums).buffered(AT_ONCE).collect().await;
        let Some(sums) = sums.into_iter().map(|sum| sum.ok().flatten()).collect::<Option<Vec<u64>>>() else {
            return Ok(None);
        };
        let mut rest = all.clone();
        let sums: Vec<u64> =
            files.iter().zip(sums).map(|(found, sum)| number_of(&found.url(), sum)).collect();
        sums.iter().for_each(|sum| rest.remove(&Known::of_number(*sum)));
        let Some(difference) = rest.difference() else { return Ok(None) };
        let mut new: BTreeMap<u64, usize> = BTreeMap::new();
        difference.less.iter().for_each(|sum| *new.entry(sum.name).or_default() += 1);
        let mut read = vec![true; files.len()];
        // Of several that are alike the newest are the new ones.
        let mut newest: Vec<usize> = (0..files.len()).collect();
        newest.sort_by_key(|at| std::cmp::Reverse(files[*at].times().1));
        for at in newest {
            if let Some(left) = new.get_mut(&sums[at]).filter(|left| **left > 0) {
                *left -= 1;
                read[at] = false;
            }
        }
        let unread: HashSet<usize> = (0..files.len()).filter(|at| !read[*at]).collect();
        if let Some(at) = unread.iter().find(|at| changed.contains(&files[**at].known.name)) {
            return Err(file_changed(&files[*at].url()));
        }
        // One that is gone and one that is new may be the same, written again.
        if let Some(at) = unread.iter().min().filter(|_| changed.is_empty() && !difference.more.is_empty()) {
            return Err(unclear(&files[*at].url()));
        }
        let mut contents = Sketch::default();
        let known = sums.iter().zip(&read).filter(|(_, read)| **read);
        known.for_each(|(sum, _)| contents.add(&Known::of_number(*sum)));
        Ok(Some((read, (contents, 0))))
    }
}
