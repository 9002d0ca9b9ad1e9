//! The standard `OTEL_*` variables. An error names the variable and never quotes it, since it may hold a token.

use std::collections::BTreeMap;
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::percent_decode_str;
use reqwest::Url;

/// The most spans that may be queued or sent at once, whatever the variables say.
const MAX_SPANS: u64 = 1 << 20;
/// What a timeout of 0 stands for.
pub(crate) const UNLIMITED: Duration = Duration::from_millis(u32::MAX as u64);

/// Reads a variable.
pub(crate) struct Variables<'a>(pub(crate) &'a dyn Fn(&str) -> Option<String>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Signal {
    Traces,
    Metrics,
}

impl Signal {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Traces => "traces",
            Self::Metrics => "metrics",
        }
    }

    fn method(self) -> &'static str {
        match self {
            Self::Traces => "opentelemetry.proto.collector.trace.v1.TraceService/Export",
            Self::Metrics => "opentelemetry.proto.collector.metrics.v1.MetricsService/Export",
        }
    }
}

/// Which batches start a trace.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Sampler {
    /// At most one a second in each subtask of a source.
    EachSecond,
    Ratio(f64),
}

/// Where and how one signal is sent.
#[derive(Debug, Clone)]
pub(crate) struct Endpoint {
    pub(crate) signal: Signal,
    pub(crate) url: Url,
    pub(crate) is_grpc: bool,
    pub(crate) is_compressed: bool,
    pub(crate) headers: HeaderMap,
    pub(crate) timeout: Option<Duration>,
    /// The file of the authorities to trust instead of the system's.
    pub(crate) authorities: Option<String>,
    /// The files of the client's certificate and key.
    pub(crate) identity: Option<(String, String)>,
}

#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) traces: Option<Endpoint>,
    pub(crate) metrics: Option<Endpoint>,
    pub(crate) resource: BTreeMap<String, String>,
    pub(crate) sampler: Sampler,
    pub(crate) queue_spans: usize,
    pub(crate) request_spans: usize,
    pub(crate) span_delay: Duration,
    pub(crate) metric_interval: Duration,
}

impl Variables<'_> {
    /// `None` if nothing is to be exported.
    pub(crate) fn settings(&self) -> Result<Option<Settings>, String> {
        if self.word("OTEL_SDK_DISABLED").as_deref() == Some("true") {
            return Ok(None);
        }
        let (traces, metrics) = (self.endpoint(Signal::Traces)?, self.endpoint(Signal::Metrics)?);
        if traces.is_none() && metrics.is_none() {
            return Ok(None);
        }
        let mut resource = self.pairs("OTEL_RESOURCE_ATTRIBUTES")?;
        resource.extend(self.text("OTEL_SERVICE_NAME").map(|name| ("service.name".to_owned(), name)));
        let spans = |name, default| self.number(name).map(|n| n.unwrap_or(default).min(MAX_SPANS) as usize);
        let time = |name, default| self.number(name).map(|ms| Duration::from_millis(ms.unwrap_or(default)));
        Ok(Some(Settings {
            traces,
            metrics,
            resource,
            sampler: self.sampler().unwrap_or_else(|why| {
                tracing::warn!("the default sampler is used: {why}");
                Sampler::EachSecond
            }),
            queue_spans: spans("OTEL_BSP_MAX_QUEUE_SIZE", 2048)?,
            request_spans: spans("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", 512)?,
            span_delay: time("OTEL_BSP_SCHEDULE_DELAY", 5000)?,
            metric_interval: time("OTEL_METRIC_EXPORT_INTERVAL", 60_000)?,
        }))
    }

    fn endpoint(&self, signal: Signal) -> Result<Option<Endpoint>, String> {
        let name = |setting| self.name(signal, setting);
        let exporter = format!("OTEL_{}_EXPORTER", signal.name().to_uppercase());
        let is_on = match self.word(&exporter) {
            Some(list) => list.split(',').any(|one| one.trim() == "otlp"),
            None => self.text(&name("ENDPOINT")).is_some(),
        };
        if !is_on {
            return Ok(None);
        }
        let mut headers = HeaderMap::new();
        for (key, value) in self.pairs(&name("HEADERS"))? {
            let (Ok(key), Ok(mut value)) =
                (HeaderName::try_from(key), HeaderValue::from_bytes(value.as_bytes()))
            else {
                return Err(format!("{} has a character that a header cannot have", name("HEADERS")));
            };
            value.set_sensitive(true);
            headers.insert(key, value);
        }
        let (certificate, key) = (name("CLIENT_CERTIFICATE"), name("CLIENT_KEY"));
        if self.text(&certificate).is_some() != self.text(&key).is_some() {
            return Err(format!("{certificate} and {key} must be set together"));
        }
        let is_grpc = self.is_other(&name("PROTOCOL"), "http/protobuf", "grpc")?;
        Ok(Some(Endpoint {
            signal,
            url: self.url(signal, is_grpc)?,
            is_grpc,
            is_compressed: self.is_other(&name("COMPRESSION"), "none", "gzip")?,
            headers,
            timeout: match self.text(&name("TIMEOUT")).as_deref() {
                Some("0") => Some(UNLIMITED),
                _ => self.number(&name("TIMEOUT"))?.map(Duration::from_millis),
            },
            authorities: self.text(&name("CERTIFICATE")),
            identity: self.text(&certificate).zip(self.text(&key)),
        }))
    }

    fn url(&self, signal: Signal, is_grpc: bool) -> Result<Url, String> {
        let name = self.name(signal, "ENDPOINT");
        let text = match self.text(&name) {
            Some(address) if is_grpc && !address.contains("://") => {
                let is_plain = self.is_other(&self.name(signal, "INSECURE"), "false", "true")?;
                if is_plain { format!("http://{address}") } else { format!("https://{address}") }
            }
            Some(url) => url,
            None => format!("http://localhost:{}", if is_grpc { 4317 } else { 4318 }),
        };
        let url = Url::parse(&text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let mut url = url.ok_or_else(|| format!("{name} must be a URL with http:// or https://"))?;
        if is_grpc {
            url.set_path(signal.method());
        } else if name == "OTEL_EXPORTER_OTLP_ENDPOINT" {
            url.set_path(&format!("{}/v1/{}", url.path().trim_end_matches('/'), signal.name()));
        }
        Ok(url)
    }

    fn sampler(&self) -> Result<Sampler, String> {
        let Some(sampler) = self.word("OTEL_TRACES_SAMPLER") else { return Ok(Sampler::EachSecond) };
        // Only sources decide, and their spans have no parent.
        match sampler.trim_start_matches("parentbased_") {
            "always_on" => Ok(Sampler::Ratio(1.0)),
            "always_off" => Ok(Sampler::Ratio(0.0)),
            "traceidratio" => {
                match self.text("OTEL_TRACES_SAMPLER_ARG").map_or(Ok(1.0), |text| text.parse::<f64>()) {
                    Ok(ratio) if (0.0..=1.0).contains(&ratio) => Ok(Sampler::Ratio(ratio)),
                    _ => Err("OTEL_TRACES_SAMPLER_ARG must be a number from 0 to 1".into()),
                }
            }
            _ => Err("OTEL_TRACES_SAMPLER must be always_on, always_off or traceidratio".into()),
        }
    }

    /// The signal's own variable for a setting if it is set, and otherwise the common one.
    fn name(&self, signal: Signal, setting: &str) -> String {
        let own = format!("OTEL_EXPORTER_OTLP_{}_{setting}", signal.name().to_uppercase());
        if self.text(&own).is_some() { own } else { format!("OTEL_EXPORTER_OTLP_{setting}") }
    }

    fn text(&self, name: &str) -> Option<String> {
        self.0(name).map(|text| text.trim().to_owned()).filter(|text| !text.is_empty())
    }

    fn word(&self, name: &str) -> Option<String> {
        self.text(name).map(|text| text.to_lowercase())
    }

    /// Which of its two values a variable has.
    fn is_other(&self, name: &str, default: &str, other: &str) -> Result<bool, String> {
        match self.word(name) {
            Some(word) if word == other => Ok(true),
            Some(word) if word != default => Err(format!("{name} must be {default} or {other}")),
            _ => Ok(false),
        }
    }

    fn number(&self, name: &str) -> Result<Option<u64>, String> {
        match self.text(name).map(|text| text.parse::<u32>()) {
            None => Ok(None),
            Some(Ok(number @ 1..)) => Ok(Some(number.into())),
            Some(_) => Err(format!("{name} must be a whole number above 0, without a unit")),
        }
    }

    fn pairs(&self, name: &str) -> Result<BTreeMap<String, String>, String> {
        let decoded = |text: &str| percent_decode_str(text.trim()).decode_utf8_lossy().into_owned();
        let list = self.text(name).unwrap_or_default();
        let pairs = list.split(',').filter(|pair| !pair.trim().is_empty());
        pairs
            .map(|pair| pair.split_once('=').map(|(key, value)| (decoded(key), decoded(value))))
            .collect::<Option<_>>()
            .ok_or_else(|| format!("{name} must have the form key=value,key=value"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `~` stands for `OTEL_EXPORTER_OTLP_`.
    fn read(line: &str) -> Result<Option<Settings>, String> {
        let line = line.replace('~', "OTEL_EXPORTER_OTLP_");
        let all: BTreeMap<_, _> = line.split(' ').filter_map(|pair| pair.split_once('=')).collect();
        Variables(&|name| all.get(name).map(|value| (*value).to_owned())).settings()
    }

    #[test]
    fn it_is_off_unless_it_is_asked_for() {
        for line in
            ["", "~ENDPOINT=", "OTEL_TRACES_SAMPLER=other", "~ENDPOINT=http://c OTEL_SDK_DISABLED=TRUE"]
        {
            assert!(read(line).unwrap().is_none(), "{line}");
        }
        let one = read("~ENDPOINT=http://c OTEL_METRICS_EXPORTER=none").unwrap().unwrap();
        assert!(one.traces.is_some() && one.metrics.is_none());
    }

    #[test]
    fn a_header_can_have_text_that_is_not_ascii() {
        let settings = read("~ENDPOINT=http://c ~HEADERS=site=Z%C3%BCrich").unwrap().unwrap();
        assert_eq!(settings.metrics.unwrap().headers["site"].as_bytes(), "Zürich".as_bytes());
    }

    #[test]
    fn only_the_common_endpoint_gets_the_path_of_the_signal() {
        let method = Signal::Traces.method();
        for (line, url) in [
            ("~ENDPOINT=https://c/otlp/", "https://c/otlp/v1/traces"),
            ("~ENDPOINT=https://c ~TRACES_ENDPOINT=http://d/in", "http://d/in"),
            ("OTEL_TRACES_EXPORTER=otlp", "http://localhost:4318/v1/traces"),
            ("~ENDPOINT=c:1 ~PROTOCOL=grpc", &format!("https://c:1/{method}")),
            ("~ENDPOINT=c:1 ~PROTOCOL=grpc ~INSECURE=true", &format!("http://c:1/{method}")),
        ] {
            assert_eq!(read(line).unwrap().unwrap().traces.unwrap().url.as_str(), url);
        }
    }

    #[test]
    fn a_mistake_names_its_variable_and_not_its_value() {
        for name in ["ENDPOINT", "PROTOCOL", "HEADERS", "METRICS_TIMEOUT", "COMPRESSION", "CLIENT_KEY"] {
            let error = read(&format!("~ENDPOINT=http://c ~{name}=s3cret")).unwrap_err();
            assert!(error.contains(name) && !error.contains("s3cret"), "{error}");
        }
    }
}
