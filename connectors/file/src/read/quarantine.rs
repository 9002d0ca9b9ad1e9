//! Files of a watched folder that cannot be read, such as a note among tables. They hold up no others: they are named with the reason, and tried
//! again when they are replaced, and at each start, whose settings may be others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use conveyor_formats::TextFormat;
use conveyor_model::hash::fnv1a;
use conveyor_model::plan::Mode;
use conveyor_model::source::SetAside;
use conveyor_model::{Error, Kind, Positions, Result, SplitState};

use super::resume::LEFT_OUT;
use super::split::{Progress, Split, url_of};
use crate::base::config::{FileFormat, SourceConfig};
use crate::base::listing::SourceFile;

/// What a subtask has set aside.
#[derive(Debug, Default)]
pub(crate) struct Quarantine {
    files: BTreeMap<Arc<str>, String>,
    told: Option<SetAside>,
}

impl Quarantine {
    /// Sets a file aside.
    pub(crate) fn add(&mut self, url: &Arc<str>, why: &Error) {
        let reason = format!("{} [{}]", why.message(), why.code());
        tracing::warn!(file = %url, %reason, "a file cannot be read and is set aside; all others are read");
        self.files.insert(url.clone(), reason);
        self.tell();
    }

    /// A file is read after all, or away. False if it was not set aside.
    pub(crate) fn remove(&mut self, url: &str) -> bool {
        let was = self.files.remove(url).is_some();
        if was {
            self.tell();
        }
        was
    }

    /// The file whose URL has this hash is away. Returns its URL if it was set aside.
    pub(crate) fn gone(&mut self, name: u64) -> Option<Arc<str>> {
        let url = self.files.keys().find(|url| fnv1a(&***url) == name).cloned()?;
        self.remove(&url);
        Some(url)
    }

    /// What there is to tell; `None` if there never was anything.
    pub(crate) fn told(&self) -> Option<&SetAside> {
        self.told.as_ref()
    }

    fn tell(&mut self) {
        let newest = self.files.iter().take(SetAside::NAMED).map(|(url, why)| (url.to_string(), why.clone()));
        self.told = Some(SetAside { count: self.files.len() as u64, newest: newest.collect() });
    }
}

/// Whether an error is about what a file holds. Where files cannot be reached, or are others by now, more than one is concerned.
pub(crate) fn is_content_error(error: &Error) -> bool {
    const OF_PLACES: [&str; 8] = [
        "file-changed",
        "file-vanished",
        "file-not-found",
        "file-not-accessible",
        "file-name-unusable",
        "path-invalid",
        "bucket-not-found",
        "column-unknown",
    ];
    matches!(error.kind(), Kind::BadInput | Kind::Corrupt)
        && !OF_PLACES.contains(&error.code())
        && !error.code().starts_with("store-")
}

/// Files that were set aside before a start, by their names, lengths and dates: whoever copies the project keeps these.
#[derive(Debug, Default)]
pub(crate) struct Known(BTreeSet<(String, u64, i64)>);

impl Known {
    /// Those in restored positions.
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

    /// Whether a file is one of them.
    pub(crate) fn has(&self, file: &SourceFile) -> bool {
        self.0.contains(&(name_of(&file.url).to_owned(), file.size, file.modified_us))
    }

    /// All files but these.
    pub(crate) fn without(&self, mut files: Vec<Arc<SourceFile>>) -> Vec<Arc<SourceFile>> {
        files.retain(|file| !self.has(file));
        files
    }
}

fn name_of(url: &str) -> &str {
    url.rsplit('/').next().unwrap_or(url)
}

/// Files that say what columns there are: a note or a file of an unknown kind among tables has no part in that.
///
/// # Errors
/// `lines-schema` in a job, which would stop at it.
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
            let error = Error::bad_input("lines-schema", "plain text stands among tables");
            Err(leave_out(error, &stray.url, &config.patterns()?, tables.iter().map(|file| &*file.url)))
        }
        Some(_) if !tables.is_empty() => Ok(tables),
        _ => Ok(files),
    }
}

/// The error of a job, which reads all files or none: with the way to leave out one that does not belong there. `others` are files that do.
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

/// Remembers a split of which nothing was delivered, as one that the path leaves out: nobody waits for its event time.
pub(crate) fn remember(positions: &mut Positions, split: &Split) {
    let start = split.piece.map_or(0, |piece| piece.start);
    positions.insert(format!("{LEFT_OUT}{}", split.id), Progress::of(split, start).state(true));
}

/// Forgets all splits of a file that were remembered so.
pub(crate) fn forget(positions: &mut Positions, url: &str) {
    let whole = format!("{LEFT_OUT}{url}");
    let pieces = positions.range(format!("{whole}#")..format!("{whole}$")).map(|(id, _)| id.clone());
    for id in pieces.chain([whole]).collect::<Vec<_>>() {
        positions.remove(&id);
    }
}

/// Whether nothing was delivered of a restored split: then another file may have its name by now, or none.
pub(crate) fn is_unread(id: &str, state: &SplitState) -> bool {
    let start = id.split_once('#').and_then(|(_, piece)| piece.split_once('-')?.0.parse().ok()).unwrap_or(0);
    !state.done && Progress::read(id, state).is_ok_and(|progress| progress.next == start)
}
