//! OTLP's export requests.

use conveyor_model::telemetry::{Span, SpanContext};
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::metrics::v1::{Metric, ResourceMetrics, ScopeMetrics};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1 as trace;
use prost::Message as _;

/// The W3C trace flag.
const SAMPLED: u32 = 1;

pub(crate) fn text(key: &str, value: &str) -> KeyValue {
    attribute(key, Value::StringValue(value.to_owned()))
}

pub(crate) fn nanoseconds(us: i64) -> u64 {
    u64::try_from(us).unwrap_or(0).saturating_mul(1000)
}

pub(crate) fn traces(resource: Resource, spans: &[Span]) -> Vec<u8> {
    let spans = trace::ScopeSpans {
        scope: Some(scope()),
        spans: spans.iter().map(span).collect(),
        ..Default::default()
    };
    let spans =
        trace::ResourceSpans { resource: Some(resource), scope_spans: vec![spans], ..Default::default() };
    ExportTraceServiceRequest { resource_spans: vec![spans] }.encode_to_vec()
}

pub(crate) fn metrics(resource: Resource, metrics: Vec<Metric>) -> Vec<u8> {
    let metrics = ScopeMetrics { scope: Some(scope()), metrics, ..Default::default() };
    let metrics =
        ResourceMetrics { resource: Some(resource), scope_metrics: vec![metrics], ..Default::default() };
    ExportMetricsServiceRequest { resource_metrics: vec![metrics] }.encode_to_vec()
}

fn attribute(key: &str, value: Value) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(AnyValue { value: Some(value) }), ..Default::default() }
}

fn scope() -> InstrumentationScope {
    InstrumentationScope {
        name: "conveyor".into(),
        version: env!("CARGO_PKG_VERSION").into(),
        ..Default::default()
    }
}

fn span(span: &Span) -> trace::Span {
    let number = |key, value: u64| attribute(key, Value::IntValue(value as i64));
    let link = |other: &SpanContext| trace::span::Link {
        trace_id: other.trace_id.to_be_bytes().into(),
        span_id: other.span_id.to_be_bytes().into(),
        flags: SAMPLED,
        ..Default::default()
    };
    let parents = span.parents.spans();
    trace::Span {
        trace_id: span.context.trace_id.to_be_bytes().into(),
        span_id: span.context.span_id.to_be_bytes().into(),
        parent_span_id: parents.first().map_or_else(Vec::new, |parent| parent.span_id.to_be_bytes().into()),
        links: parents.iter().skip(1).map(link).collect(),
        flags: SAMPLED,
        name: span.stage.name.clone(),
        kind: trace::span::SpanKind::Internal.into(),
        start_time_unix_nano: nanoseconds(span.start_us),
        end_time_unix_nano: nanoseconds(span.start_us.saturating_add_unsigned(span.duration_us)),
        attributes: vec![
            text("conveyor.pipeline", &span.stage.pipeline),
            text("conveyor.stage", &span.stage.id),
            number("conveyor.subtask", span.stage.subtask.into()),
            number("conveyor.rows.in", span.rows_in),
            number("conveyor.rows.out", span.rows_out),
            number("conveyor.rows.failed", span.rows_failed),
        ],
        // The error itself may quote a row.
        status: (!span.completed).then(|| trace::Status {
            code: trace::status::StatusCode::Error.into(),
            message: "failed or cancelled".into(),
        }),
        ..Default::default()
    }
}
