//! Runs pipelines in this process for the tests in `tests/oracle/windows`. It answers each line of JSON on standard input with one line.

mod heap;
mod job;
mod script;

use std::time::Duration;

use anyhow::{Context, Result};
use serde::Deserialize;
use serde_json::{Value, json};

/// A request that takes longer counts as hung.
const TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
enum Request {
    Script(script::Script),
    Job(job::Job),
}

pub(crate) fn run() -> Result<()> {
    for line in std::io::stdin().lines() {
        let answer = answer(serde_json::from_str(&line?)?).map_err(|error| format!("{error:#}"));
        println!("{}", json!(answer));
    }
    Ok(())
}

fn answer(request: Request) -> Result<Value> {
    let folder = tempfile::tempdir()?;
    let work = Box::pin(async {
        match request {
            Request::Script(script) => script.play(folder.path()).await,
            Request::Job(job) => job.measure(folder.path()).await,
        }
    });
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async { tokio::time::timeout(TIMEOUT, work).await.context("the pipeline hangs")? })
}
