//! Skips unreadable files in a watched folder, such as a README, so that they do not block others. They are
//! reported with the reason, and retried when replaced and at each start, as settings may have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use conveyor_formats::TextFormat;
use conveyor_model::plan::Mode;
use conveyor_model::source::SetAside;
use conveyor_model::{Error, Kind, Positions, Result, SplitState};

use super::resume::LEFT_OUT;
use super::split::{Progress, Split, file_and_range, url_of};
use crate::base::config::{FileFormat, SourceConfig};
use crate::base::listing::SourceFile;
use crate::codes;

/// Why files are skipped, by URL.
pub(crate) type Reasons = BTreeMap<Arc<str>, String>;

/// An error as it is reported for a skipped file.
pub(crate) fn reason(error: &Error) -> String {
    format!("{} [{}]", error.message(), error.code())
}

/// The files that a subtask has skipped.
#[derive(Debug, Default)]
pub(crate) struct Quarantine {
    files: Reasons,
    /// Those of them that the last scan reported.
    scanned: Reasons,
    told: Option<SetAside>,
}

impl Quarantine {
    /// Records a file as skipped.
    pub(crate) fn add(&mut self, url: &Arc<str>, reason: String) {
        tracing::warn!(file = %url, %reason, "a file cannot be read and is skipped; all others are read");
        self.files.insert(url.clone(), reason);
        self.tell();
    }

    /// Replaces the files that the previous scan reported.
    pub(crate) fn set_scanned(&mut self, now: &Reasons) {
        let before = std::mem::replace(&mut self.scanned, now.clone());
        before.keys().filter(|url| !now.contains_key(*url)).for_each(|url| self.remove(url));
        now.iter()
            .filter(|(url, _)| !before.contains_key(*url))
            .for_each(|(url, why)| self.add(url, why.clone()));
    }

    /// Forgets a file that was replaced or removed.
    pub(crate) fn remove(&mut self, url: &str) {
        if self.files.remove(url).is_some() {
            self.tell();
        }
    }

    /// The report of skipped files; `None` if no file was ever skipped.
    pub(crate) fn told(&self) -> Option<&SetAside> {
        self.told.as_ref()
    }

    fn tell(&mut self) {
        let newest = self.files.iter().take(SetAside::NAMED).map(|(url, why)| (url.to_string(), why.clone()));
        self.told = Some(SetAside { count: self.files.len() as u64, newest: newest.collect() });
    }
}

/// Whether an error concerns one file's content. Unreachable or changed files are a wider problem.
pub(crate) fn is_content_error(error: &Error) -> bool {
    const OF_PLACES: [&str; 8] = [
        codes::FILE_CHANGED,
        codes::FILE_VANISHED,
        codes::FILE_NOT_FOUND,
        codes::FILE_NOT_ACCESSIBLE,
        codes::FILE_NAME_UNUSABLE,
        codes::PATH_INVALID,
        codes::BUCKET_NOT_FOUND,
        codes::COLUMN_UNKNOWN,
    ];
    matches!(error.kind(), Kind::BadInput | Kind::Corrupt)
        && !OF_PLACES.contains(&error.code())
        && !error.code().starts_with("store-")
}

/// Files skipped before a restart, by name, size and modification time, which survive copying the project.
#[derive(Debug, Default)]
pub(crate) struct Known(BTreeSet<(String, u64, i64)>);

impl Known {
    /// Collects the skipped files from restored positions.
    pub(crate) fn of(restore: &Positions) -> Self {
        let aside = restore.iter().filter_map(|(id, state)| {
            let id = id.strip_prefix(LEFT_OUT)?;
            let state = SplitState { done: false, ..state.clone() };
            let at = Progress::read(id, &state).ok().filter(|_| is_unread(id, &state))?;
            Some((name_of(url_of(id)).to_owned(), at.size, at.modified_us))
        });
        Self(aside.collect())
    }

    /// Whether there are none.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether this file was skipped.
    pub(crate) fn has(&self, file: &SourceFile) -> bool {
        self.0.contains(&(name_of(&file.url).to_owned(), file.size, file.modified_us))
    }

    /// Removes the skipped files from `files`.
    pub(crate) fn without(&self, mut files: Vec<Arc<SourceFile>>) -> Vec<Arc<SourceFile>> {
        files.retain(|file| !self.has(file));
        files
    }
}

fn name_of(url: &str) -> &str {
    url.rsplit('/').next().unwrap_or(url)
}

/// The files to infer columns from, ignoring plain text and files of unknown format among tables.
///
/// # Errors
/// `lines-schema` in a job, which would fail on such a file.
pub(crate) fn tables(
    files: Vec<Arc<SourceFile>>,
    config: &SourceConfig,
    mode: Mode,
) -> Result<Vec<Arc<SourceFile>>> {
    let is_table = |file: &Arc<SourceFile>| match config.format_of(&file.url) {
        Ok(format) => !matches!(format, FileFormat::Text(TextFormat::Lines, _)),
        Err(_) => false,
    };
    let (tables, others): (Vec<_>, Vec<_>) = files.iter().cloned().partition(is_table);
    match others.iter().find(|file| file.size > 0) {
        Some(stray) if mode == Mode::Job && !tables.is_empty() => {
            config.format_of(&stray.url)?;
            let error = Error::bad_input(codes::LINES_SCHEMA, "a plain text file is among files with tables");
            Err(leave_out(error, &stray.url, &config.patterns()?, tables.iter().map(|file| &*file.url)))
        }
        Some(_) if !tables.is_empty() => Ok(tables),
        _ => Ok(files),
    }
}

/// Adds a hint on excluding a stray file to a job's error (jobs read all files or none). `others` are kept.
pub(crate) fn leave_out<'a>(
    error: Error,
    url: &str,
    paths: &[String],
    mut others: impl Iterator<Item = &'a str>,
) -> Error {
    let error = error.in_split(url);
    if !is_content_error(&error) {
        return error;
    }
    let ending = |url: &str| {
        let name = url_of(url).rsplit('/').next().unwrap_or_default();
        name.split_once('.').map(|(_, ending)| ending.to_owned())
    };
    let own = ending(url);
    let Some(other) = others.find_map(|other| ending(other).filter(|other| Some(other) != own.as_ref()))
    else {
        return error;
    };
    let folder = paths.iter().find(|path| !path.contains('*')).map_or("", |path| path.trim_end_matches('/'));
    let slash = if folder.is_empty() { "" } else { "/" };
    let help = error.help_text().map_or(String::new(), |help| format!("{help}. "));
    error.help(format!(
        "{help}If the file does not belong there, leave it out: `path: {folder}{slash}*.{other}`"
    ))
}

/// Records a split that delivered nothing as excluded, so that it does not hold back the watermark.
pub(crate) fn remember(positions: &mut Positions, split: &Split) {
    let start = split.piece.map_or(0, |piece| piece.start);
    positions.insert(format!("{LEFT_OUT}{}", split.id), Progress::of(split, start).state(true));
}

/// Whether a restored split delivered nothing, in which case its file may have been replaced or removed.
pub(crate) fn is_unread(id: &str, state: &SplitState) -> bool {
    let start = file_and_range(id).1.map_or(0, |(start, _)| start);
    !state.done && Progress::read(id, state).is_ok_and(|progress| progress.next == start)
}
