//! The sink `book`: one JSON file with all rows and the epoch that they belong to.
//!
//! Readers see at once what is written into it, as in a database. So rows wait in the engine's staging until their epoch is committed, and
//! then get into the file in one step with the number of the epoch.

use std::fs::File;
use std::io::Write as _;
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use conveyor_connector_sdk::arrow::array::RecordBatch;
use conveyor_connector_sdk::arrow::json::ArrayWriter;
use conveyor_connector_sdk::settings::Settings;
use conveyor_connector_sdk::typed::{SinkCapabilities, TypedSink};
use conveyor_model::connector::Probe;
use conveyor_model::manifest::StagedRef;
use conveyor_model::sink::{Committer, Refused, Sink, SinkContext, SinkRequest, Staging};
use conveyor_model::{Batch, Epoch, Error, Kind, Result};
use serde_json::{Value, json};

/// One JSON file with all rows.
#[derive(Settings)]
#[setting(connector = "book")]
pub(crate) struct Config {
    /// The file.
    path: PathBuf,
}

/// Writes books.
pub(crate) struct Book;

/// A file that changes as a whole.
struct Open {
    path: PathBuf,
    incarnation: u64,
    staging: Arc<dyn Staging>,
    rows: Vec<RecordBatch>,
}

fn unwritable(path: &std::path::Path, error: std::io::Error) -> Error {
    Error::new(Kind::Unavailable, "book-unwritable", "the book cannot be written")
        .in_split(path.display())
        .because(error)
        .help("check `path`, its rights and the room on its disk")
}

impl Open {
    fn new(config: Config, context: &SinkContext, staging: Arc<dyn Staging>) -> Self {
        Self { path: config.path, incarnation: context.incarnation.0, staging, rows: Vec::new() }
    }

    /// What stands in the book.
    fn read(&self) -> Result<Value> {
        match std::fs::read(&self.path) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|e| {
                Error::new(Kind::Corrupt, "book-damaged", "the book is not as it was written")
                    .in_split(self.path.display())
                    .because(e)
            }),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                Ok(json!({"incarnation": 0, "epoch": null, "rows": []}))
            }
            Err(error) => Err(unwritable(&self.path, error)),
        }
    }

    /// Changes the book in one step, unless a newer start of the pipeline has it by now.
    fn change(&self, change: impl FnOnce(&mut Value)) -> Result<()> {
        let failed = |e| unwritable(&self.path, e);
        let lock = File::create(self.path.with_extension("lock")).map_err(failed)?;
        lock.lock().map_err(failed)?;
        let mut book = self.read()?;
        if book["incarnation"].as_u64() > Some(self.incarnation) {
            return Err(Error::new(
                Kind::Fenced,
                "book-taken",
                "a newer start of the pipeline writes the book",
            ));
        }
        book["incarnation"] = self.incarnation.into();
        change(&mut book);
        let new = self.path.with_extension("new");
        let written = File::create(&new).and_then(|mut file| {
            file.write_all(book.to_string().as_bytes())?;
            file.sync_all()?;
            std::fs::rename(&new, &self.path)
        });
        written.map_err(failed)
    }
}

#[async_trait]
impl TypedSink for Book {
    type Settings = Config;

    fn capabilities(&self) -> SinkCapabilities {
        SinkCapabilities { exactly_once: true, ..SinkCapabilities::default() }
    }

    async fn test_connection(&self, Config { path }: Config, _: &SinkRequest) -> Result<Probe> {
        let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
        let found =
            std::fs::metadata(folder.unwrap_or_else(|| ".".as_ref())).map_err(|e| unwritable(&path, e))?;
        match found.permissions().readonly() {
            true => Err(unwritable(&path, std::io::ErrorKind::PermissionDenied.into())),
            false => Ok(Probe::of(["may write"])),
        }
    }

    async fn open(
        &self,
        config: Config,
        context: SinkContext,
        staging: Arc<dyn Staging>,
    ) -> Result<Box<dyn Sink>> {
        Ok(Box::new(Open::new(config, &context, staging)))
    }

    async fn committer(
        &self,
        config: Config,
        context: SinkContext,
        staging: Arc<dyn Staging>,
    ) -> Result<Box<dyn Committer>> {
        Ok(Box::new(Open::new(config, &context, staging)))
    }
}

#[async_trait]
impl Sink for Open {
    async fn write(&mut self, batch: Batch) -> Result<Refused> {
        self.rows.push(batch.rows().clone());
        Ok(Refused::new())
    }

    async fn prepare(&mut self, _epoch: Epoch) -> Result<Vec<StagedRef>> {
        if self.rows.is_empty() {
            return Ok(Vec::new());
        }
        let staged = self.staging.put(&self.rows).await?;
        self.rows.clear();
        Ok(vec![staged])
    }

    fn bytes(&self) -> u64 {
        0
    }
}

#[async_trait]
impl Committer for Open {
    async fn ledger(&mut self) -> Result<Option<Epoch>> {
        Ok(self.read()?["epoch"].as_u64().map(Epoch))
    }

    async fn commit(&mut self, epoch: Epoch, staged: &[StagedRef], _last: bool) -> Result<()> {
        // An older start is refused first: what it has staged may be gone.
        self.change(|_| {})?;
        // Of an epoch that is in the book nothing may be left in the staging.
        if self.ledger().await? >= Some(epoch) {
            return Ok(());
        }
        let mut rows = ArrayWriter::new(Vec::new());
        let malformed = |e| Error::runtime("book-rows", "the rows make no JSON").because(e);
        for one in staged {
            for batch in self.staging.get(one).await? {
                rows.write(&batch).map_err(malformed)?;
            }
        }
        rows.finish().map_err(malformed)?;
        let rows: Vec<Value> = serde_json::from_slice(&rows.into_inner())
            .map_err(|e| Error::runtime("book-rows", "the rows make no JSON").because(e))?;
        self.change(|book| {
            if book["epoch"].as_u64() < Some(epoch.0) {
                book["epoch"] = epoch.0.into();
                if let Some(all) = book["rows"].as_array_mut() {
                    all.extend(rows);
                }
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use conveyor_connector_sdk::arrow::array::StringArray;
    use conveyor_connector_sdk::conformance::{SinkCase, check_sink, show};
    use conveyor_model::plan::Mode;

    use super::*;

    fn names<'a>(names: impl Iterator<Item = &'a str>) -> RecordBatch {
        let names: StringArray = names.map(Some).collect();
        RecordBatch::try_from_iter([("name", Arc::new(names) as _)]).expect("one column")
    }

    #[tokio::test]
    async fn it_keeps_the_contract() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("people.json");
        let people: Vec<String> = (0..60).map(|n| format!("Person {n}")).collect();
        let batches = people.chunks(10).map(|some| names(some.iter().map(String::as_str))).collect();
        let config = json!({"path": path});
        let read_back = move || {
            let book: Value =
                std::fs::read(&path).map_or(Value::Null, |b| serde_json::from_slice(&b).expect("JSON"));
            let rows = book["rows"].as_array().cloned().unwrap_or_default();
            let shown = show(&names(rows.iter().filter_map(|row| row["name"].as_str())));
            Box::pin(std::future::ready(shown)) as _
        };
        let case = SinkCase::new(Arc::new(Book), config, Mode::Streaming, batches, Arc::new(read_back));
        check_sink(&case).await;
    }
}
