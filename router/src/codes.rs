//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_compile::codes::PIPELINE_DISABLED;
pub(crate) use conveyor_model::codes::*;

/// The backup is damaged, and nothing was restored. Use another copy. (input)
pub(crate) const BACKUP_DAMAGED: &str = "backup-damaged";
/// The backup's format is too new. Use the release that made it, or a later one. (input)
pub(crate) const BACKUP_FORMAT: &str = "backup-format";
/// The backup is from another cluster. Restore it into routers with the same `--cluster-name`. (conflict)
pub(crate) const BACKUP_OTHER_CLUSTER: &str = "backup-other-cluster";
/// The request body cannot be read as what the route expects. (request)
pub(crate) const BODY_INVALID: &str = "body-invalid";
/// The request's content type is not `application/json`. (request)
pub(crate) const BODY_NOT_JSON: &str = "body-not-json";
/// The request body exceeds the size limit. (request)
pub(crate) const BODY_TOO_LARGE: &str = "body-too-large";
/// The first routers must include this one, and none twice. (input)
pub(crate) const BOOTSTRAP_ROUTERS: &str = "bootstrap-routers";
/// The stored objects keep changing. Try again. (conflict)
pub(crate) const BUSY_OBJECTS: &str = "busy-objects";
/// The pipeline keeps changing, or its edit was interrupted. Try again. (unavailable, failed)
pub(crate) const BUSY_PIPELINE: &str = "busy-pipeline";
/// The cluster already has pipelines. Restore the backup into a new cluster. (conflict)
pub(crate) const CLUSTER_NOT_EMPTY: &str = "cluster-not-empty";
/// A cluster does not start arbitrary programs. Start the service yourself, and use `grpc`. (input)
pub(crate) const COMMAND_IN_CLUSTER: &str = "command-in-cluster";
/// A cross-site request may not make changes. A proxy must pass `Host` or set `X-Forwarded-Host`. (request)
pub(crate) const CROSS_ORIGIN: &str = "cross-origin";
/// The session's CSRF token is missing. Reload the page, or send `X-CSRF-Token`. (request)
pub(crate) const CSRF_TOKEN: &str = "csrf-token";
/// A deleted pipeline had this name, so rows are written again. Move its output away, or change targets. (warning)
pub(crate) const DELETED_BEFORE: &str = "deleted-before";
/// The GraphQL operation ended without a result. (request)
pub(crate) const GRAPHQL_FAILED: &str = "graphql-failed";
/// A subscription needs server-sent events and exactly one top-level field, outside fragments. (request)
pub(crate) const GRAPHQL_SUBSCRIPTION: &str = "graphql-subscription";
/// The GraphQL operation is too large. Select fewer fields, or split it. (request)
pub(crate) const GRAPHQL_TOO_COMPLEX: &str = "graphql-too-complex";
/// The GraphQL operation nests fields or fragments too deeply. (request)
pub(crate) const GRAPHQL_TOO_DEEP: &str = "graphql-too-deep";
/// A request header is invalid, or not allowed on this route. (request)
pub(crate) const HEADER_INVALID: &str = "header-invalid";
/// `If-Match` is not one `ETag`. Send it as received, with the quotes. (request)
pub(crate) const IF_MATCH_INVALID: &str = "if-match-invalid";
/// `If-None-Match` can only be `*` here, without `If-Match`. (request)
pub(crate) const IF_NONE_MATCH_INVALID: &str = "if-none-match-invalid";
/// `--isolate-namespaces` needs a folder of secrets, and absolute paths for allowed folders. (input)
pub(crate) const ISOLATION_SETTINGS: &str = "isolation-settings";
/// The only router cannot be removed. (request)
pub(crate) const LAST_ROUTER: &str = "last-router";
/// The manifest has errors, which the response lists. (request)
pub(crate) const MANIFEST_INVALID: &str = "manifest-invalid";
/// A system that the manifest names does not answer. Check it, and try again. (request)
pub(crate) const MANIFEST_UNREACHABLE: &str = "manifest-unreachable";
/// The route or operation does not allow this HTTP method. (request)
pub(crate) const METHOD_NOT_ALLOWED: &str = "method-not-allowed";
/// The metrics cannot be written. (failed)
pub(crate) const METRICS_TEXT: &str = "metrics-text";
/// The cluster uses a name from the backup for something else. Delete that, and restore again. (conflict)
pub(crate) const NAME_TAKEN: &str = "name-taken";
/// The manifests contain no Source, Transform, Lookup or Sink. (input)
pub(crate) const NO_OBJECT: &str = "no-object";
/// No replay of this pipeline was started through the API. (request)
pub(crate) const NO_REPLAY: &str = "no-replay";
/// Planning needs a sidecar that may start the process. Start one, and apply again. (unavailable)
pub(crate) const NO_SIDECAR_FOR_PROCESS: &str = "no-sidecar-for-process";
/// The cluster cannot serve requests for rows. Start a sidecar, upgrade, or use `conveyorctl dlq` or `tap`. (unavailable)
pub(crate) const NO_SIDECAR_FOR_ROWS: &str = "no-sidecar-for-rows";
/// No sidecar has the service that planning needs. Start it next to one. (unavailable)
pub(crate) const NO_SIDECAR_FOR_SERVICE: &str = "no-sidecar-for-service";
/// The pipeline uses a terminal, which a cluster lacks. Use files or `conveyorctl tap`. (warning)
pub(crate) const NO_TERMINAL: &str = "no-terminal";
/// The data directory belongs to another router id or cluster. (input)
pub(crate) const NODE_ID_DIFFERS: &str = "node-id-differs";
/// The backup has no such pipeline. (input)
pub(crate) const NOT_IN_BACKUP: &str = "not-in-backup";
/// Committed rows may not be in all targets yet. Resume the pipeline before deleting it. (unavailable)
pub(crate) const NOT_PUBLISHED: &str = "not-published";
/// The router is not ready to serve requests. (request)
pub(crate) const NOT_READY: &str = "not-ready";
/// The pipeline was not planned, because of an internal error. (request)
pub(crate) const NOTHING_APPLIED: &str = "nothing-applied";
/// Pipelines use this object. Delete or edit them first. (conflict)
pub(crate) const OBJECT_IN_USE: &str = "object-in-use";
/// `page_size` is out of range. (request)
pub(crate) const PAGE_SIZE_INVALID: &str = "page-size-invalid";
/// The namespace may not use this path. (input)
pub(crate) const PATH_NOT_ALLOWED: &str = "path-not-allowed";
/// `page_token` is not from this server. Send the previous `nextPageToken` unchanged. (request)
pub(crate) const PAGE_TOKEN_INVALID: &str = "page-token-invalid";
/// The manifest does not contain the requested pipeline. (request)
pub(crate) const PIPELINE_NOT_IN_MANIFEST: &str = "pipeline-not-in-manifest";
/// The plan no longer matches the saved one. Plan again, and review the differences. (conflict)
pub(crate) const PLAN_DIFFERS: &str = "plan-differs";
/// Pipelines keep their own object of this name. To use the stored one, apply them with only its name. (warning)
pub(crate) const PRIVATE_OBJECT: &str = "private-object";
/// A request from another router cannot be read. (failed)
pub(crate) const QUESTION_MALFORMED: &str = "question-malformed";
/// A stored manifest or owner is unreadable. Use the release that stored it, or a later one. (corrupt)
pub(crate) const RECORD_UNREADABLE: &str = "record-unreadable";
/// Another restore is in progress. (conflict)
pub(crate) const RESTORE_BUSY: &str = "restore-busy";
/// Other pipelines took some names during the restore. Keep them, or delete them and restore with `--only`. (conflict)
pub(crate) const RESTORE_OVERTAKEN: &str = "restore-overtaken";
/// The record of what to restore is unreadable. Restore the backup again. (corrupt)
pub(crate) const RESTORE_UNREADABLE: &str = "restore-unreadable";
/// Other machines cannot reach a router at its address. Name its host. (input)
pub(crate) const ROUTER_ADDRESS_UNSPECIFIED: &str = "router-address-unspecified";
/// The new router does not answer or refuses. Check its address, cluster name and certificates. (request)
pub(crate) const ROUTER_NOT_REACHED: &str = "router-not-reached";
/// Another router did not answer a request. (unavailable)
pub(crate) const ROUTER_UNANSWERED: &str = "router-unanswered";
/// A router does not answer. Check its `GRPC_PORT`, and TLS on both sides. (unavailable)
pub(crate) const ROUTER_UNREACHABLE: &str = "router-unreachable";
/// A stored schema version is unreadable. If a newer release registered it, upgrade this router. (corrupt)
pub(crate) const SCHEMA_UNREADABLE: &str = "schema-unreadable";
/// The cluster allows only secrets of the manifest's namespace. Refer to them by `name` and `key`. (input)
pub(crate) const SECRET_NOT_ALLOWED: &str = "secret-not-allowed";
/// A router was asked to exchange rows with a service, which it never does. (failed)
pub(crate) const SERVICE_ON_ROUTER: &str = "service-on-router";
/// A sidecar gave no answer. Try again. (unavailable)
pub(crate) const SIDECAR_UNANSWERED: &str = "sidecar-unanswered";
/// The sign-in link is used, expired or for another server. `conveyorctl dashboard` prints a new one. (request)
pub(crate) const SIGN_IN_CODE: &str = "sign-in-code";
/// The set of routers has changed. Check the cluster's status, and try again. (conflict, request)
pub(crate) const STALE_CLUSTER: &str = "stale-cluster";
/// The object's version is not the expected one. See `conveyorctl history`. (conflict)
pub(crate) const STALE_OBJECT: &str = "stale-object";
/// The active schema version is not the expected one. Check its versions, and try again. (conflict)
pub(crate) const STALE_SCHEMA: &str = "stale-schema";
/// The elected router commits nothing. Restart it if no other becomes leader. (request)
pub(crate) const STANDSTILL: &str = "standstill";
/// Not all tasks recovered in time, so the pipeline restarts. See the sidecars' logs. (unavailable)
pub(crate) const START_LATE: &str = "start-late";
/// The pipeline is still being drained. Wait until it is paused. (input)
pub(crate) const STILL_DRAINING: &str = "still-draining";
/// The manifest also changes a stored object. To keep it private, give it another name. (warning)
pub(crate) const STORED_OBJECT_CHANGED: &str = "stored-object-changed";
/// The plan was not read from the store in time. (unavailable)
pub(crate) const STORE_SILENT: &str = "store-silent";
/// A pipeline's state and targets were not read in time for the restore. Check them, or use `--except`. (unavailable)
pub(crate) const TARGET_SILENT: &str = "target-silent";
/// The router stopped leading while it started the pipeline. (failed)
pub(crate) const TERM_OVER: &str = "term-over";
/// Request ids are kept under too many names. Reuse a name from `done`. (input)
pub(crate) const TOO_MANY_REQUEST_IDS: &str = "too-many-request-ids";
/// Too many requests for rows are in progress. Try again. (exhausted)
pub(crate) const TOO_MANY_ROW_REQUESTS: &str = "too-many-row-requests";
/// The request was not answered in time. (request)
pub(crate) const TOO_SLOW: &str = "too-slow";
/// The request reached a route without an authorization check, which is an internal error. (request)
pub(crate) const UNGUARDED: &str = "unguarded";
/// The plan has no such node. (input)
pub(crate) const UNKNOWN_NODE: &str = "unknown-node";
/// The cluster stores no such object. See `conveyorctl get objects`. (input)
pub(crate) const UNKNOWN_OBJECT: &str = "unknown-object";
/// The cluster has no such process. See `conveyorctl cluster status`. (input)
pub(crate) const UNKNOWN_PROCESS: &str = "unknown-process";
/// This version of the plan is not kept. (input)
pub(crate) const UNKNOWN_VERSION: &str = "unknown-version";
