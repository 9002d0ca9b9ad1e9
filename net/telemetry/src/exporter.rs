//! The exporter of a process: sampling, the queue of spans, and a loop for each signal.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use conveyor_model::Clock;
use conveyor_model::telemetry::{Exporter, MetricsText, Span, SpanContext};
use opentelemetry_proto::tonic::resource::v1::Resource;
use prost::Message as _;
use tokio::sync::{Notify, mpsc};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::collector::Collector;
use crate::messages::{self, nanoseconds};
use crate::metrics::Converter;
use crate::settings::{Sampler, Settings};

/// Metrics are divided into requests of about this size, since collectors limit it.
const REQUEST_BYTES: usize = 1 << 20;

pub(crate) struct Otlp {
    pub(crate) settings: Settings,
    /// Tells the loops to send what is left and to end.
    pub(crate) exit: CancellationToken,
    /// Spans that did not fit into the queue.
    pub(crate) dropped: AtomicU64,
    service: &'static str,
    /// The id of the process and its metrics.
    observed: OnceLock<(String, MetricsText)>,
    /// A span has a bounded size, so this is bounded in bytes.
    queue: mpsc::Sender<Span>,
    has_full_request: Notify,
    /// Ids are hashes of a counter under a random key: they must differ between processes.
    ids: (RandomState, AtomicU64),
}

impl Otlp {
    pub(crate) fn new(settings: Settings, service: &'static str) -> (Arc<Self>, mpsc::Receiver<Span>) {
        let (queue, spans) = mpsc::channel(settings.queue_spans);
        let (exit, dropped, observed, has_full_request, ids) = Default::default();
        (Arc::new(Self { settings, exit, dropped, service, observed, queue, has_full_request, ids }), spans)
    }

    pub(crate) async fn send_spans(
        self: Arc<Self>,
        mut collector: Collector,
        mut queue: mpsc::Receiver<Span>,
    ) {
        let (mut request, delay, mut is_last) = (Vec::new(), self.settings.span_delay, false);
        while !is_last {
            if request.is_empty() {
                self.exit.run_until_cancelled(timeout(delay, self.has_full_request.notified())).await;
            } else {
                // It has failed, and a full queue is no reason to repeat it sooner.
                self.exit.run_until_cancelled(sleep(delay)).await;
            }
            is_last = self.exit.is_cancelled();
            loop {
                let room = self.settings.request_spans - request.len();
                request.extend(std::iter::from_fn(|| queue.try_recv().ok()).take(room));
                if request.is_empty() {
                    break;
                }
                let sent = collector.send(messages::traces(self.resource(), &request)).await;
                if sent.is_err_and(|failure| failure.is_transient) {
                    break;
                }
                if std::mem::take(&mut request).len() < self.settings.request_spans {
                    break;
                }
            }
        }
    }

    /// A request that keeps failing is dropped: the next one has the totals too.
    pub(crate) async fn send_metrics(self: Arc<Self>, mut collector: Collector, clock: Arc<dyn Clock>) {
        let (mut converter, mut is_last) = (Converter::new(nanoseconds(clock.wall_us())), false);
        while !is_last {
            self.exit.run_until_cancelled(sleep(self.settings.metric_interval)).await;
            is_last = self.exit.is_cancelled();
            let Some((_, text)) = self.observed.get() else { continue };
            let Some(text) = text().await else { continue };
            let mut rest = converter.convert(&text, nanoseconds(clock.wall_us()));
            while !rest.is_empty() {
                let mut bytes = 0;
                let fitting = rest.iter().take_while(|metric| {
                    bytes += metric.encoded_len();
                    bytes <= REQUEST_BYTES
                });
                let count = fitting.count().max(1);
                let request = messages::metrics(self.resource(), rest.drain(..count).collect());
                if collector.send(request).await.is_err_and(|failure| failure.is_transient) {
                    break;
                }
            }
        }
    }

    fn resource(&self) -> Resource {
        let mut all =
            BTreeMap::from([("service.name", self.service), ("service.version", env!("CARGO_PKG_VERSION"))]);
        all.extend(self.observed.get().map(|(instance, _)| ("service.instance.id", instance.as_str())));
        all.extend(self.settings.resource.iter().map(|(key, value)| (key.as_str(), value.as_str())));
        let attributes = all.into_iter().map(|(key, value)| messages::text(key, value)).collect();
        Resource { attributes, ..Default::default() }
    }

    fn random(&self) -> u64 {
        self.ids.0.hash_one(self.ids.1.fetch_add(1, Relaxed)).max(1)
    }
}

impl Exporter for Otlp {
    fn sample(&self, since_us: Option<u64>) -> Option<SpanContext> {
        self.settings.traces.as_ref()?;
        let is_sampled = match self.settings.sampler {
            Sampler::EachSecond => since_us.is_none_or(|us| us >= 1_000_000),
            Sampler::Ratio(ratio) => self.random() as f64 <= ratio * u64::MAX as f64,
        };
        is_sampled.then(|| SpanContext {
            trace_id: (u128::from(self.random()) << 64) | u128::from(self.random()),
            span_id: self.random(),
        })
    }

    fn child(&self, parent: SpanContext) -> Option<SpanContext> {
        self.settings.traces.as_ref().map(|_| SpanContext { span_id: self.random(), ..parent })
    }

    fn record(&self, span: Span) {
        if self.queue.try_send(span).is_err() && self.dropped.fetch_add(1, Relaxed) == 0 {
            tracing::warn!(
                "spans are dropped because their queue is full; check the collector, or sample fewer batches"
            );
        }
        let Settings { queue_spans, request_spans, .. } = self.settings;
        if queue_spans - self.queue.capacity() >= request_spans.min(queue_spans) {
            self.has_full_request.notify_one();
        }
    }

    fn observe(&self, instance: Option<String>, metrics: MetricsText) {
        self.observed.get_or_init(|| (instance.unwrap_or_else(|| uuid::Uuid::new_v4().to_string()), metrics));
    }
}
