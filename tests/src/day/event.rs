//! What can happen on a day, and how a seed chooses it.

use rand::Rng;
use rand_chacha::ChaCha8Rng;

use super::manifest::{Format, Kind, Manifest};

/// Something that happens.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Event {
    /// So many rows come in: in a new file, or behind those of the followed one.
    Write(u32),
    /// The followed file gets another name, and a new one has its place.
    Rotate,
    /// An input file, counted round, gets another name, read or not.
    RenameInput(usize),
    /// It is deleted once it is read.
    DeleteInput(usize),
    /// The pipeline runs.
    Run(Run),
    /// The manifest is changed.
    Edit(Edit),
    /// What the sink has written is moved away, with its ledger or without.
    TakeOutput {
        /// All of the sink's folder, not only what readers see.
        ledger: bool,
    },
    /// The data directory is deleted.
    LoseData,
    /// The data directory gets another name.
    MoveData,
    /// The data directory is copied.
    Backup,
    /// The copy takes the data directory's place.
    Restore,
    /// The store is away while the pipeline is started, and comes back.
    StoreAway,
    /// Rows that have failed are sent through the pipeline again, under a rule that all of them keep.
    Replay(End),
    /// The same with a manifest under which they cannot be read.
    WrongReplay,
    /// Another pipeline of this name, with a data directory and a target of its own, runs on the same store.
    Twin,
}

/// How a run goes.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Run {
    /// How it ends.
    pub end: End,
    /// What happens while it stands still for a moment.
    pub meanwhile: Option<(Moment, Box<Event>)>,
}

/// How a process ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// By itself, when there is nothing left to do.
    Whole,
    /// As by `kill -9`.
    Killed(Moment),
    /// It is asked to end, and finishes what it has begun.
    Drained(Moment),
}

/// A moment of a process: the so-many-th passing of a crash point. Those that do not come leave it to its own end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Moment {
    /// Which point, of all that there are.
    pub point: usize,
    /// Which passing.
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
    /// The sink has another name.
    Sink,
    /// A step has another name.
    Step,
    /// The source has another name.
    Source,
    /// Every so-many-th row breaks the rule.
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
    /// Something that may happen to this pipeline.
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
