//! Logging to standard error, with recent lines kept in memory.

mod journal_layer;

use std::io::IsTerminal;
use std::sync::{Arc, OnceLock};

use conveyor_model::redact::redact;
use conveyor_net::Journal;
use serde_json::Value;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer as _};

use crate::args::Global;
use journal_layer::JournalLayer;

/// Sets up log lines once for the process. `CONVEYOR_LOG`, or else `RUST_LOG`, wins over the flags.
pub(crate) fn init(global: &Global) {
    // The Kafka client logs every closed connection as an error; the connector reports what matters.
    let quiet =
        format!("error,{}=warn,krafka=off,lapin=off,async_nats=off", conveyor_model::trash::LOG_TARGET);
    let default = match (global.quiet, global.verbose) {
        (true, _) => quiet.as_str(),
        (false, 0) => "warn,conveyor=info,conveyor_cli=info,krafka=off,lapin=off,async_nats=off",
        (false, 1) => "info,krafka=off,lapin=off,async_nats=off",
        (false, _) => "debug",
    };
    let fallback = || std::env::var("RUST_LOG").ok().filter(|filter| !filter.is_empty());
    let filter = std::env::var("CONVEYOR_LOG").ok().or_else(fallback);
    let filter = filter.and_then(|f| EnvFilter::try_new(f).ok()).unwrap_or_else(|| EnvFilter::new(default));
    let lines = tracing_subscriber::fmt::layer()
        .with_target(global.verbose > 0)
        .with_writer(crate::progress::stderr_writer)
        .with_ansi(use_color(global));
    let lines = if global.log_json { lines.json().boxed() } else { lines.boxed() };
    tracing_subscriber::registry().with(filter).with(lines).with(JournalLayer(journal())).init();
}

/// Masks the secrets in a log line. A line of JSON stays valid.
pub(crate) fn without_secrets(line: Vec<u8>) -> Vec<u8> {
    fn mask(value: &mut Value) {
        match value {
            Value::String(text) => *text = redact(std::mem::take(text)).into_owned(),
            Value::Array(items) => items.iter_mut().for_each(mask),
            Value::Object(members) => members.values_mut().for_each(mask),
            _ => {}
        }
    }
    let std::borrow::Cow::Owned(masked) = redact(String::from_utf8_lossy(&line)) else { return line };
    let Ok(mut event) = serde_json::from_slice::<Value>(&line) else { return masked.into_bytes() };
    mask(&mut event);
    format!("{event}\n").into_bytes()
}

/// This process's recent log lines, which other processes may request.
pub(crate) fn journal() -> Arc<Journal> {
    static JOURNAL: OnceLock<Arc<Journal>> = OnceLock::new();
    JOURNAL.get_or_init(Arc::default).clone()
}

/// Whether standard error may carry colours.
pub(crate) fn use_color(global: &Global) -> bool {
    !global.no_color && std::env::var_os("NO_COLOR").is_none() && std::io::stderr().is_terminal()
}
