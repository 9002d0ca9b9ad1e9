//! `logs`: shows recent log lines from a cluster's processes.

use std::collections::HashSet;
use std::time::Duration;

use conveyor_api::client::Typed;
use conveyor_api::status::{LineFilter, LogLine};
use conveyor_model::Watermark;

use crate::args::{Format, LogsArgs, NAMESPACE, pipeline_id};
use crate::manifests::Failure;
use crate::output;

/// Polling interval for `--follow`.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How late a line may arrive from its process, in microseconds.
const LATE_US: i64 = 10_000_000;

/// Shows log lines, and with `--follow` keeps showing new ones.
pub(super) async fn run(args: &LogsArgs) -> Result<(), Failure> {
    let client = super::client(&args.cluster)?;
    let namespace = args.namespace.as_deref().unwrap_or(NAMESPACE);
    let mut filter = LineFilter {
        pipeline: args.name.as_ref().map(|name| pipeline_id(name, namespace).to_string()),
        step: args.step.clone(),
        process: args.process.clone(),
        after_us: None,
        limit: args.limit as usize,
    };
    // One document a line: the list has no end.
    let format = if args.follow && args.output == Format::Json { Format::Ndjson } else { args.output };
    let (mut shown, mut newest) = (HashSet::new(), 0);
    loop {
        let all = client.logs(&filter).await?;
        let fresh: Vec<_> = all.iter().filter(|line| !shown.contains(&line.value)).collect();
        newest = fresh.last().map_or(newest, |line| line.at_us.max(newest));
        show(&fresh, format)?;
        if !args.follow {
            return Ok(());
        }
        // Lines older than the look-back window are not returned again.
        shown = all.into_iter().map(|line| line.value).collect();
        filter.after_us = Some(newest - LATE_US);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn show(lines: &[&Typed<LogLine>], format: Format) -> conveyor_model::Result<()> {
    if format != Format::Text {
        return output::documents(lines.iter().map(|line| line.json.clone()).collect(), format);
    }
    lines.iter().try_for_each(|line| {
        let LogLine { at_us, process, level, pipeline, step, text } = &line.value;
        let about = pipeline.iter().chain(step).filter(|name| !name.is_empty());
        let about: String = about.flat_map(|name| [" ", name]).collect();
        output::line(&format!("{} {level:<5} {process}{about}: {text}", Watermark(*at_us)))
    })
}
