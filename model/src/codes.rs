//! Error codes that several crates use. A code of one crate is in that crate's `codes` module.
//!
//! Codes are stable: scripts rely on them. `docs/reference/errors.md` describes each.

#![allow(missing_docs, reason = "the reference describes each code")]

/// A request with this id is already done. To repeat it, send another id. (conflict)
pub const ALREADY_DONE: &str = "already-done";
/// A router's answer cannot be read. (failed)
pub const ANSWER_MALFORMED: &str = "answer-malformed";
/// The cluster's answer lacks the expected content or form. (failed)
pub const ANSWER_STRANGE: &str = "answer-strange";
/// A secret reference is malformed or misplaced, or its value is unusable. (input)
pub const BAD_SECRET: &str = "bad-secret";
/// The bucket or container does not exist. Create it, or check its name and `endpoint`. (input)
pub const BUCKET_NOT_FOUND: &str = "bucket-not-found";
/// A value cannot be converted to the required type. (row)
pub const CAST_FAILED: &str = "cast-failed";
/// An `aggregate`, `top` or `join` would count updates and deletes as rows. Read the table with `query` in a job. (input)
pub const CHANGES_AS_ROWS: &str = "changes-as-rows";
/// The router already has a cluster's log. Add new routers to that cluster. (input, conflict)
pub const CLUSTER_EXISTS: &str = "cluster-exists";
/// No router answers. Check that the cluster is up and its address is right. (unavailable)
pub const CLUSTER_UNREACHABLE: &str = "cluster-unreachable";
/// A column or its values do not fit the declared type. (input, failed)
pub const COLUMN_TYPE: &str = "column-type";
/// A setting or the plan names a column that the data lacks. (input)
pub const COLUMN_UNKNOWN: &str = "column-unknown";
/// This process lacks a required connector. (input)
pub const CONNECTOR_MISSING: &str = "connector-missing";
/// The CSV header is invalid, doubtful or repeated, or does not match the schema. (input, row)
pub const CSV_HEADER: &str = "csv-header";
/// The first line looks like a title, not a header. Set `skipLines` or `delimiter`. (input)
pub const CSV_TITLE: &str = "csv-title";
/// Another process uses the data directory. Wait for it, or stop it. (input, failed)
pub const DATA_DIR_LOCKED: &str = "data-dir-locked";
/// The dead letters lack a required column. In a query, select it too. (input, failed)
pub const DEAD_LETTER_COLUMN: &str = "dead-letter-column";
/// The file, or one block of it, expands beyond a limit. (input)
pub const DECOMPRESSION_LIMIT: &str = "decompression-limit";
/// The service did not describe itself in time. Check its log. (unavailable)
pub const DESCRIBE_TIMEOUT: &str = "describe-timeout";
/// The disk is full. Free some space; nothing committed is lost. (input, exhausted)
pub const DISK_FULL: &str = "disk-full";
/// More rows failed than `dlq.maxRatio` allows. Fix what the dead letters show, or raise it. (failed)
pub const DLQ_RATIO: &str = "dlq-ratio";
/// A column name is used twice or is reserved. Choose another. (input)
pub const DUPLICATE_COLUMN: &str = "duplicate-column";
/// The other end of an edge is gone. Look for the failure that caused it. (failed)
pub const EDGE_CLOSED: &str = "edge-closed";
/// The edge does not start in this process. `GetFlightInfo` says where it does. (input, unavailable)
pub const EDGE_UNKNOWN: &str = "edge-unknown";
/// The text is not UTF-8. Convert it, or set `encoding` where supported. (input)
pub const ENCODING_UNKNOWN: &str = "encoding-unknown";
/// A job needs bounded input, but this source never ends. Set `mode: streaming`. (input)
pub const ENDLESS_SOURCE: &str = "endless-source";
/// Another process now runs the pipeline, so this one has stopped. (conflict)
pub const FENCED: &str = "fenced";
/// A file changed during or after reading. Use new names, or `follow: true` for growing files. (input)
pub const FILE_CHANGED: &str = "file-changed";
/// The file is not valid in its format. Write it again. (input)
pub const FILE_CORRUPT: &str = "file-corrupt";
/// The file's format is unsupported, or not the expected one. (input)
pub const FILE_FORMAT: &str = "file-format";
/// A file name has unsupported characters. Rename the file. (input)
pub const FILE_NAME_UNUSABLE: &str = "file-name-unusable";
/// Access to the file or folder is denied. Check its permissions. (input)
pub const FILE_NOT_ACCESSIBLE: &str = "file-not-accessible";
/// The file or folder does not exist. Relative paths start at the process's working directory. (input)
pub const FILE_NOT_FOUND: &str = "file-not-found";
/// The file's columns do not fit the planned schema. (input)
pub const FILE_SCHEMA: &str = "file-schema";
/// No running pipeline has this edge or `flight` source. (input)
pub const FLIGHT_UNKNOWN: &str = "flight-unknown";
/// The format cannot hold a column's type or field name. Change the column or the format. (input)
pub const FORMAT_TYPE: &str = "format-type";
/// A file's name shows no supported format, or stored data has an unknown format version. (input, corrupt)
pub const FORMAT_UNKNOWN: &str = "format-unknown";
/// The output format or registered schema cannot hold a value. (row)
pub const FORMAT_VALUE: &str = "format-value";
/// A later run could count rows twice. Set `laterRuns` to `rebuild`, `combined` or `separate`. (input)
pub const INPUT_MAY_REPEAT: &str = "input-may-repeat";
/// The text is not valid JSON, or not the required object. (row)
pub const JSON_SYNTAX: &str = "json-syntax";
/// The target has later epochs than the pipeline's state. Use the state that wrote them, or another target. (input, conflict)
pub const LEDGER_AHEAD: &str = "ledger-ahead";
/// Another incarnation of the pipeline now writes the target. (conflict)
pub const LEDGER_FENCED: &str = "ledger-fenced";
/// Plain lines need exactly one text column, and cannot be mixed with tabular files. (input)
pub const LINES_SCHEMA: &str = "lines-schema";
/// The address cannot be bound. Choose another, or stop the process that uses it. (input)
pub const LISTEN_BIND: &str = "listen-bind";
/// The log gave an unexpected answer, or none. (failed)
pub const LOG_ANSWER: &str = "log-answer";
/// The log refused a command. (conflict)
pub const LOG_REFUSED: &str = "log-refused";
/// The log did not answer, but may have applied the command. Check the state before retrying. (unavailable)
pub const LOG_UNANSWERED: &str = "log-unanswered";
/// Another tool, such as the Kubernetes operator, manages this object. Change it there. (conflict)
pub const MANAGED_ELSEWHERE: &str = "managed-elsewhere";
/// This change of the cluster's members is not possible. (input)
pub const MEMBERSHIP_REFUSED: &str = "membership-refused";
/// The process is short of memory. Raise its limit, or lower `--parallelism`. (exhausted)
pub const MEMORY_SHORT: &str = "memory-short";
/// A name is malformed or not expected here. Names have 1 to 63 lower-case letters, digits and inner hyphens. (input, request)
pub const NAME_INVALID: &str = "name-invalid";
/// A comparison with `NULL` is never true. Use `IS NULL` or `IS NOT NULL`. (warning)
pub const NEVER_TRUE: &str = "never-true";
/// The server is `conveyorctl run`, which cannot do this. Edit its manifests and restart it, or use a cluster. (conflict)
pub const NOT_A_CLUSTER: &str = "not-a-cluster";
/// The function would give another result when the row is read again. (input)
pub const NOT_DETERMINISTIC: &str = "not-deterministic";
/// No answer came in time. Check the address. (unavailable)
pub const NO_ANSWER: &str = "no-answer";
/// The server's certificate is not trusted. Give the cluster's CA with `--ca` or `CONVEYOR_CA`. (input)
pub const NO_AUTHORITY: &str = "no-authority";
/// A step or sink would have no columns. (input)
pub const NO_COLUMNS: &str = "no-columns";
/// No file matches `path`. A stream can start without files if it declares `schema`. (input)
pub const NO_FILES: &str = "no-files";
/// The cluster has no leader. A majority of routers must run and reach each other. (unavailable)
pub const NO_LEADER: &str = "no-leader";
/// The manifests contain no pipeline, or not the requested one. (input)
pub const NO_PIPELINE: &str = "no-pipeline";
/// The connector cannot replay rejected records. Correct them at their origin. (input)
pub const NO_REREADER: &str = "no-rereader";
/// This process only inspects the target and cannot stage rows. (failed)
pub const NO_STAGING: &str = "no-staging";
/// Another router refused a request of the replicated log. (conflict)
pub const NODE_REFUSED: &str = "node-refused";
/// The server needs no token, so it has no sign-in codes. Open its address directly. (request)
pub const NO_SIGN_IN: &str = "no-sign-in";
/// A value cannot be written or read as JSON. (input, failed)
pub const NOT_JSON: &str = "not-json";
/// This router is not the leader, or the cluster has none. (unavailable)
pub const NOT_LEADER: &str = "not-leader";
/// The pipeline or link is not running. (input, unavailable)
pub const NOT_RUNNING: &str = "not-running";
/// A required object is gone from the store. (corrupt)
pub const OBJECT_MISSING: &str = "object-missing";
/// Output written earlier is missing from the target. Restore it, or write it again with `--reset`. (failed)
pub const OUTPUT_GONE: &str = "output-gone";
/// A file path, URL or request path is not usable. (input, request)
pub const PATH_INVALID: &str = "path-invalid";
/// The TLS handshake failed. Both sides need valid certificates from the same CA. (unavailable)
pub const PEER_TLS: &str = "peer-tls";
/// Another Conveyor process cannot be reached. (unavailable)
pub const PEER_UNREACHABLE: &str = "peer-unreachable";
/// The caller lacks permission for this request. (input, request)
pub const PERMISSION_DENIED: &str = "permission-denied";
/// The manifest has no plan yet. `conveyorctl get pipelines` shows when it has one. (input)
pub const PIPELINE_WAITS: &str = "pipeline-waits";
/// The plan cannot be shown or written as JSON. (failed)
pub const PLAN_JSON: &str = "plan-json";
/// The plan differs from what this release expects. Run or apply the manifest again. (failed)
pub const PLAN_MISMATCH: &str = "plan-mismatch";
/// A table has other types or another key than the plan has, or the target of a result was emptied. The manifest is planned again automatically. (input)
pub const PLAN_OUTDATED: &str = "plan-outdated";
/// A source's saved position is unreadable, too new, or from another kind of source. (input, corrupt)
pub const POSITION_UNREADABLE: &str = "position-unreadable";
/// Rows cannot be selected by a condition. (failed)
pub const PREDICATE_FAILED: &str = "predicate-failed";
/// A record of the log is from a newer release. Run that release or a later one. (corrupt)
pub const PROTO_UNKNOWN: &str = "proto-unknown";
/// A query parameter or argument is invalid. (request)
pub const QUERY_INVALID: &str = "query-invalid";
/// A read or folder scan was cancelled. (failed)
pub const READ_STOPPED: &str = "read-stopped";
/// A record exceeds `maxRecordBytes`. Raise it, or check `format`. (input, row)
pub const RECORD_TOO_LONG: &str = "record-too-long";
/// Another process reported an error whose code is in the message. (input, unavailable, conflict, exhausted, corrupt, failed)
pub const REPORTED: &str = "reported";
/// A reset would delete rows that the source cannot read again. (input)
pub const RESET_LOSES_ROWS: &str = "reset-loses-rows";
/// The restore is still in progress. Repeat the request to wait for it. (request)
pub const RESTORE_GOES_ON: &str = "restore-goes-on";
/// A result that follows changes would start again in a target that has rows. Empty the target, or use another. (input)
pub const RESULT_TARGET_USED: &str = "result-target-used";
/// This router was removed from the cluster. Stop it, and ask a current member. (unavailable)
pub const ROUTER_REMOVED: &str = "router-removed";
/// The router did not answer in time. (unavailable)
pub const ROUTER_SILENT: &str = "router-silent";
/// The API has no such route. `/docs` lists the routes. (request)
pub const ROUTE_UNKNOWN: &str = "route-unknown";
/// A savepoint cannot be created or restored as requested. (input)
pub const SAVEPOINT_REFUSED: &str = "savepoint-refused";
/// The schema is incompatible with an earlier version. Change it, or set `compatibility: none`. (input)
pub const SCHEMA_INCOMPATIBLE: &str = "schema-incompatible";
/// The columns cannot be inferred. Declare them under `schema`. (input)
pub const SCHEMA_NEEDED: &str = "schema-needed";
/// The secret is not mounted yet. Create its file or Kubernetes Secret. (unavailable)
pub const SECRET_NOT_MOUNTED: &str = "secret-not-mounted";
/// The service did not answer in time. Raise `timeout`, or lower `maxBatchRows` or `maxInFlight`. (unavailable)
pub const SERVICE_TIMEOUT: &str = "service-timeout";
/// The service cannot take the call now. (unavailable)
pub const SERVICE_UNAVAILABLE: &str = "service-unavailable";
/// A setting's value is invalid, or does not fit other settings. (input)
pub const SETTING_VALUE: &str = "setting-value";
/// The settings of a connector, format or object store are invalid. (input)
pub const SETTINGS_INVALID: &str = "settings-invalid";
/// The sink connector lacks `open` or `committer`, or its committer lacks an ability that the connector promises. (failed)
pub const SINK_NOT_OPENED: &str = "sink-not-opened";
/// Rows cannot be staged, or staged rows cannot be read. (corrupt, failed)
pub const STAGED_ROWS: &str = "staged-rows";
/// The pipeline's version is not the expected one. Check its history, and plan or apply again. (conflict)
pub const STALE_PLAN: &str = "stale-plan";
/// The pipeline was started concurrently. (conflict)
pub const START_REFUSED: &str = "start-refused";
/// Saved state is unreadable. Restore the store, or reset the pipeline. (corrupt)
pub const STATE_DAMAGED: &str = "state-damaged";
/// The manifest would discard saved state. `--accept-state-loss` allows it. (input)
pub const STATE_WOULD_BE_LOST: &str = "state-would-be-lost";
/// The SQL has a syntax error. (input)
pub const SYNTAX: &str = "syntax";
/// The sink's target has rows that this run must not replace or add to. Follow the error's help. (input)
pub const TARGET_EXISTS: &str = "target-exists";
/// Another data directory has written to the target. Use that one, or another target. (conflict)
pub const TARGET_TAKEN: &str = "target-taken";
/// Threads cannot be started. Raise `ulimit -u` or `ulimit -v`, or lower `--parallelism`. (input, exhausted, failed)
pub const THREADS_SHORT: &str = "threads-short";
/// Only some of the TLS certificates and keys are given. Give all or none. (input)
pub const TLS_INCOMPLETE: &str = "tls-incomplete";
/// An expression, column type, document or chain of Transforms is nested too deeply. (input)
pub const TOO_DEEP: &str = "too-deep";
/// A column or value has the wrong type for this operation. (input)
pub const TYPE_MISMATCH: &str = "type-mismatch";
/// The format or connector does not support a column's type. Cast or drop the column. (input, row)
pub const TYPE_UNSUPPORTED: &str = "type-unsupported";
/// The credentials are missing or rejected. (input, request)
pub const UNAUTHENTICATED: &str = "unauthenticated";
/// The named column or nested field does not exist here. (input)
pub const UNKNOWN_COLUMN: &str = "unknown-column";
/// No connector of this name exists for this role. (input)
pub const UNKNOWN_CONNECTOR: &str = "unknown-connector";
/// The plan has no such link. The pipeline's `graph` lists them. (input)
pub const UNKNOWN_LINK: &str = "unknown-link";
/// The cluster has no such router. (input, request)
pub const UNKNOWN_MEMBER: &str = "unknown-member";
/// The cluster, data directory or manifests have no such pipeline. (input)
pub const UNKNOWN_PIPELINE: &str = "unknown-pipeline";
/// There is no such savepoint. See `conveyorctl savepoint list`. (input)
pub const UNKNOWN_SAVEPOINT: &str = "unknown-savepoint";
/// There is no such schema or schema version. (input, request)
pub const UNKNOWN_SCHEMA: &str = "unknown-schema";
/// Not all processes are known to support this feature. Upgrade those that `conveyorctl cluster status` names. (unavailable)
pub const UPGRADE_UNDER_WAY: &str = "upgrade-under-way";
/// A write or file operation was cancelled. (failed)
pub const WRITE_STOPPED: &str = "write-stopped";
/// Deleting would lose rows in open windows. Write them with `drain --final`, or discard them with `--force`. (input)
pub const WINDOWS_OPEN: &str = "windows-open";
/// A dry run cannot read this source. Use `conveyorctl test` with sample rows. (input)
pub const NO_DRY_RUN: &str = "no-dry-run";
/// Several rows of a result that follows changes can have one key of its sink. Extend the key. (input)
pub const KEY_NOT_UNIQUE: &str = "key-not-unique";
/// This step, sink or replay cannot take rows that may be retracted. (input)
pub const NOT_ON_CHANGES: &str = "not-on-changes";
/// The manifest has `trash`, and the target cannot keep the removed rows. Grant the privilege, or set `trash: {keep: 0s}`. (input)
pub const TRASH_UNAVAILABLE: &str = "trash-unavailable";
/// The trash has no entry with this id. `trash list` shows the entries. (input)
pub const UNKNOWN_TRASH_ENTRY: &str = "unknown-trash-entry";
