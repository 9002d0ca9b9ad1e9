//! The file sink against an object store with limits, outages and its own naming rules.

use std::cell::RefCell;
use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use async_trait::async_trait;
use conveyor_connector_sdk::conformance::{SinkCase, TestClock, check_sink};
use conveyor_model::plan::{Delivery, Mode};
use conveyor_model::sink::{NoStaging, SinkConnector, SinkContext};
use conveyor_model::{Epoch, Incarnation, Kind, PipelineId};
use futures::stream::BoxStream;
use futures::{FutureExt, TryStreamExt};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    ObjectStoreExt, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use serde_json::{Value, json};

use super::{batch, read_path, rows};
use crate::{FileSinkConnector, simulation};

/// A store in memory.
#[derive(Debug, Default)]
struct Shaky {
    objects: InMemory,
    /// No object can be written.
    down: AtomicBool,
    /// Largest object that it copies in one request; 0 for any.
    most_copied: AtomicU64,
    refused: AtomicU64,
}

thread_local! {
    static STORES: RefCell<HashMap<String, Arc<Shaky>>> = RefCell::default();
}

/// The store behind `sim://<name>`, for this test alone.
fn store(name: &str) -> Arc<Shaky> {
    simulation::install(|name| store(name));
    STORES.with_borrow_mut(|all| all.entry(name.to_owned()).or_default().clone())
}

#[derive(Debug, thiserror::Error)]
#[error("Server returned non-2xx status code: {0}")]
struct Answer(&'static str);

fn answer<T>(status: &'static str) -> Result<T> {
    Err(Error::Generic { store: "S3", source: Box::new(Answer(status)) })
}

impl Shaky {
    fn check(&self) -> Result<()> {
        if self.down.load(Ordering::SeqCst) { answer("503 Service Unavailable: ") } else { Ok(()) }
    }

    async fn keys(&self) -> Vec<String> {
        let all: Vec<ObjectMeta> = self.objects.list(None).try_collect().await.unwrap();
        all.into_iter().map(|object| object.location.to_string()).collect()
    }
}

impl fmt::Display for Shaky {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("shaky")
    }
}

#[async_trait]
impl ObjectStore for Shaky {
    async fn put_opts(&self, to: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.check()?;
        self.objects.put_opts(to, payload, options).await
    }

    async fn put_multipart_opts(
        &self,
        to: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.check()?;
        self.objects.put_multipart_opts(to, options).await
    }

    async fn get_opts(&self, from: &Path, mut options: GetOptions) -> Result<GetResult> {
        // Its ETags are unquoted, unlike those of HTTP.
        options.if_match = options.if_match.map(|tag| tag.trim_matches('"').to_owned());
        self.objects.get_opts(from, options).await
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.objects.delete_stream(paths)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.objects.list(prefix)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.objects.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        let most = self.most_copied.load(Ordering::SeqCst);
        if most > 0 && self.objects.head(from).await?.size > most {
            self.refused.fetch_add(1, Ordering::SeqCst);
            return answer("400 Bad Request: <Error><Code>InvalidRequest</Code></Error>");
        }
        self.objects.copy_opts(from, to, options).await
    }
}

fn context(config: Value, incarnation: u64) -> SinkContext {
    SinkContext {
        pipeline: PipelineId::new("default", "p"),
        name: "s".into(),
        config,
        schema: rows(0, 1).schema(),
        incarnation: Incarnation(incarnation),
        mode: Mode::Job,
        delivery: Delivery::ExactlyOnce,
        forgotten: None,
        subtask: 0,
        parallelism: 1,
        clock: Arc::new(TestClock::default()),
        rebuild: None,
        earlier_output: Default::default(),
    }
}

fn reads(read: Value) -> Arc<dyn Fn() -> futures::future::BoxFuture<'static, Vec<String>> + Send + Sync> {
    Arc::new(move || {
        let read = read.clone();
        async move { read_path(&read).await }.boxed()
    })
}

#[tokio::test]
async fn what_a_store_does_not_copy_in_one_request_is_copied_in_pieces() {
    for (mode, path, read) in [
        (Mode::Streaming, "sim://folder/out", "sim://folder/out/*.ndjson"),
        (Mode::Job, "sim://small/x.ndjson", "sim://small/x.ndjson"),
        (Mode::Job, "sim://columnar/x.parquet", "sim://columnar/x.parquet"),
    ] {
        let small = store(path.split('/').nth(2).unwrap());
        small.most_copied.store(100, Ordering::SeqCst);
        let batches = (0..6).map(|b| rows(b * 10, 10)).collect();
        let sink = Arc::new(FileSinkConnector::default());
        check_sink(&SinkCase::new(sink, json!({"path": path}), mode, batches, reads(json!({"path": read}))))
            .await;
        if path.contains("/out") {
            assert!(small.refused.load(Ordering::SeqCst) > 0, "it was asked first");
        }
    }
    // A second run keeps the one file of the first, which has become too large.
    let small = store("small");
    let before = small.refused.load(Ordering::SeqCst);
    let config = json!({"path": "sim://small/x.ndjson"});
    let connector = FileSinkConnector::default();
    let mut sink = connector
        .open(SinkContext { name: "case".into(), ..context(config.clone(), 9) }, Arc::new(NoStaging))
        .await
        .unwrap();
    sink.write(batch(100, 10)).await.unwrap();
    let staged = sink.prepare(Epoch(9)).await.unwrap();
    let again = SinkContext {
        pipeline: PipelineId::new("default", "case"),
        name: "case".into(),
        ..context(config.clone(), 9)
    };
    connector
        .committer(again, Arc::new(NoStaging))
        .await
        .unwrap()
        .commit(Epoch(9), &staged, true)
        .await
        .unwrap();
    assert!(small.refused.load(Ordering::SeqCst) > before);
    assert_eq!(read_path(&config).await.len(), 70);
}

#[tokio::test]
async fn a_sink_that_missed_an_upload_is_broken_for_good_and_its_successor_writes_the_rows_again() {
    let away = store("away");
    let folder = json!({"path": "sim://away/out", "format": "ndjson"});
    let batches = (0..6).map(|b| rows(b * 10, 10)).collect();
    let sink = Arc::new(FileSinkConnector::default());
    let case = SinkCase::new(
        sink.clone(),
        folder.clone(),
        Mode::Streaming,
        batches,
        reads(json!({"path": "sim://away/out/*.ndjson"})),
    );
    let switch = away.clone();
    check_sink(&case.outage(move |down| switch.down.store(down, Ordering::SeqCst))).await;

    let mut open = sink.open(context(folder, 1), Arc::new(NoStaging)).await.unwrap();
    open.write(batch(0, 10)).await.unwrap();
    away.down.store(true, Ordering::SeqCst);
    assert_eq!(open.prepare(Epoch(1)).await.unwrap_err().kind(), Kind::Unavailable);
    away.down.store(false, Ordering::SeqCst);
    for epoch in 2..4 {
        let error = open.prepare(Epoch(epoch)).await.unwrap_err();
        assert_eq!((error.code(), error.kind()), ("sink-broken", Kind::Runtime));
        assert!(error.to_string().contains("503"), "why it is broken: {error}");
    }
    assert_eq!(open.write(batch(0, 1)).await.unwrap_err().code(), "sink-broken");
}

#[tokio::test]
async fn objects_are_called_as_their_values_are_and_what_an_earlier_version_has_published_is_found() {
    let names = store("names");
    let config = json!({"path": "sim://names/Größe", "format": "ndjson", "partitionBy": ["name"]});
    let connector = FileSinkConnector::default();
    let mut sink = connector.open(context(config.clone(), 1), Arc::new(NoStaging)).await.unwrap();
    let values = arrow::array::StringViewArray::from(vec!["N/A", "AT&T", "ü~1"]);
    let ids = arrow::array::Int64Array::from(vec![1, 2, 3]);
    let amounts = arrow::array::Float64Array::from(vec![0.5; 3]);
    let columns: Vec<arrow::array::ArrayRef> = vec![Arc::new(ids), Arc::new(values), Arc::new(amounts)];
    let rows = arrow::array::RecordBatch::try_new(rows(0, 1).schema(), columns).unwrap();
    sink.write(super::batch_of(rows)).await.unwrap();
    let staged = sink.prepare(Epoch(1)).await.unwrap();
    connector
        .committer(context(config.clone(), 1), Arc::new(NoStaging))
        .await
        .unwrap()
        .commit(Epoch(1), &staged, false)
        .await
        .unwrap();
    let keys = names.keys().await;
    for folder in ["Größe/name=N%2FA/", "Größe/name=AT%26T/", "Größe/name=ü~1/"] {
        assert!(keys.iter().any(|key| key.starts_with(folder)), "{folder}: {keys:?}");
    }
    assert!(keys.contains(&"Größe/_conveyor/default.p.s/manifests/1.json".to_owned()), "{keys:?}");
    // Named as by the released version, which died before it wrote the ledger.
    for key in keys.iter().filter(|key| key.ends_with(".ndjson")) {
        let encoded = Path::from_iter(key.split('/').enumerate().map(|(n, part)| match n {
            0 => object_store::path::PathPart::parse(part).unwrap(),
            _ => part.into(),
        }));
        let (from, to) = (Path::parse(key).unwrap(), encoded);
        if from != to {
            names.objects.copy(&from, &to).await.unwrap();
            names.objects.delete(&from).await.unwrap();
        }
    }
    names
        .objects
        .delete(&Path::parse("Größe/_conveyor/default.p.s/manifests/1.json").unwrap())
        .await
        .unwrap();
    connector
        .committer(context(config, 2), Arc::new(NoStaging))
        .await
        .unwrap()
        .commit(Epoch(1), &staged, false)
        .await
        .unwrap();
}

#[tokio::test]
async fn rows_of_a_watched_store_name_their_object() {
    let (store, key) = (store("named"), Path::from("in/a b.csv"));
    store.put(&key, "n\n1\n".into()).await.unwrap();
    let time = store.head(&key).await.unwrap().last_modified.format("%FT%TZ");
    let config =
        json!({"path": "sim://named/in", "nameColumn": "f", "pathColumn": "p", "modifiedColumn": "at"});
    let mut source = super::open(&config, Mode::Streaming, Default::default()).await.unwrap();
    let rows = super::framing::take(&mut *source, 1).await;
    assert_eq!(rows, [format!("n=1|f=a b.csv|p=sim://named/in/a b.csv|at={time}")]);
}
