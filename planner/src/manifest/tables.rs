//! The tables of all manifest kinds. Each step has its own in [`crate::steps`].

use super::shape::{Forms, Key, Role, Shape, Table, key, of_store, required};
use crate::steps;

pub(crate) const API_VERSION: &str = "etl.router/v1";
/// Kinds; each also with the prefix `Etl`.
pub(crate) const KINDS: &[&str] = &["Source", "Transform", "Lookup", "Sink", "Pipeline"];
/// Maximum subtasks per node.
pub(crate) const MAX_PARALLELISM: i64 = 1024;

pub(crate) const NAMES: Shape =
    Shape::Either(Forms { scalar: Some(&Shape::Text), list: Some(&Shape::List(&Shape::Text)), map: None });
pub(crate) const TYPES: Shape = Shape::Map(&Shape::Type);
const RETRIES: Shape = Shape::Integer { min: 0, max: 1_000_000 };
const PARALLELISM: Shape = Shape::Integer { min: 1, max: MAX_PARALLELISM };

pub(crate) static METADATA: Table = Table {
    connector: None,
    fields: &[
        required("name", Shape::Name, "Name, unique among the objects of its kind in the namespace."),
        key("namespace", Shape::Name, "Namespace; `default` when absent."),
        key("labels", Shape::Map(&Shape::Text), "Labels, to choose objects by."),
        key("annotations", Shape::Map(&Shape::Text), "Notes that mean nothing to the planner."),
    ],
};

static RETRY: Table = Table {
    connector: None,
    fields: &[
        key("maxRetries", RETRIES, "Tries after the first; 3 by default."),
        key("base", Shape::Duration, "First delay; 100ms by default, doubled each time."),
        key("max", Shape::Duration, "Longest delay; 10s by default."),
    ],
};

static EVENT_TIME: Table = Table {
    connector: None,
    fields: &[
        required("column", Shape::Text, "A timestamp or date column."),
        key(
            "allowedLateness",
            Shape::Duration,
            "How far the watermark trails the largest event time; 0s by default.",
        ),
        key(
            "idleTimeout",
            Shape::Duration,
            "A split without rows for this long does not hold back the watermark; without it an open split always does.",
        ),
        key("late", Shape::OneOf(&["keep", "drop", "dlq"]), "What happens to late rows; `keep` by default."),
    ],
};

macro_rules! source_keys {
    ($($first:expr),*) => {
        &[
            $($first,)*
            key("schema", TYPES, "Types of columns; the others are inferred."),
            key("eventTime", Shape::Object(&EVENT_TIME), "Which column says when a row happened."),
            key("parallelism", PARALLELISM, "Number of subtasks that read; the pipeline's by default."),
            key("retry", Shape::Object(&RETRY), "When the source does not answer."),
        ]
    };
}

macro_rules! sink_keys {
    ($($first:expr),*) => {
        &[
            $($first,)*
            key("when", Shape::Sql, "Boolean SQL; only rows for which it is true are written."),
            key("otherwise", Shape::Bool, "`true`: takes the rows that no other sink takes from the same place."),
            key("parallelism", PARALLELISM, "Number of subtasks that write; the pipeline's by default."),
            key("retry", Shape::Object(&RETRY), "When the sink does not answer."),
        ]
    };
}

pub(crate) static SOURCE: Table = Table { connector: Some(Role::Source), fields: source_keys!() };
pub(crate) static SOURCE_ALL: Table = Table {
    connector: Some(Role::Source),
    fields: source_keys!(key(
        "name",
        Shape::Name,
        "Name, for `from` and for finding its positions after an edit."
    )),
};
pub(crate) static SINK: Table = Table { connector: Some(Role::Sink), fields: sink_keys!() };
pub(crate) static SINK_ALL: Table = Table {
    connector: Some(Role::Sink),
    fields: sink_keys!(
        key("name", Shape::Name, "Name, for finding its ledger after an edit."),
        key("ref", Shape::Name, "A Sink object to use, when `from` or `when` are given here."),
        key("from", NAMES, "Steps or sources whose rows are written; the last step by default.")
    ),
};
pub(crate) static LOOKUP: Table = Table {
    connector: Some(Role::Lookup),
    fields: &[
        key("schema", TYPES, "Types of columns; the others are inferred."),
        key("refresh", Shape::Duration, "How often the table is loaded again; never by default."),
    ],
};

pub(crate) static TRANSFORM: Table = Table {
    connector: None,
    fields: &[required("steps", Shape::List(&STEP_FORM), "Steps, one after the other.")],
};

static CHECKPOINT: Table = Table {
    connector: None,
    fields: &[key("interval", Shape::Duration, "Time between epochs; 10s by default.")],
};

static MERGE: Table = Table {
    connector: None,
    fields: &[
        required(
            "strategy",
            Shape::OneOf(&["arrival", "event_time"]),
            "`arrival`: rows of several sources as they come; `event_time`: in order of event time.",
        ),
        key("maxBytes", Shape::Size, "Most bytes held back while merging by event time; 64MiB by default."),
    ],
};

static DLQ: Table = Table {
    connector: None,
    fields: &[
        key(
            "enabled",
            Shape::Bool,
            "Whether failing rows are kept; `true` by default. If not, the first one stops the pipeline.",
        ),
        key(
            "path",
            Shape::Text,
            "Local folder or object-store URL; next to the state of the pipeline by default.",
        ),
        key("maxRetries", RETRIES, "Replays after which a row is left alone; 3 by default."),
        key(
            "maxRatio",
            Shape::Number { min: 0.0, max: 1.0 },
            "Share of rows over a minute above which the pipeline stops; 0.05 by default. A row counts once, however many branches of it fail; \
             1.0 never stops.",
        ),
        key(
            "wholeRows",
            Shape::Bool,
            "Whether columns that no later step or sink needs are read nevertheless, so that dead letters hold them; \
             `false` by default.",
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
            "mode",
            Shape::OneOf(&["streaming", "job"]),
            "`job` runs, drains and exits; `streaming` (default) runs on.",
        ),
        key(
            "delivery",
            Shape::OneOf(&["exactly_once", "at_least_once"]),
            "What is promised; `exactly_once` by default.",
        ),
        key("checkpoint", Shape::Object(&CHECKPOINT), "Epochs."),
        key(
            "parallelism",
            PARALLELISM,
            "Number of subtasks of each node; the number of processors by default.",
        ),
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
        key("merge", Shape::Object(&MERGE), "How several sources become one stream."),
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
            "Several sinks; a row goes to every sink whose condition holds.",
        ),
        key("dlq", Shape::Object(&DLQ), "Dead letters."),
        key("placement", Shape::Object(&PLACEMENT), "Which sidecars of a cluster run it."),
    ],
};

static PLACEMENT: Table = Table {
    connector: None,
    fields: &[
        key("labels", Shape::Map(&Shape::Text), "Only sidecars with all of these labels."),
        key(
            "spread",
            Shape::Bool,
            "Each node on another sidecar as far as there are enough; neighbours stay together by default.",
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
const STEP_COMMON: [Key; 2] = [
    key("name", Shape::Name, "Name, for `from` and for finding its state after an edit."),
    key(
        "from",
        NAMES,
        "Steps or sources whose rows it takes; the step before by default. Several are united.",
    ),
];
pub(crate) static STEP: Table = Table { connector: None, fields: &STEP_KEYS };
static STEP_KEYS: [Key; STEP_COMMON.len() + steps::KINDS.len()] = {
    let mut keys = [STEP_COMMON[0]; STEP_COMMON.len() + steps::KINDS.len()];
    keys[1] = STEP_COMMON[1];
    let mut i = 0;
    while i < steps::KINDS.len() {
        keys[STEP_COMMON.len() + i] = steps::KINDS[i].key;
        i += 1;
    }
    keys
};
