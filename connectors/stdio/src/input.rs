//! The `stdin` source: reads text until the end of the stream.
//!
//! A pipe cannot be read twice. After a restart the source reads the new standard input, continuing its
//! position count. Uncommitted rows are lost unless the writer sends them again.

use std::sync::Arc;
use std::time::Duration;

use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use conveyor_connector_sdk::reread;
use conveyor_connector_sdk::settings::Settings;
use conveyor_connector_sdk::typed::{SourceCapabilities, TypedSource};
use conveyor_formats::ndjson::{JsonSplitter, is_list};
use conveyor_formats::{CsvOptions, DecodeOptions, Decoded, TextDecoder, TextFormat};
use conveyor_model::dead_letter::Rejected;
use conveyor_model::origin::RowIds;
use conveyor_model::source::{
    DiscoverRequest, Examined, Pushdown, Read, Rereader, Source, SourceContext, SourceRows,
};
use conveyor_model::{Batch, Error, Origin, Position, Positions, Result, RowRef, SplitState};
use tokio::sync::mpsc;

use super::Text;
use crate::codes;

/// Bytes requested at a time.
const CHUNK: usize = 1 << 20;
/// Longest wait before [`Read::Idle`].
const IDLE: Duration = Duration::from_millis(100);
/// The split's name.
const SPLIT: &str = "stdin";

/// Text from standard input. It cannot be read again, so a crash loses the rows since the last checkpoint.
#[derive(Settings)]
#[setting(connector = "stdin", since = 1)]
pub struct Config {
    #[setting(flatten)]
    text: Text,
    /// CSV: values that mean null, in addition to the empty field.
    #[setting(default = r"['\N']")]
    null_values: Vec<String>,
    /// Maximum size of a record. A longer one becomes a dead letter with its first 64 KiB.
    #[setting(kind = Size, default = "16MiB")]
    max_record_bytes: usize,
}

impl Config {
    fn format(&self) -> Result<TextFormat> {
        self.text.format(CsvOptions { null_values: self.null_values.clone(), ..CsvOptions::default() })
    }
}

type OpenStream = Arc<dyn Fn() -> Box<dyn std::io::Read + Send> + Send + Sync>;

/// Reads standard input.
pub struct Stdin {
    stream: OpenStream,
}

impl Default for Stdin {
    fn default() -> Self {
        Self::of(Arc::new(|| Box::new(std::io::stdin())))
    }
}

impl Stdin {
    pub(crate) fn of(stream: OpenStream) -> Self {
        Self { stream }
    }
}

#[async_trait]
impl TypedSource for Stdin {
    type Settings = Config;

    fn capabilities(&self) -> SourceCapabilities {
        SourceCapabilities { reads_stdin: true, ..SourceCapabilities::default() }
    }

    fn replay_decoder(
        &self,
        config: Config,
        context: &SourceContext,
        _split: &str,
    ) -> Result<Box<dyn Rereader>> {
        Ok(Box::new(reread::Records(config.format()?.decoder(reread::options(context))?)))
    }

    async fn discover(&self, config: &Config, request: &DiscoverRequest, _: &Positions) -> Result<Examined> {
        let format = config.format()?;
        let has_messages = request.keeps_other_fields && format == TextFormat::Ndjson;
        let schema = match format {
            TextFormat::Lines => format.infer(&[], true, &request.declared)?.schema,
            _ if request.declared.is_empty() && !has_messages => {
                return Err(Error::bad_input(
                    codes::SCHEMA_NEEDED,
                    "standard input cannot be sampled in advance",
                )
                .at(&request.name)
                .help("declare its columns under `schema`"));
            }
            _ => Arc::new(arrow::datatypes::Schema::new(request.declared.clone())),
        };
        let mut examined = Examined::new(request, schema, Vec::new());
        if has_messages {
            examined = examined.of_messages(request, Vec::new());
        } else {
            examined.discovered.notes.push("standard input: only the declared columns are read".to_owned());
        }
        examined.discovered.predicate = Pushdown::Exact;
        Ok(examined)
    }

    async fn open_read_only(&self, config: Config, context: SourceContext) -> Result<Box<dyn Source>> {
        TypedSource::open(self, config, context).await
    }

    async fn open(&self, config: Config, context: SourceContext) -> Result<Box<dyn Source>> {
        let format = config.format()?;
        let decoder = format.decoder(DecodeOptions {
            full_schema: context.full_schema.clone(),
            projection: context.projection.clone(),
            predicate: context.predicate.clone(),
            batch_rows: context.batch_rows.max(1),
            max_record_bytes: config.max_record_bytes,
        })?;
        let offset = match context.restore.get(SPLIT) {
            Some(state) => state.position.0.as_u64().ok_or_else(|| {
                Error::corrupt(codes::POSITION_UNREADABLE, "a restored position cannot be read")
                    .in_split(SPLIT)
            })?,
            None => 0,
        };
        // One stream has one reader: the other subtasks have nothing to do.
        let chunks = (context.subtask == 0).then(|| pump((self.stream)(), format == TextFormat::Ndjson));
        Ok(Box::new(StdinSource {
            name: context.name,
            decoder,
            lines: format == TextFormat::Lines,
            finished: chunks.is_none(),
            chunks,
            input: Bytes::new(),
            before: offset,
            offset: 0,
            eof: false,
            skipping: false,
        }))
    }
}

/// Reads a blocking stream on its own thread, since a read of standard input cannot be cancelled. `json`
/// means that it may be an array of records instead of lines, as web services return.
fn pump(mut stream: Box<dyn std::io::Read + Send>, json: bool) -> mpsc::Receiver<std::io::Result<Bytes>> {
    let (send, receive) = mpsc::channel(2);
    let run = move || {
        let mut list = json.then(JsonSplitter::default);
        let mut begun = false;
        loop {
            let mut chunk = vec![0; CHUNK];
            let item = match stream.read(&mut chunk) {
                Ok(0) => return,
                Ok(n) => {
                    chunk.truncate(n);
                    if !begun && let Some(is_list) = is_list(&chunk) {
                        list = list.filter(|_| is_list);
                        begun = true;
                    }
                    if let Some(list) = &mut list {
                        list.rewrite(&mut chunk);
                    }
                    Ok(Bytes::from(chunk))
                }
                Err(e) if e.kind() == std::io::ErrorKind::Interrupted => continue,
                Err(e) => Err(e),
            };
            let failed = item.is_err();
            if send.blocking_send(item).is_err() || failed {
                return;
            }
        }
    };
    // Not the runtime's pool, which would wait at shutdown for a read that never returns.
    std::thread::spawn(run);
    receive
}

struct StdinSource {
    name: Arc<str>,
    /// Whether it is read as plain lines, which may contain anything.
    lines: bool,
    decoder: Box<dyn TextDecoder>,
    chunks: Option<mpsc::Receiver<std::io::Result<Bytes>>>,
    input: Bytes,
    /// Bytes that earlier runs read from their own streams, each with its own header if the format has one.
    before: u64,
    /// Bytes of this stream.
    offset: u64,
    eof: bool,
    skipping: bool,
    finished: bool,
}

impl StdinSource {
    /// Takes the next chunk. `false` if none is available yet.
    async fn fill(&mut self) -> Result<bool> {
        let Some(chunks) = &mut self.chunks else {
            self.eof = true;
            return Ok(true);
        };
        match tokio::time::timeout(IDLE, chunks.recv()).await {
            Err(_) => Ok(false),
            Ok(None) => {
                self.eof = true;
                Ok(true)
            }
            Ok(Some(Err(e))) => Err(Error::runtime(codes::STDIN_FAILED, "standard input cannot be read")
                .because(e)
                .at(&self.name)),
            Ok(Some(Ok(bytes))) => {
                if self.input.is_empty() {
                    self.input = bytes;
                } else {
                    let mut joined = BytesMut::with_capacity(self.input.len() + bytes.len());
                    joined.extend_from_slice(&self.input);
                    joined.extend_from_slice(&bytes);
                    self.input = joined.freeze();
                }
                Ok(true)
            }
        }
    }

    fn advance(&mut self, bytes: usize) {
        self.input = self.input.slice(bytes..);
        self.offset += bytes as u64;
    }

    fn rows(&mut self, decoded: Decoded) -> Read {
        let split: Arc<str> = SPLIT.into();
        let (before, earlier) = (self.offset, self.before);
        self.advance(decoded.consumed);
        self.skipping = decoded.overlong;
        let rejected = decoded.rejected.into_iter().map(|r| Rejected {
            row: RowRef {
                source: self.name.clone(),
                split: split.clone(),
                position: earlier + r.offset,
                sub: 0,
            },
            error: r.error,
            bytes: r.bytes,
        });
        let at = decoded.at.iter().map(|at| earlier + at).collect();
        let ids = RowIds::Listed { at, sub: None };
        Read::Rows(SourceRows {
            rejected: rejected.collect(),
            batch: Batch::new(decoded.rows, Origin::new(self.name.clone(), split.clone(), ids))
                .with_unplanned(decoded.unplanned),
            split,
            pruned: decoded.pruned,
            bytes: self.offset - before,
        })
    }
}

#[async_trait]
impl Source for StdinSource {
    fn schema(&self) -> SchemaRef {
        self.decoder.schema()
    }

    fn set_batch_rows(&mut self, rows: usize) {
        self.decoder.set_batch_rows(rows);
    }

    async fn read(&mut self) -> Result<Read> {
        loop {
            if self.finished {
                return Ok(Read::End);
            }
            if self.skipping && !self.input.is_empty() {
                let end = self.decoder.skip(&self.input);
                self.skipping = end.is_none();
                self.advance(end.unwrap_or(self.input.len()));
                continue;
            }
            if !self.input.is_empty() {
                if self.offset == 0 {
                    conveyor_formats::sniff::check_stream(&self.input, self.lines)
                        .map_err(|e| e.at(&self.name))?;
                }
                let decoded =
                    self.decoder.decode(&self.input, self.offset, self.eof).map_err(|e| e.at(&self.name))?;
                if decoded.consumed > 0 {
                    return Ok(self.rows(decoded));
                }
            }
            if self.eof {
                self.finished = true;
            } else if !self.fill().await? {
                return Ok(Read::Idle);
            }
        }
    }

    fn positions_are_whole(&self) -> bool {
        true
    }

    fn positions(&self) -> Positions {
        if self.chunks.is_none() {
            return Positions::new();
        }
        let position = Position((self.before + self.offset).into());
        let state = SplitState { position, done: self.finished, event_time_max_us: None };
        Positions::from([(SPLIT.to_owned(), state)])
    }

    fn drain(&mut self) {
        self.finished = true;
    }
}
