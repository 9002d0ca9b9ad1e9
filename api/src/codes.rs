//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

/// The endpoint's response is not HTTP. Check its scheme and port. (unavailable)
pub(crate) const ANSWER_NOT_HTTP: &str = "answer-not-http";
/// The cluster did not answer, but can serve requests now. Try again. (unavailable)
pub(crate) const CLUSTER_UNANSWERED: &str = "cluster-unanswered";
/// An endpoint is invalid. Give scheme, host and port, with one scheme for all. (input)
pub(crate) const ENDPOINT: &str = "endpoint";
/// An endpoint contains a user name or password. Use `--token-file` instead. (input)
pub(crate) const ENDPOINT_CREDENTIALS: &str = "endpoint-credentials";
/// The endpoint uses TLS. Use the scheme `https`, and give `--ca`. (input)
pub(crate) const ENDPOINT_TLS: &str = "endpoint-tls";
/// No router is specified. Give `--endpoint`. (input)
pub(crate) const NO_ENDPOINT: &str = "no-endpoint";
/// The client cannot build a valid HTTP request from the path and headers. (input)
pub(crate) const REQUEST: &str = "request";
/// The connection to the router broke before the response was complete. (unavailable)
pub(crate) const ROUTER_BROKE_OFF: &str = "router-broke-off";
/// The endpoint answered with an error status but no error code. (input, unavailable, failed)
pub(crate) const ROUTER_PROBLEM: &str = "router-problem";
/// The token file cannot be read. (input)
pub(crate) const TOKEN_FILE: &str = "token-file";
