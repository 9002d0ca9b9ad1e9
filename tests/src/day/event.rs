//! The events of a simulated day, and how a seed chooses them.

use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::manifest::{Format, Kind, Manifest};

/// One event of a day.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Event {
    /// This many rows arrive, in a new file or appended to the followed one.
    Write(u32),
    /// The followed file is renamed, and a new one takes its place.
    Rotate,
    /// An input file, chosen by index modulo their count, is renamed, whether read or not.
    RenameInput(usize),
    /// An input file is deleted once it has been read.
    DeleteInput(usize),
    /// This many files arrive, with one row each.
    Backlog(u32),
    /// This percentage of the input files is deleted once they have been read.
    Retention(usize),
    /// This percentage of the input files is compressed, whether read or not.
    Compress(usize),
    /// This percentage of the input files is renamed, whether read or not.
    RenameMany(usize),
    /// The input folder is replaced by a copy.
    NewDisk {
        /// Whether the files keep their modification times.
        dates: bool,
    },
    /// Several runs in a row are killed or drained.
    Stops(Vec<End>),
    /// The pipeline runs.
    Run(Run),
    /// The manifest is changed.
    Edit(Edit),
    /// The sink's output is moved away, with or without its ledger.
    TakeOutput {
        /// All of the sink's folder, not only what readers see.
        ledger: bool,
    },
    /// The data directory is deleted.
    LoseData,
    /// The data directory is renamed.
    MoveData,
    /// The data directory is copied.
    Backup,
    /// The copy takes the data directory's place.
    Restore,
    /// The store is unavailable when the pipeline starts, and then returns.
    StoreAway,
    /// Failed rows are replayed, under a rule that all of them satisfy.
    Replay(End),
    /// The same with a manifest under which they cannot be read.
    WrongReplay,
    /// Another pipeline of the same name, with its own data directory and target, runs on the same store.
    Twin,
}

/// The script of one run.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Run {
    /// How it ends.
    pub end: End,
    /// What happens while it is briefly suspended.
    pub meanwhile: Option<(Moment, Box<Event>)>,
}

/// How a process ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// By itself, when there is nothing left to do.
    Whole,
    /// As by `kill -9`.
    Killed(Moment),
    /// It is drained.
    Drained(Moment),
}

/// A moment in a process: the nth pass of a crash point. If it never occurs, the process ends normally.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Moment {
    /// Index of the crash point.
    pub point: usize,
    /// Which pass.
    pub passing: u32,
}

/// A change of the manifest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Edit {
    /// Subtasks of a node.
    Parallelism(u32),
    /// Bytes of a piece of a file.
    Pieces(u32),
    /// Milliseconds between epochs.
    Interval(u32),
    /// Which columns the sink writes, and in which order.
    Columns(u32),
    /// The sink's format.
    Format(Format),
    /// The sink writes into another folder.
    Place,
    /// The sink makes one file, or many.
    Single(bool),
    /// The sink is renamed.
    Sink,
    /// A step is renamed.
    Step,
    /// The source is renamed.
    Source,
    /// Every nth row breaks the rule.
    Rule(u64),
}

impl Edit {
    fn any(random: &mut ChaCha8Rng, kind: Kind) -> Self {
        match random.random_range(0..if kind == Kind::Job { 12 } else { 11 }) {
            0 => Self::Parallelism(random.random_range(1..4)),
            1 => Self::Pieces([300, 1_000, 4_000, 1 << 20][random.random_range(0..4)]),
            2 => Self::Interval([5, 20, 60][random.random_range(0..3)]),
            3 | 4 => Self::Columns(random.random_range(0..3)),
            5 | 6 => Self::Format([Format::Ndjson, Format::Csv, Format::Parquet][random.random_range(0..3)]),
            7 => Self::Place,
            8 => Self::Sink,
            9 => {
                if random.random_bool(0.7) {
                    Self::Step
                } else {
                    Self::Source
                }
            }
            10 => Self::Rule(random.random_range(3..12)),
            _ => Self::Single(random.random_bool(0.6)),
        }
    }
}

impl Moment {
    fn any(random: &mut ChaCha8Rng) -> Self {
        Self { point: random.random_range(0..1_000), passing: random.random_range(1..5) }
    }
}

impl End {
    fn any(random: &mut ChaCha8Rng) -> Self {
        match random.random_range(0..10) {
            0..4 => Self::Whole,
            4..8 => Self::Killed(Moment::any(random)),
            _ => Self::Drained(Moment::any(random)),
        }
    }
}

impl Event {
    pub(super) fn backlog(random: &mut ChaCha8Rng) -> Self {
        Self::Backlog(random.random_range(300..1_500))
    }

    /// A random event in a busy input folder.
    pub(super) fn in_inbox(random: &mut ChaCha8Rng) -> Self {
        let percent = [1, 10, 50, 100][random.random_range(0..4)];
        match random.random_range(0..14) {
            0..2 => Self::backlog(random),
            2..4 => Self::Retention(percent),
            4..6 => Self::Compress(percent),
            6..8 => Self::RenameMany(percent),
            8..10 => Self::NewDisk { dates: random.random_bool(0.7) },
            _ => {
                let stop = |random: &mut ChaCha8Rng| match random.random_bool(0.5) {
                    true => End::Killed(Moment::any(random)),
                    false => End::Drained(Moment::any(random)),
                };
                Self::Stops((0..random.random_range(2..5)).map(|_| stop(random)).collect())
            }
        }
    }

    /// A random event that is possible for this pipeline.
    pub(super) fn any(random: &mut ChaCha8Rng, start: &Manifest) -> Self {
        let follows = start.kind == Kind::Follow;
        match random.random_range(0..100) {
            0..18 => Self::Write(random.random_range(1..120)),
            18..24 if follows => Self::Rotate,
            18..22 => Self::RenameInput(random.random_range(0..100)),
            22..24 => Self::DeleteInput(random.random_range(0..100)),
            24..55 => {
                let meanwhile = random.random_bool(if follows { 0.4 } else { 0.1 }).then(|| {
                    let rotates = follows && random.random_bool(0.6);
                    let event = if rotates { Self::Rotate } else { Self::Write(random.random_range(1..60)) };
                    (Moment::any(random), Box::new(event))
                });
                Self::Run(Run { end: End::any(random), meanwhile })
            }
            55..75 => Self::Edit(Edit::any(random, start.kind)),
            75..80 => Self::TakeOutput { ledger: random.random_bool(0.6) },
            80..83 => Self::LoseData,
            83..85 => Self::MoveData,
            85..88 => Self::Backup,
            88..91 => Self::Restore,
            91..93 => Self::StoreAway,
            93..97 => Self::Replay(End::any(random)),
            97..98 => Self::WrongReplay,
            _ => Self::Twin,
        }
    }
}
