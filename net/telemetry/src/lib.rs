//! Exports a process's metrics and spans over OTLP, as the standard `OTEL_*` variables say.
//!
//! Other crates know only [`conveyor_model::telemetry`]. The OpenTelemetry SDK is not used, because it cannot
//! export histograms that were counted outside it; the messages are the official ones.

mod collector;
mod exporter;
mod messages;
mod metrics;
mod settings;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use conveyor_model::Clock;
use tokio::task::JoinSet;

use crate::collector::{Collector, DEFAULT_TIMEOUT};
use crate::exporter::Otlp;
use crate::settings::{UNLIMITED, Variables};

/// How long the exit waits for the collector, unless a timeout is set or it has asked for a retry.
const EXIT_TIME: Duration = Duration::from_secs(1);

/// An export in progress.
pub struct Telemetry {
    exporter: Arc<Otlp>,
    loops: JoinSet<()>,
    was_busy: Arc<AtomicBool>,
}

impl Telemetry {
    /// Installs the exporter of this process on the current runtime, if the environment asks for one. `service` is the
    /// default of `service.name`.
    ///
    /// An invalid variable is only a warning, since these variables are often set for all programs of a machine.
    pub fn start(service: &'static str, clock: Arc<dyn Clock>) -> Option<Self> {
        let settings = Variables(&|name| std::env::var(name).ok()).settings();
        let settings = settings.inspect_err(|why| tracing::warn!("telemetry is off: {why}")).ok()??;
        let ((exporter, spans), mut loops) = (Otlp::new(settings, service), JoinSet::new());
        let was_busy = Arc::new(AtomicBool::new(false));
        if let Some(endpoint) = exporter.settings.traces.clone() {
            loops.spawn(exporter.clone().send_spans(Collector::new(endpoint, was_busy.clone()), spans));
        }
        if let Some(endpoint) = exporter.settings.metrics.clone() {
            loops.spawn(exporter.clone().send_metrics(Collector::new(endpoint, was_busy.clone()), clock));
        }
        conveyor_model::telemetry::install(exporter.clone());
        Some(Self { exporter, loops, was_busy })
    }

    /// Sends the queued spans and the final metrics, within a time limit.
    pub async fn finish(mut self) {
        let Otlp { settings, exit, dropped, .. } = &*self.exporter;
        exit.cancel();
        let timeouts =
            settings.traces.iter().chain(&settings.metrics).filter_map(|endpoint| endpoint.timeout);
        let set = timeouts.max().map(|time| if time == UNLIMITED { DEFAULT_TIMEOUT } else { time });
        let mut limit = set.unwrap_or(EXIT_TIME);
        let mut ended = std::pin::pin!(async { while self.loops.join_next().await.is_some() {} });
        let mut waited = tokio::time::timeout(limit, &mut ended).await;
        if waited.is_err() && set.is_none() && self.was_busy.load(Relaxed) {
            limit = DEFAULT_TIMEOUT;
            waited = tokio::time::timeout(limit - EXIT_TIME, ended).await;
        }
        if waited.is_err() {
            tracing::warn!(
                "the collector did not take the last telemetry within {limit:?}; OTEL_EXPORTER_OTLP_TIMEOUT sets this limit"
            );
        }
        if let dropped @ 1.. = dropped.load(Relaxed) {
            tracing::warn!("{dropped} spans were dropped because their queue was full");
        }
    }
}
