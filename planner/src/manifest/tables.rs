//! The tables of all manifest kinds. Each step has its own in [`crate::steps`].

use super::params;
use super::schemas::SCHEMA_REF;
use super::shape::{Forms, Key, Role, Shape, Table, key, of_store, required};
use crate::steps;

pub(crate) const API_VERSION: &str = "etl.router/v1";
/// The kind of document that tests a pipeline.
pub(crate) const TEST: &str = "Test";
/// [`API_VERSION`] and its aliases.
pub(crate) const API_VERSIONS: &[&str] = &[API_VERSION, "conveyor.router/v1", "conveyor.etl/v1"];
/// Kinds; each also with the prefix `Etl`.
pub(crate) const KINDS: &[&str] =
    &["Source", "Transform", "Lookup", "Sink", "Pipeline", "Schema", "Test", "Values"];
/// Maximum subtasks per node.
pub(crate) const MAX_PARALLELISM: i64 = 1024;

pub(crate) const NAMES: Shape =
    Shape::Either(Forms { scalar: Some(&Shape::Text), list: Some(&Shape::List(&Shape::Text)), map: None });
pub(crate) const TYPES: Shape = Shape::Either(Forms {
    scalar: None,
    list: Some(&Shape::List(&Shape::Map(&Shape::Type))),
    map: Some(&Shape::Map(&Shape::Type)),
});
const RETRIES: Shape = Shape::Integer { min: 0, max: 1_000_000 };
const BACKOFF_MS: Shape = Shape::Integer { min: 1, max: 86_400_000 };
const PARALLELISM: Shape = Shape::Integer { min: 1, max: MAX_PARALLELISM };

pub(crate) static METADATA: Table = Table {
    connector: None,
    fields: &[
        required("name", Shape::Name, "Name, unique among the objects of its kind in the namespace."),
        key("namespace", Shape::Name, "Namespace; `default` if omitted."),
        key("labels", Shape::Map(&Shape::Text), "Labels for selecting objects."),
        key("annotations", Shape::Map(&Shape::Text), "Free-form notes, ignored by the planner."),
    ],
};

static RETRY: Table = Table {
    connector: None,
    fields: &[
        key("maxRetries", RETRIES, "Retries after the first attempt; 3 by default."),
        key(
            "base",
            Shape::Duration,
            "Delay before the first retry, doubled for each further one; 100ms by default.",
        ),
        key("max", Shape::Duration, "Maximum delay between retries; 10s by default."),
    ],
};

static EVENT_TIME: Table = Table {
    connector: None,
    fields: &[
        required(
            "column",
            Shape::Text,
            "A timestamp or date: a column of the source or of its first steps, a nested field, or an SQL expression.",
        ),
        key(
            "allowedLateness",
            Shape::Duration,
            "How far the watermark trails the largest event time; 0s by default, or up to 5s before sessions.",
        ),
        key(
            "idleTimeout",
            Shape::Duration,
            "A split with no rows for this long stops holding back the watermark. If unset, an open split always \
             holds it back.",
        ),
        key("late", Shape::OneOf(&["keep", "drop", "dlq"]), "What happens to late rows; `keep` by default."),
        key(
            "maxLag",
            Shape::Duration,
            "Streaming: while there is nothing to read, the watermark follows the clock at this distance. Off by default.",
        ),
        key(
            "maxAhead",
            Shape::Duration,
            "A row further ahead of the clock than this is a dead letter, and moves no watermark. Off by default.",
        ),
    ],
};

macro_rules! source_keys {
    ($($first:expr),*) => {
        &[
            $($first,)*
            key("schema", TYPES, "Column types; those not listed are inferred."),
            SCHEMA_REF,
            key("otherFields", Shape::OneOf(&["keep"]), "For JSON objects: sinks of JSON write each message with all its fields, and only those that a step uses are decoded."),
            key("eventTime", Shape::Object(&EVENT_TIME), "The event-time column and its watermark settings."),
            key("parallelism", PARALLELISM, "Number of reading subtasks; the pipeline's parallelism by default."),
            key("retry", Shape::Object(&RETRY), "Retry policy for when the source is unavailable."),
        ]
    };
}

macro_rules! sink_keys {
    ($($first:expr),*) => {
        &[
            $($first,)*
            SCHEMA_REF,
            key("when", Shape::Sql, "SQL condition; only rows for which it is true are written."),
            key("otherwise", Shape::Bool, "If `true`, receives the rows that no other sink with the same input takes."),
            key("parallelism", PARALLELISM, "Number of writing subtasks; the pipeline's parallelism by default."),
            key("capacity", Shape::Size, "Limit of the sink's input queue: a number of rows, or a size with its unit."),
            key("retry", Shape::Object(&RETRY), "Retry policy for when the sink is unavailable."),
        ]
    };
}

pub(crate) static SOURCE: Table = Table { connector: Some(Role::Source), fields: source_keys!() };
pub(crate) static SOURCE_ALL: Table = Table {
    connector: Some(Role::Source),
    fields: source_keys!(key(
        "name",
        Shape::PartName,
        "Name, used in `from` and to keep the source's positions across edits."
    )),
};
static EFFECT: Table = Table {
    connector: Some(Role::Source),
    fields: &[
        required("name", Shape::Name, "Name, different from those of sources and steps."),
        key("retry", Shape::Object(&RETRY), "Retry policy for when the service is unavailable."),
    ],
};
pub(crate) static SINK: Table = Table { connector: Some(Role::Sink), fields: sink_keys!() };
pub(crate) static SINK_ALL: Table = Table {
    connector: Some(Role::Sink),
    fields: sink_keys!(
        key("name", Shape::PartName, "Name, used to keep the sink's ledger across edits."),
        key("ref", Shape::Name, "Name of a Sink object to use, for when `from` or `when` is set here."),
        key("from", NAMES, "Steps or sources whose rows are written; the last step by default.")
    ),
};
pub(crate) static LOOKUP: Table = Table {
    connector: Some(Role::Lookup),
    fields: &[
        key("schema", TYPES, "Column types; those not listed are inferred."),
        SCHEMA_REF,
        key("refresh", Shape::Duration, "How often the table is reloaded; never by default."),
    ],
};

pub(crate) static TRANSFORM: Table = Table {
    connector: Some(Role::Transform),
    fields: &[
        key("steps", Shape::List(&STEP_FORM), "Steps, applied in order."),
        key(
            "parallelism",
            PARALLELISM,
            "Number of subtasks of its steps; the pipeline's parallelism by default.",
        ),
    ],
};

static CHECKPOINT: Table = Table {
    connector: None,
    fields: &[key("interval", Shape::Duration, "Time between checkpoints; 10s by default.")],
};

static TRASH: Table = Table {
    connector: None,
    fields: &[key(
        "keep",
        Shape::Duration,
        "How long removed output stays in the trash of its target; 30d by default. With `0s` it is deleted at once.",
    )],
};

static MERGE: Table = Table {
    connector: None,
    fields: &[
        required(
            "strategy",
            Shape::OneOf(&["arrival", "event_time"]),
            "`arrival` merges rows as they arrive; `event_time` merges them in event-time order.",
        ),
        key("maxBytes", Shape::Size, "Maximum bytes buffered while merging by event time; 64MiB by default."),
    ],
};

static DLQ: Table = Table {
    connector: None,
    fields: &[
        key(
            "enabled",
            Shape::Bool,
            "Whether failing rows are kept as dead letters; `true` by default. If `false`, the first one stops \
             the pipeline.",
        ),
        key(
            "path",
            Shape::Text,
            "Local folder or object store URL; next to the pipeline's state by default.",
        ),
        key("sink", Shape::Name, "Name of a Sink object that also gets a row for each dead letter."),
        key(
            "maxRetries",
            RETRIES,
            "Number of failed replays after which a row is skipped, and of retries of a record that a plain gRPC \
             sink reports as `retryable`; 3 by default.",
        ),
        key(
            "maxRatio",
            Shape::Number { min: 0.0, max: 1.0 },
            "The pipeline stops if more than this fraction of rows fails within a minute; 0.05 by default. A row \
             counts once, even if it fails in several branches; 1.0 never stops.",
        ),
        key(
            "ratioOf",
            Shape::OneOf(&["step", "input"]),
            "With `step`, a job also applies `maxRatio` to the rows that reach each step, and fails again until those rows are repaired. That is the default.",
        ),
        key(
            "strictSources",
            Shape::List(&Shape::PartName),
            "A rebuild fails if a row of these sources fails on its way into a join, an aggregate or a window.",
        ),
        key(
            "wholeRows",
            Shape::Bool,
            "Also read columns that no step or sink uses, so that dead letters contain them; `false` by default.",
        ),
        key(
            "retryBackoffMs",
            BACKOFF_MS,
            "`retry.base` in milliseconds, for sources and sinks without a `retry`.",
        ),
        key(
            "maxRetryBackoffMs",
            BACKOFF_MS,
            "`retry.max` in milliseconds, for sources and sinks without a `retry`.",
        ),
        of_store(0),
        of_store(1),
        of_store(2),
        of_store(3),
        of_store(4),
        of_store(5),
        of_store(6),
        of_store(7),
        of_store(8),
    ],
};

static SOURCE_FORM: Shape =
    Shape::Either(Forms { scalar: Some(&Shape::Name), list: None, map: Some(&Shape::Object(&SOURCE_ALL)) });
static SINK_FORM: Shape =
    Shape::Either(Forms { scalar: Some(&Shape::Name), list: None, map: Some(&Shape::Object(&SINK_ALL)) });
static STEP_FORM: Shape =
    Shape::Either(Forms { scalar: Some(&Shape::Name), list: None, map: Some(&Shape::Object(&STEP)) });

pub(crate) static PIPELINE: Table = Table {
    connector: None,
    fields: &[
        key(
            "enabled",
            Shape::Bool,
            "If `false`, `run` skips the pipeline and a cluster pauses it; `true` by default.",
        ),
        key(
            "mode",
            Shape::OneOf(&["streaming", "job"]),
            "`job` reads its sources and exits; `streaming` (default) keeps running.",
        ),
        key(
            "delivery",
            Shape::OneOf(&["exactly_once", "at_least_once"]),
            "Delivery guarantee; `exactly_once` by default.",
        ),
        key(
            "edition",
            Shape::Integer { min: 1, max: super::behaviour::EDITION },
            "Not needed. `2` says that the manifest was written for today's defaults, and `1` is an error.",
        ),
        LATER_RUNS,
        key(
            "onReset",
            Shape::OneOf(&["replace", "keep"]),
            "What `--reset` does with the rows that an incremental job has added to files and tables. The default is `replace`.",
        ),
        key(
            "onRedelivery",
            Shape::OneOf(&["error", "append"]),
            "What an incremental job does if an overwritten input would be added to a sink with `existing: replace`. The default is `error`.",
        ),
        key(
            "inferTypes",
            Shape::OneOf(&["target", "data"]),
            "With `target`, a CSV column that is copied to an existing table is read with the type that it has there. That is the default.",
        ),
        key(
            "dialect",
            Shape::OneOf(&["duckdb", "datafusion", "postgres"]),
            "The rules of all SQL in the pipeline. The default is `postgres` if a query names the tables of a database, and otherwise `duckdb`.",
        ),
        key(
            "timeZone",
            Shape::Text,
            "The zone in which SQL and windows compute days, such as `Europe/Berlin`. `source` is that of a PostgreSQL source, or else UTC, and is the default.",
        ),
        params::PARAMS,
        params::VALUES,
        key("checkpoint", Shape::Object(&CHECKPOINT), "Checkpoint settings."),
        key("parallelism", PARALLELISM, "Number of subtasks per node; the number of CPUs by default."),
        key(
            "source",
            Shape::Either(Forms {
                scalar: Some(&Shape::Name),
                list: None,
                map: Some(&Shape::Object(&SOURCE_ALL)),
            }),
            "The source: a name or an inline object.",
        ),
        key("sources", Shape::List(&SOURCE_FORM), "Several sources."),
        key("merge", Shape::Object(&MERGE), "How several sources are merged into one stream."),
        key("steps", Shape::List(&STEP_FORM), "Names of Transforms and inline steps."),
        key(
            "sink",
            Shape::Either(Forms {
                scalar: Some(&Shape::Name),
                list: None,
                map: Some(&Shape::Object(&SINK_ALL)),
            }),
            "The sink: a name or an inline object.",
        ),
        key(
            "sinks",
            Shape::List(&SINK_FORM),
            "Several sinks; a row goes to every sink whose condition is true.",
        ),
        key(
            "effects",
            Shape::List(&Shape::Object(&EFFECT)),
            "Services of the kind `effect`, which run with the pipeline and have no rows in or out.",
        ),
        key("dlq", Shape::Object(&DLQ), "Dead-letter queue."),
        key(
            "trash",
            Shape::Object(&TRASH),
            "The trash for output that a rebuild, a reset or a rollback removes.",
        ),
        key("placement", Shape::Object(&PLACEMENT), "Which sidecars of a cluster run the pipeline."),
    ],
};

static PLACEMENT: Table = Table {
    connector: None,
    fields: &[
        key("labels", Shape::Map(&Shape::Text), "Use only sidecars that have all of these labels."),
        key(
            "spread",
            Shape::Bool,
            "Place each node on a different sidecar if there are enough; by default adjacent nodes stay together.",
        ),
    ],
};

/// `[column]`, or `{new: old}`.
pub(crate) const PICK: Shape = Shape::Either(Forms {
    scalar: None,
    list: Some(&Shape::List(&Shape::Either(Forms {
        scalar: Some(&Shape::Text),
        list: None,
        map: Some(&Shape::Map(&Shape::Text)),
    }))),
    map: Some(&Shape::Map(&Shape::Text)),
});

/// Keys of a step besides its kind.
const STEP_COMMON: [Key; 5] = [
    key("name", Shape::PartName, "Name, used in `from` and to keep the step's state across edits."),
    key(
        "from",
        NAMES,
        "Steps or sources to read from; the previous step by default. Several inputs form a union.",
    ),
    key("parallelism", PARALLELISM, "Number of subtasks; the pipeline's parallelism by default."),
    key(
        "capacity",
        Shape::Size,
        "Limit of the step's input queue: a number of rows, or a size with its unit.",
    ),
    steps::windowed::CHANGES,
];
pub(crate) static STEP: Table = Table { connector: Some(Role::Transform), fields: &STEP_KEYS };
static STEP_KEYS: [Key; STEP_COMMON.len() + steps::KINDS.len()] = {
    let mut keys = [STEP_COMMON[0]; STEP_COMMON.len() + steps::KINDS.len()];
    keys[1] = STEP_COMMON[1];
    keys[2] = STEP_COMMON[2];
    keys[3] = STEP_COMMON[3];
    keys[4] = STEP_COMMON[4];
    let mut i = 0;
    while i < steps::KINDS.len() {
        keys[STEP_COMMON.len() + i] = steps::KINDS[i].key;
        i += 1;
    }
    keys
};

pub(crate) const LATER_RUNS: Key = key(
    conveyor_model::runs::SETTING,
    Shape::OneOf(&["rebuild", "incremental", "combined", "lenient", "separate"]),
    "`rebuild` reads all input in each run of a job, and replaces the output. The others read each row once, and differ in how joins and reports cover earlier runs. `lenient` also lets updates leave outdated rows in a sink.",
);
