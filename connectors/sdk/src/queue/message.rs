//! Messages, and the traits that convert them. `conveyor-codecs` implements those.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use bytes::Bytes;
use conveyor_formats::read::Piece;
use conveyor_model::Result;
use conveyor_model::dead_letter::RowError;
use conveyor_model::message::MessageSink;
use conveyor_model::sink::Refused;
use conveyor_model::source::{DiscoverRequest, Rereader, SourceContext};
use sha2::{Digest as _, Sha256};

use crate::codes;

/// A part of a message that can be a column.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Attribute {
    /// The system's id for it.
    Id,
    /// Its subject, routing key or group.
    Key,
    /// When it was sent, in microseconds since 1970.
    Timestamp,
    /// The header with this name.
    Header(String),
}

/// A message that was received.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Message {
    /// The same in each delivery, and different for all other messages; `None` unless that is certain.
    pub id: Option<u128>,
    /// `None` if it only advances the position in a log.
    pub body: Option<Bytes>,
    /// The text of each attribute that was asked for.
    pub attributes: Vec<Option<String>>,
    /// Why it is a dead letter, whatever its body.
    pub fault: Option<&'static str>,
    /// It was sent after the connection began, so a job need not read it.
    pub is_new: bool,
    /// The broker may have delivered it before.
    pub is_redelivered: bool,
    /// It has used over half of the deliveries after which the broker drops it.
    pub(super) is_near_limit: bool,
}

impl Message {
    /// See the fields.
    pub fn new(id: Option<u128>, body: Option<Bytes>, attributes: Vec<Option<String>>) -> Self {
        Self { id, body, attributes, ..Self::default() }
    }

    /// Records which delivery this is, counted from 1, and after how many the broker drops the message.
    pub fn set_deliveries(&mut self, number: u64, limit: Option<u64>) {
        self.is_redelivered |= number > 1;
        self.is_near_limit = number > 1 && limit.is_some_and(|limit| 2 * number > limit);
    }

    /// The size that the trailer of a body in gzip states; `None` for any other body.
    pub fn uncompressed_size(&self) -> Option<usize> {
        Some(u32::from_le_bytes(*self.body.as_deref()?.strip_prefix(&[0x1f, 0x8b, 8])?.last_chunk()?) as usize)
    }

    /// Its `fault` as the reason of a dead letter.
    pub fn error(&self) -> Option<RowError> {
        self.fault.map(|why| RowError::new(codes::QUEUE_MESSAGE, why))
    }

    /// The bytes of its content.
    pub fn size(&self) -> usize {
        self.body.as_ref().map_or(0, Bytes::len)
            + self.attributes.iter().flatten().map(String::len).sum::<usize>()
    }
}

/// A [`Message::id`] from parts of any length. It is stored, so it never changes.
pub fn hashed_id(parts: &[&[u8]]) -> u128 {
    let hash = parts.iter().fold(Sha256::new(), |all, part| {
        all.chain_update((part.len() as u64).to_le_bytes()).chain_update(part)
    });
    u128::from_le_bytes(*hash.finalize().first_chunk().expect("SHA-256 has 32 bytes"))
}

/// A message to send.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Outgoing {
    /// The index of its row.
    pub row: usize,
    /// Its content.
    pub body: Bytes,
    /// By which the broker or a consumer drops repeats. If the encoder leaves it empty, the sink fills it in.
    pub id: String,
    /// Its subject, routing key or group, if the row has one.
    pub key: Option<String>,
    /// Names and values.
    pub headers: Vec<(Arc<str>, String)>,
    /// The sink has recently sent another body with this id.
    pub(super) reuses_id: bool,
    pub(super) outcome: Option<Result<(), RowError>>,
}

impl Outgoing {
    /// Records that the broker has stored it.
    pub fn confirm(&mut self) {
        self.outcome.get_or_insert(Ok(()));
    }

    /// Makes its row a dead letter.
    pub fn refuse(&mut self, why: impl Into<String>) {
        self.outcome = Some(Err(RowError::new(codes::QUEUE_MESSAGE, why)));
    }

    /// Makes its row a dead letter if another body had its id. Call it if the broker drops a message whose id it knows.
    pub fn refuse_reused_id(&mut self) {
        if self.reuses_id {
            self.refuse("an earlier row with other values had its `idColumn`, so the broker drops it: use a column that is unique for each row");
        }
    }

    /// Whether it is neither confirmed nor refused.
    pub fn is_pending(&self) -> bool {
        self.outcome.is_none()
    }
}

/// The settings that map messages to rows. `queue` is the default name for a schema's subject.
#[async_trait]
pub trait MessageFormat: Send + Sync {
    /// The attributes that its decoder expects in each message.
    fn attributes(&self) -> Vec<Attribute>;

    /// A source's columns. No message is read for them.
    async fn columns(&self, queue: &str, request: &DiscoverRequest) -> Result<SchemaRef>;

    /// The columns of these bodies; `None` if the format does not infer them.
    fn infer(&self, _bodies: &[Bytes]) -> Result<Option<SchemaRef>> {
        Ok(None)
    }

    /// If the bodies of a source are JSON objects, the columns that come from attributes.
    fn outside_of_messages(&self) -> Option<Vec<String>> {
        None
    }

    /// How a sink writes messages that keep their other fields, if it can.
    fn message_sink(&self) -> Option<MessageSink> {
        None
    }

    /// The decoder of a source, and of its replays.
    fn decoder(&self, queue: &str, context: &SourceContext) -> Result<Box<dyn Decoder>>;

    /// The encoder of a sink. It fails if such rows cannot be messages.
    fn encoder(&self, queue: &str, schema: &SchemaRef) -> Result<Box<dyn Encoder>>;
}

/// Turns messages into rows.
#[async_trait]
pub trait Decoder: Rereader {
    /// The projected columns.
    fn schema(&self) -> SchemaRef;

    /// Fetches the schemas that these messages need. It may be cancelled and repeated.
    async fn prepare(&mut self, messages: &[Message]) -> Result<()>;

    /// Makes rows or one rejected record of each message. Their positions count from `first`.
    fn decode(&mut self, messages: &[Message], first: u64) -> Result<Piece>;
}

/// Turns rows into messages.
#[async_trait]
pub trait Encoder: Send {
    /// Each row is a message, in order, or is refused.
    async fn encode(&mut self, rows: &RecordBatch) -> Result<(Vec<Outgoing>, Refused)>;
}
