//! The `console` sink: prints the first rows as a table, and the row count at the end.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use arrow::array::RecordBatch;
use arrow::util::display::FormatOptions;
use arrow::util::pretty::pretty_format_batches_with_options;
use async_trait::async_trait;
use conveyor_connector_sdk::plain::Output;
use conveyor_connector_sdk::settings::Settings;
use conveyor_connector_sdk::typed::{SinkCapabilities, TargetInfo, TypedSink};
use conveyor_model::connector::Registry;
use conveyor_model::manifest::StagedRef;
use conveyor_model::rebuild::Support;
use conveyor_model::sink::{Committer, Refused, Sink, SinkContext, Staging};
use conveyor_model::{Batch, Epoch, Error, Result};
use serde_json::Value;

/// Adds this connector to a registry.
pub fn register(registry: &mut Registry) {
    registry.add_sink(Console::default());
}

/// Prints the first rows as a table, and the row count at the end.
#[derive(Settings)]
#[setting(connector = "console", since = 1)]
pub struct Config {
    /// Number of rows to print. The others are only counted.
    #[setting(default = 10, max = 1_000_000)]
    limit: usize,
}

/// A sink's unprinted rows, collected from all its subtasks.
#[derive(Debug, Default)]
struct Gathered {
    waiting: Vec<RecordBatch>,
    /// Rows accepted for printing, whether printed yet or not.
    taken: usize,
    rows: u64,
}

type Shared = Arc<Mutex<Gathered>>;

/// Prints rows.
pub struct Console {
    output: Output,
    sinks: Mutex<HashMap<String, Shared>>,
}

impl Default for Console {
    fn default() -> Self {
        Self::to(Output::new(std::io::stdout()))
    }
}

impl Console {
    pub(crate) fn to(output: Output) -> Self {
        Self { output, sinks: Mutex::default() }
    }

    fn shared(&self, context: &SinkContext) -> Shared {
        let key = format!("{}/{}/{}", context.pipeline, context.name, context.incarnation);
        let mut sinks = self.sinks.lock().unwrap_or_else(PoisonError::into_inner);
        sinks.entry(key).or_default().clone()
    }
}

struct ConsoleSink {
    output: Output,
    gathered: Shared,
    limit: usize,
    bytes: u64,
}

/// Prints the pending rows and returns the length of the output.
fn print(output: &Output, gathered: &Shared) -> Result<u64> {
    let waiting = std::mem::take(&mut gathered.lock().unwrap_or_else(PoisonError::into_inner).waiting);
    if waiting.is_empty() {
        return Ok(0);
    }
    let options = FormatOptions::default().with_null("null").with_display_error(true);
    let table = pretty_format_batches_with_options(&waiting, &options)
        .map_err(|e| Error::runtime(codes::PRINT_FAILED, "the rows cannot be shown as a table").because(e))?;
    let text = format!("{table}\n");
    output.write(text.as_bytes())?;
    Ok(text.len() as u64)
}

#[async_trait]
impl Sink for ConsoleSink {
    async fn write(&mut self, batch: Batch) -> Result<Refused> {
        let full = {
            let mut gathered = self.gathered.lock().unwrap_or_else(PoisonError::into_inner);
            gathered.rows += batch.num_rows() as u64;
            let take = batch.num_rows().min(self.limit.saturating_sub(gathered.taken));
            if take > 0 {
                gathered.taken += take;
                gathered.waiting.push(batch.rows().slice(0, take));
            }
            take > 0 && gathered.taken >= self.limit
        };
        if full {
            self.bytes += print(&self.output, &self.gathered)?;
        }
        Ok(Refused::new())
    }

    async fn prepare(&mut self, _epoch: Epoch) -> Result<Vec<StagedRef>> {
        self.bytes += print(&self.output, &self.gathered)?;
        Ok(Vec::new())
    }

    fn bytes(&self) -> u64 {
        self.bytes
    }
}

struct ConsoleCommitter {
    name: Arc<str>,
    output: Output,
    gathered: Shared,
    newest: Option<Epoch>,
}

#[async_trait]
impl Committer for ConsoleCommitter {
    async fn ledger(&mut self) -> Result<Option<Epoch>> {
        Ok(self.newest)
    }

    async fn commit(&mut self, epoch: Epoch, _staged: &[StagedRef], last: bool) -> Result<()> {
        if self.newest.is_some_and(|newest| newest >= epoch) {
            return Ok(());
        }
        if last {
            print(&self.output, &self.gathered)?;
            let (rows, taken) = {
                let gathered = self.gathered.lock().unwrap_or_else(PoisonError::into_inner);
                (gathered.rows, gathered.taken)
            };
            let more = if (taken as u64) < rows { format!(", {taken} of them shown") } else { String::new() };
            let noun = if rows == 1 { "row" } else { "rows" };
            self.output.write(format!("{}: {rows} {noun}{more}\n", self.name).as_bytes())?;
        }
        self.newest = Some(epoch);
        Ok(())
    }
}

#[async_trait]
impl TypedSink for Console {
    type Settings = Config;

    fn rebuilds(&self, _: Self::Settings) -> Support {
        Support::KeepsNothing
    }

    async fn open(&self, config: Config, context: SinkContext, _: Arc<dyn Staging>) -> Result<Box<dyn Sink>> {
        let gathered = self.shared(&context);
        Ok(Box::new(ConsoleSink { output: self.output.clone(), gathered, limit: config.limit, bytes: 0 }))
    }

    async fn committer(
        &self,
        _: Config,
        context: SinkContext,
        _: Arc<dyn Staging>,
    ) -> Result<Box<dyn Committer>> {
        let gathered = self.shared(&context);
        let (name, output) = (context.name, self.output.clone());
        Ok(Box::new(ConsoleCommitter { name, output, gathered, newest: None }))
    }

    fn capabilities(&self) -> SinkCapabilities {
        SinkCapabilities { writes_stdout: true, ..SinkCapabilities::default() }
    }

    fn target_info(&self, _: Config) -> TargetInfo {
        TargetInfo { identity: Some(Value::Null), ..TargetInfo::default() }
    }
}

mod codes;
#[cfg(test)]
mod tests;
