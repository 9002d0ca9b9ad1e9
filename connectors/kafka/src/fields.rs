//! The tables of settings.

use conveyor_model::connector::FieldKind::{
    Bool, Duration, Integer, List, Map, Object, OneOf, Secret, Size, Text,
};
use conveyor_model::connector::fields::{optional, preset, required};
use conveyor_model::connector::{ConnectorSpec, FieldKind, FieldSpec};

const MILLISECONDS: FieldKind = Integer { min: 10, max: 86_400_000 };

const BROKERS: FieldSpec = required("brokers", List(&Text), "Some brokers of the cluster, as `host:port`.");
const FORMAT: FieldSpec = preset(
    "format",
    OneOf(&["json", "avro", "protobuf", "raw"]),
    "json",
    "Format of the values. `avro` and `protobuf` need `registry`; `raw` is one column with the bytes.",
);
const TLS: FieldSpec = optional(
    "tls",
    Object(&conveyor_connector_sdk::tls::FIELDS),
    "Encrypts connections to the brokers; `{}` trusts the system's authorities.",
);
const SASL: FieldSpec = optional(
    "sasl",
    Object(&[
        required(
            "mechanism",
            OneOf(&["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"]),
            "As the listener has it.",
        ),
        optional("username", Text, "The user; none for `OAUTHBEARER`."),
        required(
            "password",
            Secret,
            "The password, or the token for `OAUTHBEARER`. It is read for each new connection.",
        ),
    ]),
    "Logs in to the brokers.",
);
const REGISTRY: FieldSpec = optional(
    "registry",
    Object(&[
        required("url", Text, "Base URL of the API."),
        preset("subject", Text, "TOPIC-value", "The subject of the values' schema."),
        optional("username", Text, "User or API key."),
        optional("password", Secret, "Its password; without `username`, a bearer token."),
        optional("tls", Object(&conveyor_connector_sdk::tls::FIELDS), "Certificates for an `https` URL."),
    ]),
    "A schema registry with Confluent's API and wire format.",
);
const RETRY: FieldSpec = preset(
    "retryTimeout",
    Duration,
    "15m",
    "How long a running pipeline waits for brokers or the registry before it fails.",
);

const PROPERTIES: &str = "Client properties by Kafka's names. Only these are taken.";
const CLIENT_ID: FieldSpec = preset("client.id", Text, "conveyor", "Name in the brokers' logs and quotas.");
const REQUEST: FieldSpec = preset("request.timeout.ms", MILLISECONDS, "30000", "Time for one answer.");
const CONNECT: FieldSpec =
    preset("socket.connection.setup.timeout.ms", MILLISECONDS, "10000", "Time to connect and log in.");
const METADATA: FieldSpec =
    preset("metadata.max.age.ms", MILLISECONDS, "5000", "Time between two looks for new partitions.");
const SEND: FieldSpec = optional("send.buffer.bytes", Size, "Send buffer of a socket.");
const RECEIVE: FieldSpec = optional("receive.buffer.bytes", Size, "Receive buffer of a socket.");

pub(super) static SOURCE: ConnectorSpec = ConnectorSpec {
    name: "kafka",
    doc: "Records of Kafka topics. A job ends at what was there when it began.",
    fields: &[
        BROKERS,
        required("topics", List(&Text), "The topics, with all partitions that they have or get."),
        preset(
            "start",
            Text,
            "earliest",
            "Where a topic without saved offsets begins: `earliest`, `latest`, or a time such as `2026-03-01T09:00:00Z`.",
        ),
        optional(
            "start",
            Map(&Integer { min: 0, max: i64::MAX }),
            "Or offsets by partition, `{0: 17}` or `{orders/0: 17}`; other partitions begin at `earliest`.",
        ),
        FORMAT,
        REGISTRY,
        optional(
            "message",
            Text,
            "Protobuf: the message whose fields are the columns; by default the first of the schema.",
        ),
        optional(
            "keyColumn",
            Text,
            "Adds a column with the key: a string, unless `schema` gives it another type.",
        ),
        optional(
            "headerColumns",
            Map(&Text),
            "Adds columns with headers, `{header: column}`; typed as `keyColumn` is.",
        ),
        optional("topicColumn", Text, "Adds a column with the topic."),
        optional("partitionColumn", Text, "Adds a column with the partition."),
        optional("offsetColumn", Text, "Adds a column with the offset."),
        optional("timestampColumn", Text, "Adds a column with the record's timestamp."),
        optional(
            "tombstoneColumn",
            Text,
            "Adds a column that is true for records without a value. Without it they count as filtered, except in `raw`.",
        ),
        preset(
            "group",
            Text,
            "conveyor.NAMESPACE.PIPELINE.SOURCE",
            "The consumer group that shows committed offsets to monitoring; `''` for none. It is never read.",
        ),
        preset(
            "onDataLoss",
            OneOf(&["fail", "continue"]),
            "fail",
            "What happens when unread records were removed, or the topic was deleted and created again.",
        ),
        SASL,
        TLS,
        RETRY,
        optional(
            "properties",
            Object(&[
                preset(
                    "isolation.level",
                    OneOf(&["read_committed", "read_uncommitted"]),
                    "read_committed",
                    "Whether open and aborted transactions are read.",
                ),
                preset("fetch.max.bytes", Size, "4MiB", "Bytes that a subtask asks of all brokers at once."),
                optional(
                    "max.partition.fetch.bytes",
                    Size,
                    "Bytes of one partition in a fetch; by default its share, and at least 1MiB.",
                ),
                preset(
                    "fetch.min.bytes",
                    Integer { min: 1, max: 1 << 26 },
                    "1",
                    "Bytes for which a broker waits before it answers.",
                ),
                preset("fetch.max.wait.ms", MILLISECONDS, "500", "How long it waits for them."),
                CLIENT_ID,
                REQUEST,
                CONNECT,
                METADATA,
                SEND,
                RECEIVE,
            ]),
            PROPERTIES,
        ),
    ],
};

pub(super) static SINK: ConnectorSpec = ConnectorSpec {
    name: "kafka",
    doc: "Records in a Kafka topic, exactly once for consumers with `isolation.level=read_committed`.",
    fields: &[
        BROKERS,
        optional("topic", Text, "The topic. With `topicColumn`, that of rows in which the column is null."),
        optional(
            "key",
            Text,
            "Column of the key: its bytes, or else its text. It chooses the partition as Java's producer does.",
        ),
        FORMAT,
        REGISTRY,
        optional(
            "valueColumns",
            List(&Text),
            "Columns of the value. By default all but those of headers, topic, partition and tombstone; in `raw` also without the key.",
        ),
        optional(
            "headerColumns",
            Map(&Text),
            "Headers from columns, `{header: column}`, written as `key` is. Null leaves the header out.",
        ),
        optional("topicColumn", Text, "Column with each row's topic, which must exist."),
        optional("partitionColumn", Text, "Column with each row's partition."),
        optional("tombstoneColumn", Text, "Column that is true for rows to write without a value."),
        optional(
            "idHeader",
            Text,
            "Adds a header of this name with the row's identity, by which consumers can find duplicates.",
        ),
        preset(
            "compression",
            OneOf(&["none", "gzip", "snappy", "lz4", "zstd"]),
            "none",
            "Compression of record batches.",
        ),
        preset("createTopic", Bool, "true", "Creates `topic` at a start if it is missing."),
        optional(
            "partitions",
            Integer { min: 1, max: 100_000 },
            "Partitions of a topic that is created; by default as the brokers say.",
        ),
        preset(
            "ledgerTopic",
            Text,
            "conveyor-ledger",
            "The compacted topic that says which epochs are written. Created if it is missing; sinks may share it.",
        ),
        preset(
            "transactionalIdPrefix",
            Text,
            "conveyor",
            "How the transactional id begins; namespace, pipeline, sink and topic follow.",
        ),
        SASL,
        TLS,
        RETRY,
        optional(
            "properties",
            Object(&[
                preset(
                    "transaction.timeout.ms",
                    MILLISECONDS,
                    "300000",
                    "Time in which one epoch must be written. Consumers wait that long behind a pipeline that was killed and not started again.",
                ),
                preset("batch.size", Size, "1000000", "Bytes of a record batch before compression."),
                preset("max.request.size", Size, "64MiB", "Largest record, where the topic would take more."),
                CLIENT_ID,
                REQUEST,
                CONNECT,
                METADATA,
                SEND,
                RECEIVE,
            ]),
            PROPERTIES,
        ),
    ],
};

/// Whether a setting bears on what rows and records hold, and not only on where they are or how they travel.
pub(super) fn alters_rows(setting: &str) -> bool {
    setting.contains("Column") || ["format", "message", "key", "idHeader"].contains(&setting)
}
