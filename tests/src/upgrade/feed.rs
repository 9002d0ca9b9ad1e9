//! Feeds files to the running pipelines.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};

/// Lines of a small file.
const LINES: usize = 150;
/// Pause between two files.
const PAUSE: Duration = Duration::from_millis(600);

/// Splits the input into many small files, except the first, which is read slowly in several pieces.
pub(super) fn cut(folder: &Path) -> Result<()> {
    for file in files(&folder.join("in"))?.into_iter().skip(1) {
        let text = fs::read_to_string(&file)?;
        let lines: Vec<&str> = text.split_inclusive('\n').collect();
        for (n, part) in lines.chunks(LINES).enumerate() {
            fs::write(file.with_extension(format!("{n:04}.ndjson")), part.concat())?;
        }
        fs::remove_file(&file)?;
    }
    Ok(())
}

/// Lines of all files of a folder.
pub(super) fn lines(folder: &Path) -> Result<usize> {
    let mut count = 0;
    for file in files(folder)? {
        count += fs::read(&file)?.iter().filter(|byte| **byte == b'\n').count();
    }
    Ok(count)
}

fn files(folder: &Path) -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(folder).with_context(|| format!("cannot list {}", folder.display()))?;
    let all = entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    let mut files: Vec<PathBuf> = all.into_iter().filter(|path| path.is_file()).collect();
    files.sort();
    Ok(files)
}

/// Gives the pipelines one file after the other.
pub(super) struct Feed {
    hurry: Sender<()>,
    thread: JoinHandle<Result<()>>,
}

impl Feed {
    /// Starts feeding the files of `folder/in` into `folder/live/in`.
    pub(super) fn start(folder: &Path) -> Result<Self> {
        let (from, live) = (files(&folder.join("in"))?, folder.join("live"));
        fs::create_dir_all(live.join("in"))?;
        fs::copy(folder.join("users.csv"), live.join("users.csv"))?;
        let (hurry, hurries) = channel();
        let give = move || {
            let mut waits = true;
            for file in from {
                let name = file.file_name().context("a file has a name")?;
                // The file appears atomically.
                let aside = live.join(name);
                fs::copy(&file, &aside)?;
                fs::rename(&aside, live.join("in").join(name))?;
                waits = waits && hurries.recv_timeout(PAUSE).is_err();
            }
            Ok(())
        };
        Ok(Self { hurry, thread: std::thread::spawn(give) })
    }

    /// Feeds all remaining files at once.
    pub(super) fn finish(self) -> Result<()> {
        // It may already have fed everything.
        self.hurry.send(()).unwrap_or_default();
        self.thread.join().map_err(|_| anyhow!("the files did not come"))?
    }
}
