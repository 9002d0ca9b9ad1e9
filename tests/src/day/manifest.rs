//! The pipeline of a simulated day, and the variants of its manifest.

use std::path::Path;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::event::Edit;

/// What kind of input there is, and when a run ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Files are read once; the run ends with them.
    Job,
    /// The folder is watched for new files.
    Watch,
    /// Files grow, and are renamed.
    Follow,
}

/// Formats of the sink.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    /// JSON lines.
    Ndjson,
    /// CSV with a header.
    Csv,
    /// Parquet.
    Parquet,
}

impl Format {
    /// The file extension.
    pub(super) fn extension(self) -> &'static str {
        match self {
            Self::Ndjson => "ndjson",
            Self::Csv => "csv",
            Self::Parquet => "parquet",
        }
    }
}

/// The manifest, as far as a day changes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Manifest {
    /// Kind of input.
    pub kind: Kind,
    /// Whether a step keeps state by key.
    pub remembers: bool,
    /// Whether dead letters have their own location.
    pub letters: bool,
    /// Whether the input folder gets thousands of files.
    pub busy: bool,
    /// See [`Edit`].
    pub parallelism: u32,
    pub pieces: u32,
    pub interval: u32,
    pub columns: u32,
    pub format: Format,
    /// Number of the sink's folder.
    pub place: u32,
    pub single: bool,
    pub sink: u32,
    pub step: u32,
    pub source: u32,
    /// Every nth row breaks the rule; 0 for none.
    pub rule: u64,
}

impl Manifest {
    /// A random initial manifest.
    pub(super) fn any(random: &mut ChaCha8Rng) -> Self {
        let kind = [Kind::Job, Kind::Job, Kind::Watch, Kind::Follow][random.random_range(0..4)];
        Self {
            kind,
            remembers: random.random_bool(0.3),
            letters: random.random_bool(0.5),
            busy: false,
            parallelism: random.random_range(1..4),
            pieces: [300, 2_000, 1 << 20][random.random_range(0..3)],
            interval: [5, 20][random.random_range(0..2)],
            columns: 0,
            format: [Format::Ndjson, Format::Csv, Format::Parquet][random.random_range(0..3)],
            place: 0,
            single: kind == Kind::Job && random.random_bool(0.4),
            sink: 0,
            step: 0,
            source: 0,
            rule: random.random_range(3..12),
        }
    }

    /// A copy with an edit applied.
    #[must_use]
    pub(super) fn edited(&self, edit: Edit) -> Self {
        let mut new = self.clone();
        match edit {
            Edit::Parallelism(n) => new.parallelism = n,
            Edit::Pieces(bytes) => new.pieces = bytes,
            Edit::Interval(ms) => new.interval = ms,
            Edit::Columns(which) => new.columns = which,
            Edit::Format(format) => new.format = format,
            Edit::Place => new.place += 1,
            Edit::Single(single) => new.single = single,
            Edit::Sink => new.sink += 1,
            Edit::Step => new.step += 1,
            Edit::Source => new.source += 1,
            Edit::Rule(every) => new.rule = every,
        }
        new
    }

    /// Whether the sink writes something else, or elsewhere.
    pub(super) fn writes_otherwise(&self, other: &Self) -> bool {
        (self.columns, self.format, self.place, self.single, self.sink)
            != (other.columns, other.format, other.place, other.single, other.sink)
    }

    /// Its YAML, with all paths below `root`; `pad` is a text column's type, and `out` the sink's folder.
    pub(super) fn text(&self, root: &Path, input: &str, out: &Path, pad: &str) -> String {
        let Self { parallelism, interval, pieces, source, step, sink, .. } = self;
        let (root, extension) = (root.display(), self.format.extension());
        // Back-to-back epochs would take one file each.
        let interval = if self.busy { interval * 20 } else { *interval };
        let mode = if self.kind == Kind::Job { "job\n  laterRuns: incremental" } else { "streaming" };
        let follow = self.kind == Kind::Follow;
        let event_time =
            if self.remembers { "\n      eventTime: {column: t, idleTimeout: 100ms}" } else { "" };
        let once = if self.remembers {
            "\n    - {name: once, dedupe: {key: [id], within: 1h, eventTime: t}}"
        } else {
            ""
        };
        let rule = if self.rule == 0 { "true".to_owned() } else { format!("id % {} <> 1", self.rule) };
        let columns = ["[id, v, pad]", "[v, id, pad]", "[id, t, v]"][self.columns as usize % 3];
        let letters = if self.letters { format!(", path: '{root}/letters'") } else { String::new() };
        let file = if self.single { format!("/all.{extension}") } else { String::new() };
        let out = out.display();
        format!(
            "apiVersion: etl.router/v1
kind: Pipeline
metadata: {{name: day}}
spec:
  mode: {mode}
  checkpoint: {{interval: {interval}ms}}
  parallelism: {parallelism}
  sources:
    - name: rows-{source}
      file: {{path: '{root}/{input}', format: ndjson, rangeBytes: {pieces}, pollInterval: 20ms, follow: {follow}}}
      schema: {{id: int64, v: int64, t: timestamp, pad: {pad}}}{event_time}
  steps:
    - {{name: rule, validate: {{rules: {{good: {rule}}}}}}}{once}
    - {{name: pace-{step}, rate_limit: {{rowsPerSecond: 2000, burst: 20}}}}
    - {{name: pick, select: {columns}}}
  sinks:
    - name: out-{sink}
      file: {{path: '{out}{file}', format: {extension}}}
  dlq: {{maxRatio: 1.0, wholeRows: true{letters}}}
"
        )
    }
}
