//! Converts the text of `/metrics` to OTLP, so that both always have the same metrics.

use std::collections::HashMap;

use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::metrics::v1::metric::Data;
use opentelemetry_proto::tonic::metrics::v1::number_data_point::Value;
use opentelemetry_proto::tonic::metrics::v1::{
    AggregationTemporality, Gauge, Histogram, HistogramDataPoint, Metric, NumberDataPoint, Sum,
};

use crate::messages;

/// Remembers since when each series counts: those of a pipeline begin at 0 whenever it starts.
pub(crate) struct Converter {
    previous: Reading,
}

/// One conversion. Times are nanoseconds since 1970.
struct Reading {
    time: u64,
    /// The start time and the value of each series.
    counts: HashMap<String, (u64, f64)>,
}

impl Converter {
    pub(crate) fn new(time: u64) -> Self {
        Self { previous: Reading { time, counts: HashMap::new() } }
    }

    /// The families of `text` that have samples.
    pub(crate) fn convert(&mut self, text: &str, time: u64) -> Vec<Metric> {
        let mut now = Reading { time, counts: HashMap::new() };
        let families = text.trim_start_matches("# HELP ").split("\n# HELP ");
        let all = families.filter_map(|family| self.family(family, &mut now)).collect();
        self.previous = now;
        all
    }

    fn family(&self, text: &str, now: &mut Reading) -> Option<Metric> {
        let (name, help) = text.lines().next()?.split_once(' ')?;
        let note = |prefix| text.lines().find_map(|line| line.strip_prefix(prefix)?.rsplit(' ').next());
        let samples: Vec<_> = text.lines().skip(1).filter_map(Sample::parse).collect();
        let (time, aggregation_temporality) = (now.time, AggregationTemporality::Cumulative.into());
        let mut start = |sample: &Sample<'_>| {
            let known = self.previous.counts.get(sample.series).filter(|(_, before)| *before <= sample.value);
            let start = known.map_or(self.previous.time, |(start, _)| *start);
            now.counts.insert(sample.series.to_owned(), (start, sample.value));
            start
        };
        let data = match note("# TYPE ")? {
            "counter" => {
                let data_points = samples.iter().map(|sample| sample.point(start(sample), time)).collect();
                Data::Sum(Sum { data_points, aggregation_temporality, is_monotonic: true })
            }
            "histogram" => {
                let each = samples.chunk_by(|_, next| !next.name.ends_with("_sum"));
                let data_points = each.filter_map(|lines| histogram(lines, &mut start, time)).collect();
                Data::Histogram(Histogram { data_points, aggregation_temporality })
            }
            _ => Data::Gauge(Gauge {
                data_points: samples.iter().map(|sample| sample.point(0, time)).collect(),
            }),
        };
        let unit = match note("# UNIT ").unwrap_or_default() {
            "seconds" => "s",
            "bytes" => "By",
            other => other,
        };
        let (name, description, unit) = (name.to_owned(), help.to_owned(), unit.to_owned());
        (!samples.is_empty()).then(|| Metric {
            name,
            description,
            unit,
            data: Some(data),
            ..Default::default()
        })
    }
}

struct Sample<'a> {
    /// The line without its value.
    series: &'a str,
    name: &'a str,
    labels: Vec<(&'a str, &'a str)>,
    value: f64,
}

impl<'a> Sample<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let (series, value) = line.rsplit_once(' ').filter(|_| !line.starts_with('#'))?;
        let (name, labels) = series.trim_end_matches("\"}").split_once('{').unwrap_or((series, ""));
        let labels = labels.split("\",").filter_map(|label| label.split_once("=\"")).collect();
        Some(Self { series, name, labels, value: value.parse().ok()? })
    }

    fn attributes(&self) -> Vec<KeyValue> {
        self.labels.iter().map(|(key, value)| messages::text(key, value)).collect()
    }

    fn point(&self, start_time_unix_nano: u64, time_unix_nano: u64) -> NumberDataPoint {
        let (attributes, value) = (self.attributes(), Some(Value::AsDouble(self.value)));
        NumberDataPoint { attributes, start_time_unix_nano, time_unix_nano, value, ..Default::default() }
    }
}

/// In the text a bucket includes those below it, and in OTLP it does not.
fn histogram(
    lines: &[Sample<'_>],
    start: impl FnOnce(&Sample<'_>) -> u64,
    time: u64,
) -> Option<HistogramDataPoint> {
    let [sum, count, buckets @ ..] = lines else { return None };
    let mut point = HistogramDataPoint {
        attributes: count.attributes(),
        start_time_unix_nano: start(count),
        time_unix_nano: time,
        count: count.value as u64,
        sum: Some(sum.value),
        ..Default::default()
    };
    let mut below = 0.0;
    for bucket in buckets {
        let bound: f64 = bucket.labels.iter().find(|(key, _)| *key == "le")?.1.parse().ok()?;
        if bound.is_finite() {
            point.explicit_bounds.push(bound);
            point.bucket_counts.push((bucket.value - std::mem::replace(&mut below, bucket.value)) as u64);
        }
    }
    point.bucket_counts.push((count.value - below) as u64);
    Some(point)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_counter_that_falls_gets_a_new_start_time() {
        let mut converter = Converter::new(1);
        let starts = [(10, 5), (20, 5), (30, 2), (40, 9)].map(|(time, rows)| {
            let text =
                format!("# HELP n Rows\n# TYPE n counter\nn_total{{a=\"x, y\",b=\"\"}} {rows}\n# EOF\n");
            let Some(Data::Sum(sum)) = converter.convert(&text, time).remove(0).data else {
                panic!("no sum")
            };
            assert_eq!(sum.data_points[0].attributes, [messages::text("a", "x, y"), messages::text("b", "")]);
            sum.data_points[0].start_time_unix_nano
        });
        assert_eq!(starts, [1, 1, 20, 20]);
    }

    #[test]
    fn buckets_do_not_include_each_other() {
        let text = "# HELP none Empty\n# TYPE none gauge\n# HELP t Time\n# TYPE t histogram\n# UNIT t seconds\n\
            t_sum 9.5\nt_count 6\nt_bucket{le=\"0.1\"} 1\nt_bucket{le=\"1.0\"} 4\nt_bucket{le=\"+Inf\"} 6\n# EOF\n";
        let all = Converter::new(1).convert(text, 2);
        let [Metric { unit, data: Some(Data::Histogram(histogram)), .. }] = &all[..] else {
            panic!("{all:?}")
        };
        let point = &histogram.data_points[0];
        assert_eq!((unit.as_str(), point.count, point.sum), ("s", 6, Some(9.5)));
        assert_eq!((&point.explicit_bounds, &point.bucket_counts), (&vec![0.1, 1.0], &vec![1, 3, 2]));
    }
}
