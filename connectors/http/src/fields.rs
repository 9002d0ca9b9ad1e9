//! The settings of source, sink and lookup, as manifests are checked against them and the reference shows them.

use conveyor_model::connector::FieldKind::{
    Bool, Duration, Integer, List, Map, Object, OneOf, Path, Secret, Size, Text,
};
use conveyor_model::connector::fields::{optional, preset, required};
use conveyor_model::connector::{ConnectorSpec, FieldKind, FieldSpec};

use super::NAME;

const STATUSES: FieldKind = List(&Integer { min: 400, max: 599 });
const TOKEN: FieldSpec = optional("token", Secret, "Bearer token. Secrets are read again for each request.");
const USERNAME: FieldSpec = optional("username", Text, "User for basic authentication at `url`.");
const PASSWORD: FieldSpec = optional("password", Secret, "That user's password.");
const HEADERS: FieldSpec = optional("headers", Map(&Text), "More headers for each request to `url`.");
const SECRET_HEADERS: FieldSpec =
    optional("secretHeaders", Map(&Secret), "Headers whose values are secrets, such as an API key.");
const TLS: FieldSpec =
    optional("tls", Object(&conveyor_connector_sdk::tls::FIELDS), "Certificates for `https`.");
const INSECURE: FieldSpec =
    preset("insecure", Bool, "false", "Allows sending credentials to another machine without TLS.");
const TIMEOUT: FieldSpec =
    preset("timeout", Duration, "30s", "Longest time for one request to `url`, with its answer.");
const RETRY_ON: FieldSpec = preset(
    "retryOn",
    STATUSES,
    "[408, 425, 429, 500, 502, 503, 504]",
    "Statuses after which a request is repeated, not before its `Retry-After`.",
);
const RETRY_TIMEOUT: FieldSpec =
    preset("retryTimeout", Duration, "15m", "How long a request is repeated before it counts as failed.");
const FORMAT: FieldSpec = optional(
    "format",
    OneOf(&["json", "ndjson", "csv", "arrow"]),
    "Format of all bodies; by default what the `Content-Type` of each says.",
);
const RECORDS: FieldSpec = optional(
    "records",
    Text,
    "Where the records are in a JSON body: a member's name, or a path such as `/data/items`. By default the body is a record or a list of them.",
);
const MAX_BODY: FieldSpec = preset("maxBodyBytes", Size, "16MiB", "Largest body, as it is sent.");
const MAX_DECOMPRESSED: FieldSpec = preset(
    "maxDecompressedBytes",
    Size,
    "64MiB",
    "Largest body after decompression, and the most memory for its rows.",
);
const IDEMPOTENCY_HEADER: FieldSpec = preset(
    "idempotencyHeader",
    Text,
    "Idempotency-Key",
    "The header by which a repeated request is recognized.",
);

const PAGING_BY: FieldSpec = required(
    "by",
    OneOf(&["link", "token", "page", "offset"]),
    "`link`: the URL in `next`, or in the `Link` header; `token`: the value in `next`; `page`, `offset`: pages or records are counted until a page is empty.",
);
const PAGING_NEXT: FieldSpec =
    optional("next", Text, "Where a JSON body has the next URL or token, written like `records`.");
const PAGING_PARAM: FieldSpec = optional(
    "param",
    Text,
    "The query parameter for the token, page or offset; the word of `by` by default.",
);
const PAGING_FIRST: FieldSpec = optional(
    "first",
    Integer { min: 0, max: 1_000_000_000 },
    "Number of the first page (1 by default) or record (0).",
);

pub(super) static SOURCE: ConnectorSpec = ConnectorSpec {
    name: NAME,
    doc: "Rows that clients post, answered once they are committed (`listen`), or rows of an API that is polled (`url`).",
    fields: &[
        optional("listen", Text, "Address and port to serve, such as `127.0.0.1:8080`. Needs `schema`."),
        optional("url", Text, "The URL to poll, in place of `listen`."),
        FORMAT,
        RECORDS,
        MAX_BODY,
        MAX_DECOMPRESSED,
        optional(
            "token",
            Secret,
            "The bearer token that clients must send, or that is sent to `url`. It is read again for each request.",
        ),
        optional(
            "tls",
            Object(&[
                optional(
                    "caCert",
                    Path,
                    "PEM file of the authorities to trust. With `listen`, every client needs a certificate from them.",
                ),
                optional("cert", Path, "PEM file of this side's certificate and its chain."),
                optional("key", Secret, "The private key of `cert` in PEM form, without a password."),
            ]),
            "Certificates for `https`.",
        ),
        preset(
            "insecure",
            Bool,
            "false",
            "Allows `listen` beyond loopback without TLS and authentication, and credentials for a `url` of another machine without TLS.",
        ),
        optional("path", Text, "With `listen`: the only path that takes rows; any by default."),
        preset(
            "badRecords",
            OneOf(&["dlq", "refuse"]),
            "dlq",
            "With `listen`: a record that is no row becomes a dead letter, or its whole request gets 422.",
        ),
        IDEMPOTENCY_HEADER,
        preset(
            "idempotencyKeys",
            Integer { min: 1, max: 50_000 },
            "10000",
            "With `listen`: how many of the newest keys are remembered. Each adds 22 bytes to a checkpoint.",
        ),
        optional(
            "requestsPerSecond",
            Integer { min: 1, max: 1_000_000 },
            "With `listen`: requests beyond this rate get 429; no limit by default.",
        ),
        preset(
            "bufferBytes",
            Size,
            "32MiB",
            "With `listen`: memory for bodies that are arriving, and as much for rows that wait to be read. Requests get 429 while it is full.",
        ),
        preset(
            "maxConnections",
            Integer { min: 1, max: 10_000 },
            "512",
            "With `listen`: open connections; more wait until one closes.",
        ),
        preset(
            "commitTimeout",
            Duration,
            "2m",
            "With `listen`: how long a request waits for its commit before it gets 503. Keep it above the checkpoint interval.",
        ),
        preset(
            "pollInterval",
            Duration,
            "1m",
            "With `url`: time between the end of a poll and the next one.",
        ),
        optional(
            "paging",
            Object(&[
                PAGING_BY,
                PAGING_NEXT,
                PAGING_PARAM,
                PAGING_FIRST,
                preset(
                    "resume",
                    Bool,
                    "true",
                    "Whether a restart continues at the saved page. Otherwise the interrupted poll begins again, and its rows come twice.",
                ),
            ]),
            "With `url`: how the next page is found.",
        ),
        optional(
            "incremental",
            Object(&[
                required(
                    "column",
                    Text,
                    "The member of each JSON record that grows, written like `records`: a number, a date or a time.",
                ),
                optional("param", Text, "The query parameter that is given the greatest value read so far."),
                optional("start", Text, "The value for the first poll."),
                optional(
                    "id",
                    Text,
                    "The member that tells records with equal values apart; their whole text by default.",
                ),
                preset("text", Bool, "false", "Compares the values as text, byte by byte."),
            ]),
            "With `url`: reads only what is new. Without it each poll delivers all records.",
        ),
        USERNAME,
        PASSWORD,
        HEADERS,
        SECRET_HEADERS,
        TIMEOUT,
        RETRY_ON,
        RETRY_TIMEOUT,
    ],
};

/// Settings of a source that go with `listen` alone.
pub(super) const OF_SERVER: [&str; 8] = [
    "path",
    "badRecords",
    "idempotencyHeader",
    "idempotencyKeys",
    "requestsPerSecond",
    "bufferBytes",
    "maxConnections",
    "commitTimeout",
];
/// Settings of a source that go with `url` alone.
pub(super) const OF_POLL: [&str; 10] = [
    "pollInterval",
    "paging",
    "incremental",
    "username",
    "password",
    "headers",
    "secretHeaders",
    "timeout",
    "retryOn",
    "retryTimeout",
];

pub(super) static SINK: ConnectorSpec = ConnectorSpec {
    name: NAME,
    doc: "Sends rows to a URL as JSON, at least once, with keys by which the server can drop what comes twice.",
    fields: &[
        required("url", Text, "Where the rows go."),
        preset("method", OneOf(&["POST", "PUT", "PATCH"]), "POST", "Method of the requests."),
        preset(
            "format",
            OneOf(&["json", "ndjson", "object"]),
            "json",
            "A body is a list of objects, an object a line, or the object of a single row.",
        ),
        preset("compression", OneOf(&["none", "gzip"]), "none", "`Content-Encoding` of the bodies."),
        preset("batchRows", Integer { min: 1, max: 1_000_000 }, "500", "Most rows in a request."),
        preset(
            "batchBytes",
            Size,
            "1MiB",
            "Most bytes in a request, before compression. A larger row goes alone.",
        ),
        optional("key", List(&Text), "Columns: rows that are equal in them are sent in their order."),
        preset("concurrency", Integer { min: 1, max: 256 }, "1", "Requests that each subtask has under way."),
        preset(
            "idempotency",
            OneOf(&["request", "row", "none"]),
            "request",
            "`request`: a request keeps its key when it is repeated. `row`: one row a request, whose key is also the same after a restart.",
        ),
        IDEMPOTENCY_HEADER,
        optional(
            "idField",
            Text,
            "Adds a member of this name to each row, with an id that is the same after a restart.",
        ),
        preset(
            "rejectOn",
            STATUSES,
            "[400, 409, 413, 422]",
            "Statuses that blame the rows. The request is halved until the rows are found; they become dead letters.",
        ),
        optional(
            "results",
            Object(&[
                optional(
                    "list",
                    Text,
                    "Where the answer has the list: a member's name, or a path such as `/data/items`. By default the answer is the list.",
                ),
                preset("status", Text, "status", "Where a result has its HTTP status, or `true` or `false`."),
            ]),
            "For servers whose 2xx answer has a result for each row, in the order of the rows.",
        ),
        TOKEN,
        USERNAME,
        PASSWORD,
        HEADERS,
        SECRET_HEADERS,
        TLS,
        INSECURE,
        TIMEOUT,
        RETRY_ON,
        RETRY_TIMEOUT,
    ],
};

pub(super) static LOOKUP: ConnectorSpec = ConnectorSpec {
    name: NAME,
    doc: "A table behind a URL: asked key by key, or loaded whole.",
    fields: &[
        required(
            "url",
            Text,
            "With `{column}` for each key column, it is asked for each key and needs `schema`. Otherwise it gives the whole table.",
        ),
        FORMAT,
        RECORDS,
        preset("concurrency", Integer { min: 1, max: 256 }, "8", "Keys that are asked for at a time."),
        preset("missOn", STATUSES, "[404, 410]", "Statuses which say that a key has no row."),
        optional(
            "paging",
            Object(&[PAGING_BY, PAGING_NEXT, PAGING_PARAM, PAGING_FIRST]),
            "How the next page of a whole table is found.",
        ),
        MAX_BODY,
        MAX_DECOMPRESSED,
        TOKEN,
        USERNAME,
        PASSWORD,
        HEADERS,
        SECRET_HEADERS,
        TLS,
        INSECURE,
        TIMEOUT,
        RETRY_ON,
        RETRY_TIMEOUT,
    ],
};
