//! `test-service`: checks that a user's service keeps the contract.

use std::sync::Arc;

use conveyor_connectors::service::conformance::{self, Options, Report, Verdict};
use conveyor_engine::SystemClock;
use conveyor_model::{Error, Result};
use serde_json::json;

use crate::args::{Format, TestServiceArgs};
use crate::codes;
use crate::output::{self, talk};

/// Runs the checks and prints their results. Fails if one of them does.
pub(super) async fn run(args: TestServiceArgs) -> Result<()> {
    let options = Options {
        address: args.address,
        config: args.set.into_iter().collect(),
        input: args.input,
        timeout: args.timeout,
        write: args.write,
        tls: args.tls,
        ca: args.service_ca,
        token_file: args.service_token,
    };
    let report = conformance::test(&options, Arc::new(SystemClock::new()), |change| talk(change)).await?;
    match args.output {
        Format::Text => show(&report)?,
        Format::Json => output::json(&json!(report))?,
        Format::Ndjson => output::line(&json!(report).to_string())?,
    }
    if report.ok {
        return Ok(());
    }
    let failed = report.checks.iter().filter(|check| check.result == Verdict::Failed);
    let failed = failed.map(|check| check.name).collect::<Vec<_>>().join(", ");
    Err(Error::runtime(
        codes::SERVICE_CHECK_FAILED,
        format!("the service at {} fails: {failed}", report.address),
    )
    .help("correct what the failed checks report; docs/services.md describes the contract"))
}

fn show(report: &Report) -> Result<()> {
    for check in &report.checks {
        let result = match check.result {
            Verdict::Passed => "ok",
            Verdict::Failed => "fails",
            Verdict::Skipped => "skipped",
        };
        let message = check.message.replace('\n', "\n        ");
        output::line(&format!("{result:<7} {}: {message}", check.name))?;
    }
    Ok(())
}
