//! The simulated user: performs the day's events, and follows the advice in error messages.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};

use super::event::{Edit, End, Event, Run};
use super::inbox;
use super::manifest::{Format, Kind, Manifest};
use super::outputs::{self, MORE};
use super::process::{self, Ended};

/// The pipeline must run within this many starts, whatever was refused before.
const TRIES: usize = 6;

/// A legitimate reason for a start to be refused, which determines the fix.
enum Excuse {
    /// The data directory is new, and the target is not.
    NewLife,
    /// The data directory is an older copy; the newer one is at this path.
    Older(PathBuf),
    /// The manifest had an edit that may be refused; this is the previous one.
    Edited(Box<Manifest>),
}

impl Excuse {
    fn allows(&self, code: &str) -> bool {
        let codes: &[&str] = match self {
            Self::NewLife | Self::Older(_) => &["ledger-ahead", "target-taken", "target-exists"],
            Self::Edited(_) => &["state-would-be-lost", "target-columns", "target-exists"],
        };
        codes.contains(&code)
    }
}

/// The user and their knowledge.
pub(super) struct Person {
    root: PathBuf,
    manifest: Manifest,
    /// Whether the store is outside the data directory.
    store: bool,
    data: PathBuf,
    /// Rows that have come in.
    rows: BTreeSet<u64>,
    /// Of these, rows that were moved away with an output.
    taken: BTreeSet<u64>,
    /// Number of files and folders named so far.
    names: u32,
    /// The last run succeeded, with nothing left to do.
    settled: bool,
    began: bool,
    /// A replay was interrupted.
    replaying: bool,
    excuses: Vec<Excuse>,
    /// The user accepts a loss of state.
    agrees: bool,
    backup: Option<(PathBuf, Manifest)>,
}

impl Person {
    /// A user with an empty folder.
    ///
    /// # Errors
    /// When folders cannot be made.
    pub(super) fn new(root: &Path, manifest: Manifest, store: bool) -> Result<Self> {
        fs::create_dir_all(root.join("in"))?;
        fs::create_dir_all(root.join("deleted"))?;
        Ok(Self {
            root: root.to_owned(),
            data: root.join("data"),
            manifest,
            store,
            rows: BTreeSet::new(),
            taken: BTreeSet::new(),
            names: 0,
            settled: false,
            began: false,
            replaying: false,
            excuses: Vec::new(),
            agrees: false,
            backup: None,
        })
    }

    /// Performs one event.
    ///
    /// # Errors
    /// On a violation.
    pub(super) fn live(&mut self, event: &Event) -> Result<()> {
        match event {
            Event::Write(n) => self.write(*n),
            Event::Rotate => self.rotate(),
            Event::RenameInput(which) => self.move_input(*which, "in/renamed"),
            Event::DeleteInput(which) => {
                self.settle()?;
                // An older data directory would miss it.
                self.backup = None;
                self.move_input(*which, "deleted/rows")
            }
            Event::Backlog(n) => {
                self.settled = false;
                let lines = self.records(*n);
                inbox::backlog(&self.root, &lines)
            }
            Event::Retention(percent) => {
                self.settle()?;
                self.backup = None;
                self.move_inputs(inbox::share(&self.root, *percent)?, "deleted/rows")
            }
            Event::Compress(percent) => {
                inbox::share(&self.root, *percent)?.iter().try_for_each(|f| inbox::compress(f))
            }
            Event::RenameMany(percent) => self.move_inputs(inbox::share(&self.root, *percent)?, "in/renamed"),
            Event::NewDisk { dates: true } => inbox::copy_to_new_disk(&self.root, true),
            Event::NewDisk { dates: false } => {
                // A file with another name, date and inode is another file, so no rename may go unseen.
                self.settle()?;
                self.backup = None;
                inbox::copy_to_new_disk(&self.root, false)?;
                self.settle()
            }
            Event::Stops(ends) => {
                ends.iter().try_for_each(|end| self.run(&Run { end: *end, meanwhile: None }))
            }
            Event::Run(run) => self.run(run),
            Event::Edit(edit) => self.edit(*edit),
            Event::TakeOutput { ledger } => self.take_output(*ledger),
            Event::LoseData => self.lose_data(),
            Event::MoveData => {
                let name = self.name("data");
                if self.data.exists() {
                    fs::rename(&self.data, &name)?;
                }
                self.data = name;
                Ok(())
            }
            Event::Backup => self.back_up(),
            Event::Restore => self.restore(),
            Event::StoreAway => self.store_away(),
            Event::Replay(end) => self.replay(*end, "string").map(drop),
            Event::WrongReplay => self.replay(End::Whole, "int64").map(drop),
            Event::Twin => self.twin(),
        }
    }

    /// Ends the day: reads the remaining input, replays failed rows, and checks that every row is there once.
    ///
    /// # Errors
    /// On a violation.
    pub(super) fn conclude(&mut self) -> Result<()> {
        self.settle()?;
        if let Some(Ended::Refused { said, .. }) = self.replay(End::Whole, "string")? {
            bail!("dead letters cannot be replayed in the end:\n{said}");
        }
        self.settle()?;
        let found = self.found()?;
        let wanted: BTreeSet<u64> = self.rows.difference(&self.taken).copied().collect();
        let lost: Vec<_> = wanted.iter().filter(|id| !found.contains(id)).collect();
        ensure!(lost.is_empty(), "{} of {} rows are lost, as {:?}", lost.len(), wanted.len(), lost[0]);
        Ok(())
    }

    /// All rows that readers see, none of which may be there twice.
    fn found(&self) -> Result<BTreeSet<u64>> {
        let mut found = BTreeSet::new();
        for folder in self.places()? {
            for (id, times) in outputs::rows(&folder)? {
                ensure!(times == 1 && found.insert(id), "the row {id} is there twice");
                ensure!(!self.taken.contains(&id), "the row {id} was moved away and is there again");
            }
        }
        Ok(found)
    }

    /// Folders that sinks have written to and that are still theirs.
    fn places(&self) -> Result<Vec<PathBuf>> {
        let entries = fs::read_dir(&self.root)?.map(|entry| Ok(entry?.path()));
        let all: Vec<PathBuf> = entries.collect::<Result<_>>()?;
        let outs = |path: &PathBuf| path.file_name().is_some_and(|n| n.to_string_lossy().starts_with("out-"));
        Ok(all.into_iter().filter(outs).collect())
    }

    fn name(&mut self, what: &str) -> PathBuf {
        self.names += 1;
        self.root.join(format!("{what}-{}", self.names))
    }

    fn out(&self) -> PathBuf {
        self.root.join(format!("out-{}", self.manifest.place))
    }

    fn records(&mut self, n: u32) -> String {
        let first = self.rows.last().map_or(0, |last| last + 1);
        let mut text = String::new();
        for id in first..first + u64::from(n) {
            let (minute, second, ms) = (id / 60_000 % 60, id / 1000 % 60, id % 1000);
            let t = format!("2025-05-01T10:{minute:02}:{second:02}.{ms:03}Z");
            writeln!(text, r#"{{"id":{id},"v":{},"t":"{t}","pad":"text of the row {id}"}}"#, id + MORE)
                .expect("a string takes all that is written to it");
            self.rows.insert(id);
        }
        text
    }

    fn write(&mut self, n: u32) -> Result<()> {
        let text = self.records(n);
        self.settled = false;
        if self.manifest.kind == Kind::Follow {
            let path = self.root.join("in").join("app.ndjson");
            let mut file = fs::OpenOptions::new().create(true).append(true).open(path)?;
            return file.write_all(text.as_bytes()).context("rows cannot be written");
        }
        // Files appear atomically.
        let (aside, name) = (self.root.join("aside"), self.name("in/rows"));
        fs::write(&aside, text)?;
        fs::rename(aside, name.with_extension("ndjson")).context("a file cannot be renamed")
    }

    fn rotate(&mut self) -> Result<()> {
        let (path, name) = (self.root.join("in").join("app.ndjson"), self.name("in/app.ndjson"));
        if path.exists() {
            fs::rename(&path, name)?;
            fs::write(path, "")?;
        }
        Ok(())
    }

    /// Moves one of several input files.
    fn move_input(&mut self, which: usize, to: &str) -> Result<()> {
        let files = outputs::files(&self.root.join("in"), false)?;
        self.move_inputs(Vec::from_iter((files.len() > 1).then(|| files[which % files.len()].clone())), to)
    }

    fn move_inputs(&mut self, files: Vec<PathBuf>, to: &str) -> Result<()> {
        files.iter().try_for_each(|file| inbox::rename(file, &self.name(to)))
    }

    fn edit(&mut self, edit: Edit) -> Result<()> {
        let (new, before) = (self.manifest.edited(edit), self.manifest.clone());
        // An unfinished single file must continue as it began, and a source must remain identifiable.
        // Otherwise nothing can be lost, so the user consents to whatever the pipeline asks.
        let single = new.single || before.single;
        let may_go_on = match edit {
            Edit::Source => false,
            // The file belongs to the sink that has made it.
            Edit::Sink => !single,
            // Rows with other columns cannot be appended to a CSV file.
            Edit::Columns(_) if single && new.format == Format::Csv => !new.writes_otherwise(&before),
            _ => !single || self.settled || !new.writes_otherwise(&before),
        };
        if !may_go_on {
            self.excuses.push(Excuse::Edited(Box::new(before)));
        } else {
            self.agrees |= new.writes_otherwise(&before);
        }
        let moves = (new.place, new.sink) != (self.manifest.place, self.manifest.sink);
        if moves && self.excuses.iter().any(|excuse| matches!(excuse, Excuse::NewLife)) {
            // Nothing would warn the user any more about rows from the previous life.
            self.retire(&self.out())?;
        }
        self.manifest = new;
        Ok(())
    }

    fn arguments(&self, verb: &[&str], manifest: &Path, data: &Path) -> Vec<String> {
        let mut all: Vec<String> = verb.iter().map(ToString::to_string).collect();
        let mut path = |flag: &str, path: &Path| all.extend([flag.to_owned(), path.display().to_string()]);
        path("-f", manifest);
        path("--data-dir", data);
        if self.store {
            path("--store", &self.root.join("store"));
        }
        if verb == ["run"] && self.manifest.kind != Kind::Job {
            all.extend(["--drain-when-idle".to_owned(), "150ms".to_owned()]);
        }
        if verb == ["run"] && self.agrees && !self.excuses.iter().any(|e| matches!(e, Excuse::Edited(_))) {
            all.push("--accept-state-loss".to_owned());
        }
        all
    }

    fn start(&mut self, run: &Run) -> Result<Ended> {
        let path = self.root.join("day.yaml");
        fs::write(&path, self.manifest.text(&self.root, "in", &self.out(), "string"))?;
        let arguments = self.arguments(&["run"], &path, &self.data);
        let (root, end) = (self.root.clone(), run.end);
        self.began = true;
        match &run.meanwhile {
            Some((moment, event)) => {
                let mut live = || self.live(event);
                process::run(&root, &arguments, end, Some((*moment, &mut live)))
            }
            None => process::run(&root, &arguments, end, None),
        }
    }

    /// Finishes an interrupted replay, which blocks other writers of the same file.
    fn finish_replay(&mut self) -> Result<()> {
        if self.replaying && self.manifest.single {
            self.replay(End::Whole, "string")?;
        }
        Ok(())
    }

    /// Runs the pipeline. After a legitimate refusal, follows its advice and starts it again.
    fn run(&mut self, run: &Run) -> Result<()> {
        self.finish_replay()?;
        for _ in 0..TRIES {
            let before = self.settled.then(|| self.outside()).transpose()?;
            let ended = self.start(run)?;
            let Ended::Refused { code, said } = ended else {
                self.settled = ended == Ended::Well && run.end == End::Whole && run.meanwhile.is_none();
                if ended == Ended::Well {
                    self.excuses.clear();
                    self.agrees = false;
                }
                return self.found().map(drop);
            };
            if code == "output-gone" && !self.taken.is_empty() {
                // It ran, and reports that all of the output was removed.
                self.settled = false;
                return self.found().map(drop);
            }
            let Some(at) = self.excuses.iter().position(|excuse| excuse.allows(&code)) else {
                bail!("it is refused without a reason:\n{said}");
            };
            if let Some(mut before) = before {
                let mut after = self.outside()?;
                if code == "target-columns" {
                    // The pipeline owns the target, which has recorded this start.
                    for files in [&mut before, &mut after] {
                        files.retain(|path, _| {
                            !path.parent().is_some_and(|folder| folder.ends_with("starts"))
                        });
                    }
                }
                ensure!(after == before, "it was refused and has changed something:\n{said}");
            }
            match self.excuses.remove(at) {
                Excuse::NewLife => self.retire(&self.out())?,
                Excuse::Older(newer) => {
                    fs::remove_dir_all(&self.data)?;
                    fs::rename(newer, &self.data)?;
                }
                Excuse::Edited(before) => {
                    self.manifest = *before;
                    self.excuses.retain(|excuse| !matches!(excuse, Excuse::Edited(_)));
                }
            }
        }
        bail!("it is refused again and again");
    }

    /// Runs until nothing is left to do.
    fn settle(&mut self) -> Result<()> {
        let whole = Run { end: End::Whole, meanwhile: None };
        // On a busy machine a streaming pipeline may be idle for a moment before it has read all.
        let times = if self.manifest.kind == Kind::Job { 1 } else { 2 };
        (0..times).try_for_each(|_| self.run(&whole))
    }

    /// Everything outside the data directory.
    fn outside(&self) -> Result<std::collections::BTreeMap<PathBuf, Vec<u8>>> {
        let mut folders = self.places()?;
        folders.extend([self.root.join("in"), self.root.join("letters")]);
        outputs::tree(&folders)
    }

    fn retire(&mut self, folder: &Path) -> Result<()> {
        let name = self.name("away");
        if folder.exists() {
            fs::rename(folder, name)?;
        }
        Ok(())
    }

    fn take_output(&mut self, ledger: bool) -> Result<()> {
        self.settle()?;
        let out = self.out();
        self.taken.extend(outputs::rows(&out)?.into_keys());
        if ledger {
            return self.retire(&out);
        }
        outputs::files(&out, false)?.into_iter().try_for_each(|file| Ok(fs::remove_file(file)?))
    }

    /// The data directory is deleted; what earlier manifests have written elsewhere is moved away, and the target is forgotten.
    fn lose_data(&mut self) -> Result<()> {
        if !self.data.exists() {
            return Ok(());
        }
        fs::remove_dir_all(&self.data)?;
        if self.store {
            fs::remove_dir_all(self.root.join("store"))?;
        }
        // All is read again, so all has to be there.
        self.move_inputs(outputs::files(&self.root.join("deleted"), false)?, "in/rows")?;
        let out = self.out();
        for place in self.places()?.into_iter().filter(|place| *place != out) {
            self.retire(&place)?;
        }
        if !self.taken.is_empty() || self.manifest.sink > 0 {
            // Rows that were moved out of the target are written again. A renamed sink is refused only if its rows are there.
            self.retire(&self.out())?;
            self.taken.clear();
        }
        (self.settled, self.began, self.replaying, self.backup) = (false, false, false, None);
        self.excuses.push(Excuse::NewLife);
        Ok(())
    }

    fn back_up(&mut self) -> Result<()> {
        // With the store outside, its objects would have to come back as well.
        if self.store || !self.data.exists() || !self.excuses.is_empty() {
            return Ok(());
        }
        let copy = self.name("copy");
        outputs::copy_folder(&self.data, &copy)?;
        self.backup = Some((copy, self.manifest.clone()));
        Ok(())
    }

    fn restore(&mut self) -> Result<()> {
        let Some((copy, manifest)) = self.backup.take() else { return Ok(()) };
        let same = (manifest.place, manifest.sink, manifest.single)
            == (self.manifest.place, self.manifest.sink, self.manifest.single);
        if !same || !self.excuses.is_empty() {
            return Ok(());
        }
        let newer = self.name("newer");
        fs::rename(&self.data, &newer)?;
        fs::rename(copy, &self.data)?;
        self.excuses.push(Excuse::Older(newer));
        Ok(())
    }

    fn store_away(&mut self) -> Result<()> {
        let (store, away) = (self.root.join("store"), self.root.join("store-away"));
        if !self.store || !store.exists() || !self.excuses.is_empty() {
            return Ok(());
        }
        fs::rename(&store, &away)?;
        let before = self.outside()?;
        let ended = self.start(&Run { end: End::Whole, meanwhile: None })?;
        ensure!(matches!(ended, Ended::Refused { .. }), "it runs without its store");
        ensure!(self.outside()? == before, "without its store it has changed something");
        if store.exists() {
            fs::remove_dir_all(&store)?;
        }
        fs::rename(away, store).context("the store cannot come back")
    }

    /// Replays dead letters; `None` if there is nothing to replay yet.
    fn replay(&mut self, end: End, pad: &str) -> Result<Option<Ended>> {
        if !self.began || !self.excuses.is_empty() {
            return Ok(None);
        }
        let path = self.root.join("fixed.yaml");
        let mended = Manifest { rule: 0, ..self.manifest.clone() };
        fs::write(&path, mended.text(&self.root, "in", &self.out(), pad))?;
        let arguments = self.arguments(&["dlq", "replay"], &path, &self.data);
        let ended = process::run(&self.root, &arguments, end, None)?;
        if let Ended::Refused { said, .. } = &ended {
            ensure!(pad != "string", "a replay is refused:\n{said}");
        }
        self.replaying = ended != Ended::Well;
        self.found()?;
        Ok(Some(ended))
    }

    /// Another user runs a pipeline of the same name on the same store, several times.
    fn twin(&mut self) -> Result<()> {
        // The store belongs to the first pipeline that uses it.
        if !self.store || !self.began || !self.excuses.is_empty() {
            return Ok(());
        }
        let (data, path, out) = (self.name("twin"), self.root.join("twin.yaml"), self.root.join("twin-out"));
        fs::create_dir_all(self.root.join("twin-in"))?;
        for _ in 0..4 {
            let id = u64::from(self.names);
            let row = format!(r#"{{"id":{id},"v":{},"t":"2025-05-01T10:00:00Z","pad":""}}"#, id + MORE);
            fs::write(self.name("twin-in/row").with_extension("ndjson"), format!("{row}\n"))?;
            fs::write(&path, self.manifest.text(&self.root, "twin-in", &out, "string"))?;
            process::run(&self.root, &self.arguments(&["run"], &path, &data), End::Whole, None)?;
        }
        self.retire(&out)
    }
}
