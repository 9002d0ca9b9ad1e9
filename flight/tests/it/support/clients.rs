//! A process that serves the public API, with edges and sources controlled by the test.

use std::collections::VecDeque;
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::{Int32Type, Int64Type};
use arrow_array::{ArrayRef, BooleanArray, DictionaryArray, Int64Array, RecordBatch, StringViewArray};
use arrow_flight::encode::FlightDataEncoderBuilder;
use arrow_flight::flight_service_client::FlightServiceClient;
use arrow_flight::{FlightData, FlightDescriptor};
use arrow_ipc::writer::IpcWriteOptions;
use arrow_schema::SchemaRef;
use arrow_select::filter::filter_record_batch;
use async_trait::async_trait;
use conveyor_flight::{Committed, Directory, Filter, Filters, Flight, Ingest, Public, Put, Taps};
use conveyor_model::{Epoch, Error, PipelineId, Result};
use futures::{FutureExt, StreamExt};
use parking_lot::{Condvar, Mutex};
use tokio::sync::{Notify, Semaphore, oneshot};
use tonic::transport::{Channel, Endpoint};

use super::{Process, settings};

/// Supports `n > <number>`, and `slow`, which blocks until it is released.
#[derive(Default)]
pub struct Greater {
    pub begun: Notify,
    go_on: Mutex<bool>,
    told: Condvar,
}

impl Greater {
    pub fn go_on(&self) {
        *self.go_on.lock() = true;
        self.told.notify_all();
    }
}

impl Filters for Greater {
    fn compile(&self, _: &SchemaRef, predicate: &str) -> Result<Filter> {
        if predicate == "slow" {
            self.begun.notify_one();
            self.told.wait_while(&mut self.go_on.lock(), |go_on| !*go_on);
            return Ok(Arc::new(|rows| Ok(rows.clone())));
        }
        let least = predicate.strip_prefix("n > ").and_then(|n| n.parse::<i64>().ok());
        let least = least.ok_or_else(|| Error::bad_input("predicate", "no predicate that is known"))?;
        Ok(Arc::new(move |rows| {
            let numbers = rows.column(0).as_primitive::<Int64Type>();
            let keep: BooleanArray = numbers.iter().map(|n| n.map(|n| n > least)).collect();
            filter_record_batch(rows, &keep).map_err(|e| Error::runtime("filter", "it fails").because(e))
        }))
    }
}

/// Accepts rows for the source `in` and commits them on request.
pub struct Buffer {
    pub taken: Mutex<Vec<RecordBatch>>,
    pub numbers: Mutex<Vec<(Option<String>, Option<u64>)>>,
    commits: Mutex<VecDeque<oneshot::Sender<u64>>>,
    changed: Notify,
    asked: Mutex<usize>,
    /// Batches that it takes; more wait.
    pub room: Semaphore,
}

impl Default for Buffer {
    fn default() -> Self {
        Self {
            taken: Mutex::default(),
            numbers: Mutex::default(),
            commits: Mutex::default(),
            changed: Notify::new(),
            asked: Mutex::default(),
            room: Semaphore::new(Semaphore::MAX_PERMITS),
        }
    }
}

#[async_trait]
impl Ingest for Buffer {
    async fn put(&self, pipeline: &PipelineId, put: Put) -> Result<Option<Committed>> {
        let Put { source, producer, sequence, rows } = put;
        if source != "in" || *pipeline != PipelineId::new("default", "p") {
            return Ok(None);
        }
        *self.asked.lock() += 1;
        self.changed.notify_one();
        self.room.acquire().await.expect("it is never closed").forget();
        let (commit, committed) = oneshot::channel();
        self.taken.lock().push(rows);
        self.numbers.lock().push((producer, sequence));
        self.commits.lock().push_back(commit);
        self.changed.notify_one();
        let lost = |_| Error::runtime("pipeline-stopped", "the pipeline has stopped");
        Ok(Some(async move { committed.await.map(|n| (n > 0).then_some(Epoch(n))).map_err(lost) }.boxed()))
    }

    fn subtask_of(&self, producer: &str, subtasks: u32) -> u32 {
        producer.len() as u32 % subtasks
    }
}

impl Buffer {
    pub async fn until(&self, batches: usize) {
        while self.taken.lock().len() < batches {
            self.changed.notified().await;
        }
    }

    /// Waits until so many batches were put, taken or not.
    pub async fn until_asked(&self, batches: usize) {
        while *self.asked.lock() < batches {
            self.changed.notified().await;
        }
    }

    pub fn commit(&self, epoch: u64) {
        let commit = self.commits.lock().pop_front().unwrap();
        commit.send(epoch).unwrap();
    }
}

/// Two edges, a source with three subtasks, one that runs elsewhere, and one that is about to begin.
pub struct Names;

#[async_trait]
impl Directory for Names {
    async fn flights(&self, pipeline: Option<&PipelineId>) -> Result<Vec<Flight>> {
        let flight = |name: &str, source, at: &[&str]| Flight {
            pipeline: PipelineId::new("default", "p"),
            name: name.to_owned(),
            source,
            schema: rows(0, 1).schema(),
            at: at.iter().map(|a| (*a).to_owned()).collect(),
        };
        if pipeline.is_some_and(|p| p.name == "lost") {
            return Err(Error::unavailable("cluster-unreachable", "nobody knows"));
        }
        Ok(vec![
            flight("in", true, &["grpc://a:1", "grpc://b:1", "grpc://a:1"]),
            flight("far", true, &["grpc://c:1"]),
            flight("soon", true, &[]),
            flight("b", false, &["grpc://a:1"]),
            flight("a", false, &["grpc://a:1", "grpc://b:1"]),
        ])
    }
}

pub struct Setup {
    _process: Process,
    pub taps: Arc<Taps>,
    pub buffer: Arc<Buffer>,
    pub filters: Arc<Greater>,
    pub client: FlightServiceClient<Channel>,
}

pub async fn setup() -> Setup {
    let (taps, buffer, filters) = (Taps::new(), Arc::new(Buffer::default()), Arc::new(Greater::default()));
    let public = Public {
        taps: taps.clone(),
        filters: filters.clone(),
        ingest: buffer.clone(),
        directory: Arc::new(Names),
    };
    let process = Process::with_public("p", settings(), Some(public)).await;
    let client = client(&process).await;
    Setup { _process: process, taps, buffer, filters, client }
}

pub async fn client(process: &Process) -> FlightServiceClient<Channel> {
    let endpoint = Endpoint::from_shared(format!("http://{}", process.address)).unwrap();
    FlightServiceClient::new(endpoint.connect().await.unwrap()).max_decoding_message_size(64 << 20)
}

pub fn rows(start: i64, n: usize) -> RecordBatch {
    let n = start..start + n as i64;
    let texts: StringViewArray = n.clone().map(|i| Some(format!("a text of some length {i}"))).collect();
    let words: DictionaryArray<Int32Type> = n.clone().map(|i| ["x", "y"][i as usize % 2]).collect();
    let columns: [(&str, ArrayRef); 3] =
        [("n", Arc::new(Int64Array::from_iter_values(n))), ("t", Arc::new(texts)), ("w", Arc::new(words))];
    RecordBatch::try_from_iter(columns).unwrap()
}

/// Without the column of dictionary values, whose dictionary is a message of its own.
pub fn without_words(start: i64, n: usize) -> RecordBatch {
    rows(start, n).project(&[0, 1]).unwrap()
}

pub fn put(batches: Vec<RecordBatch>, path: &[&str], options: IpcWriteOptions) -> Vec<FlightData> {
    let path = path.iter().map(|p| (*p).to_owned()).collect();
    let all = futures::stream::iter(batches.into_iter().map(Ok));
    FlightDataEncoderBuilder::new()
        .with_flight_descriptor(Some(FlightDescriptor::new_path(path)))
        .with_options(options)
        .build(all)
        .map(|d| d.unwrap())
        .collect::<Vec<_>>()
        .now_or_never()
        .unwrap()
}
