//! A large frame that arrives on standard input as an Arrow stream, so that it is read while Python converts it.
//! Its file has only the schema, for planning.

use std::fs::File;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use arrow::ipc::reader::StreamReader;
use arrow::ipc::writer::FileWriter;
use async_trait::async_trait;
use conveyor_connectors::format::columnar::Columns;
use conveyor_connectors::format::read::ReadRequest;
use conveyor_model::connector::{ConnectorSpec, Descriptor};
use conveyor_model::origin::RowIds;
use conveyor_model::source::{
    DiscoverRequest, Discovered, Read, SavedRecords, Source, SourceConnector, SourceContext,
};
use conveyor_model::{Error, Position, Positions, Result, SplitState, credit};
use tokio::sync::mpsc;

use crate::codes;

const SPLIT: &str = "frame";
/// Batches that are read ahead.
const AHEAD: usize = 4;

fn failed(cause: ArrowError) -> Error {
    Error::runtime(codes::FRAMES, "the frame cannot be received from Python")
        .because(cause)
        .help("run it again")
}

/// Passes on each batch. A stream may end between any two, so only the number of rows shows that it is whole.
fn receive(rows: u64, mut take: impl FnMut(RecordBatch) -> Result<(), ArrowError>) -> Result<(), ArrowError> {
    let mut received = 0;
    for batch in StreamReader::try_new(std::io::stdin().lock(), None)? {
        take(batch.inspect(|batch| received += batch.num_rows() as u64)?)?;
    }
    if received == rows {
        Ok(())
    } else {
        Err(ArrowError::IpcError(format!("it has {received} of {rows} rows")))
    }
}

/// Writes the stream into its file, for a reader that needs all of it there.
pub(super) fn save(rows: u64, path: &str) -> Result<()> {
    let mut file = None;
    let received = receive(rows, |batch| match &mut file {
        None => {
            file.insert(FileWriter::try_new_buffered(File::create(path)?, batch.schema_ref())?).write(&batch)
        }
        Some(file) => file.write(&batch),
    });
    received
        .and_then(|()| file.map_or(Ok(()), |mut file| file.finish()))
        .map_err(|e| failed(e).in_split(path))
}

/// The file connector, except for the source `name`, which must have one subtask.
pub(super) struct Streamed {
    pub(super) files: Arc<dyn SourceConnector>,
    pub(super) name: String,
    pub(super) rows: u64,
}

#[async_trait]
impl SourceConnector for Streamed {
    fn spec(&self) -> &'static ConnectorSpec {
        self.files.spec()
    }

    fn descriptor(&self) -> Descriptor {
        self.files.descriptor()
    }

    async fn discover(&self, request: &DiscoverRequest) -> Result<Discovered> {
        self.files.discover(request).await
    }

    async fn open(&self, context: SourceContext, _: Option<SavedRecords>) -> Result<Box<dyn Source>> {
        if *context.name != self.name {
            return self.files.open(context, None).await;
        }
        let SourceContext { name, full_schema, projection, predicate, batch_rows, .. } = context;
        let places =
            projection.iter().map(|column| full_schema.index_of(column)).collect::<Result<Vec<_>, _>>();
        let schema = Arc::new(places.and_then(|places| full_schema.project(&places)).map_err(failed)?);
        let request = ReadRequest { full_schema, projection, schema, predicate, batch_rows, grows: false };
        let (columns, total) = (Columns::new(&request, request.predicate.clone()), self.rows);
        let (sender, batches) = mpsc::channel(AHEAD);
        // Not the runtime's pool, which would wait at shutdown for a blocked read.
        std::thread::spawn(move || {
            let end = receive(total, |batch| sender.blocking_send(Ok(Some(batch))).map_err(|_| stopped()));
            drop(sender.blocking_send(end.map(|()| None)));
        });
        let (rest, (row, bytes, is_over)) = (columns.empty(), Default::default());
        Ok(Box::new(Reader { name, columns, batches, rest, batch_rows, total, row, bytes, is_over }))
    }
}

fn stopped() -> ArrowError {
    ArrowError::IpcError("its reader has stopped".to_owned())
}

struct Reader {
    name: Arc<str>,
    columns: Columns,
    /// `None` follows the last batch.
    batches: mpsc::Receiver<Result<Option<RecordBatch>, ArrowError>>,
    rest: RecordBatch,
    batch_rows: usize,
    total: u64,
    /// The number of the next row, which is its position, and the size of those before it.
    row: u64,
    bytes: u64,
    is_over: bool,
}

#[async_trait]
impl Source for Reader {
    fn schema(&self) -> SchemaRef {
        self.columns.empty().schema()
    }

    async fn read(&mut self) -> Result<Read> {
        while self.rest.num_rows() == 0 && !self.is_over {
            match self.batches.recv().await.unwrap_or_else(|| Err(stopped())).map_err(failed)? {
                Some(batch) => self.rest = batch,
                None => self.is_over = true,
            }
        }
        if self.is_over {
            return Ok(Read::End);
        }
        let len = self.rest.num_rows().min(self.batch_rows.max(1));
        let (rows, split) = (self.rest.slice(0, len), SPLIT.into());
        let piece =
            self.columns.piece(&rows, &RowIds::Range { start: self.row, len }, credit::cost(&rows))?;
        self.rest = self.rest.slice(len, self.rest.num_rows() - len);
        self.row += len as u64;
        self.bytes += piece.bytes;
        piece.delivered(&self.name, &split, &split).map(Read::Rows)
    }

    fn positions(&self) -> Positions {
        let (position, done) = (Position(self.row.into()), self.row == self.total);
        Positions::from([(SPLIT.to_owned(), SplitState { position, done, event_time_max_us: None })])
    }

    fn progress(&self) -> Option<(u64, u64)> {
        let total = (u128::from(self.bytes) * u128::from(self.total)).checked_div(self.row.into())?;
        Some((total as u64, self.bytes))
    }

    fn has_input(&self) -> bool {
        true
    }

    fn drain(&mut self) {
        self.is_over = true;
    }
}
