//! The source `vcard`: the cards of all address books (`*.vcf`) in a folder, also of those that come while it runs.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader, Read as _, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use conveyor_connector_sdk::arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions, StringArray};
use conveyor_connector_sdk::arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use conveyor_connector_sdk::settings::Settings;
use conveyor_connector_sdk::typed::TypedSource;
use conveyor_model::dead_letter::{Rejected, RowError};
use conveyor_model::origin::RowIds;
use conveyor_model::plan::Mode;
use conveyor_model::source::{
    DiscoverRequest, Examined, Read, Reread, Rereader, Source, SourceContext, SourceRows, Survival,
};
use conveyor_model::{Batch, Error, Origin, Position, Positions, Result, RowRef, SplitState};
use serde_json::Value;

use crate::card::{COLUMNS, values};

/// Longest card that is read, in bytes: they may hold photos.
const MAX_CARD: u64 = 16 << 20;

/// Address books: the cards of all .vcf files in a folder.
#[derive(Settings)]
#[setting(connector = "vcard")]
pub(crate) struct Config {
    /// Folder of the address books.
    folder: PathBuf,
}

/// Reads address books.
pub(crate) struct Vcard;

/// Names of the address books in a folder. Each is a split.
fn books(folder: &Path) -> Result<Vec<String>> {
    let unreadable = |e: std::io::Error| {
        Error::bad_input("folder-unreadable", "the folder of the address books cannot be listed")
            .in_split(folder.display())
            .because(e)
            .help("check `folder`")
    };
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder).map_err(unreadable)? {
        let name = entry.map_err(unreadable)?.file_name().to_string_lossy().into_owned();
        found.extend(Some(name).filter(|name| name.to_ascii_lowercase().ends_with(".vcf")));
    }
    found.sort();
    Ok(found)
}

/// The wanted columns of some cards.
fn rows(schema: &SchemaRef, cards: &[[Option<String>; 4]]) -> Result<RecordBatch> {
    let column = |field: &Arc<Field>| {
        let at = COLUMNS.iter().position(|name| name == field.name()).unwrap_or_default();
        Arc::new(cards.iter().map(|card| card[at].as_deref()).collect::<StringArray>()) as ArrayRef
    };
    let options = RecordBatchOptions::new().with_row_count(Some(cards.len()));
    RecordBatch::try_new_with_options(schema.clone(), schema.fields().iter().map(column).collect(), &options)
        .map_err(|e| Error::runtime("vcard-rows", "the cards make no batch").because(e))
}

fn schema<'a>(columns: impl Iterator<Item = &'a str>) -> SchemaRef {
    Arc::new(Schema::new(columns.map(|name| Field::new(name, DataType::Utf8, true)).collect::<Vec<_>>()))
}

#[async_trait]
impl TypedSource for Vcard {
    type Settings = Config;

    async fn discover(&self, config: &Config, request: &DiscoverRequest, _: &Positions) -> Result<Examined> {
        let books = books(&config.folder).map_err(|e| e.at(&request.name))?;
        let notes = vec![format!("{} address books", books.len())];
        Ok(Examined::new(request, schema(COLUMNS.into_iter()), notes))
    }

    fn positions_after_edit(&self, _before: &Value, _after: &Value) -> Survival {
        Survival::Partly("address books of the same name are read on, others from the start".to_owned())
    }

    fn replay_decoder(&self, _: Config, context: &SourceContext, _split: &str) -> Result<Box<dyn Rereader>> {
        Ok(Box::new(Again(schema(context.projection.iter().map(String::as_str)))))
    }

    async fn open(&self, config: Config, context: SourceContext) -> Result<Box<dyn Source>> {
        let schema = schema(context.projection.iter().map(String::as_str));
        let mut source =
            Cards { folder: config.folder, schema, books: BTreeMap::new(), draining: false, context };
        for (name, state) in source.context.restore.clone() {
            if source.context.takes(&name) {
                let next = state.position.0.as_u64().unwrap_or(0);
                source.books.insert(name, Book { next, done: state.done, open: None });
            }
        }
        source.look()?;
        Ok(Box::new(source))
    }
}

/// An address book: how far it has been read.
struct Book {
    next: u64,
    done: bool,
    open: Option<BufReader<File>>,
}

/// One subtask.
struct Cards {
    folder: PathBuf,
    context: SourceContext,
    schema: SchemaRef,
    books: BTreeMap<String, Book>,
    draining: bool,
}

impl Cards {
    /// Takes up the address books of its share that have appeared.
    fn look(&mut self) -> Result<()> {
        for name in books(&self.folder)? {
            if self.context.takes(&name) {
                self.books.entry(name).or_insert(Book { next: 0, done: false, open: None });
            }
        }
        Ok(())
    }
}

impl Book {
    /// The next card with its place, up to the line that ends it. `None` at the end of the file.
    fn card(&mut self, path: &Path) -> std::io::Result<Option<(u64, Vec<u8>)>> {
        let mut file = match self.open.take() {
            Some(file) => file,
            None => {
                let mut file = BufReader::new(File::open(path)?);
                file.seek(SeekFrom::Start(self.next))?;
                file
            }
        };
        let (start, mut card) = (self.next, Vec::new());
        loop {
            let before = card.len();
            let left = MAX_CARD.saturating_sub(before as u64);
            let read = file.by_ref().take(left).read_until(b'\n', &mut card)?;
            self.next += read as u64;
            if read == 0 || card[before..].trim_ascii().eq_ignore_ascii_case(b"END:VCARD") {
                break;
            }
        }
        self.open = Some(file);
        Ok((!card.trim_ascii().is_empty()).then_some((start, card)))
    }
}

#[async_trait]
impl Source for Cards {
    fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    async fn read(&mut self) -> Result<Read> {
        if self.context.mode == Mode::Streaming && !self.draining && self.books.values().all(|book| book.done)
        {
            self.look()?;
        }
        let Some((name, book)) = self.books.iter_mut().find(|(_, book)| !book.done) else {
            if self.context.mode == Mode::Job || self.draining {
                return Ok(Read::End);
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
            return Ok(Read::Idle);
        };
        let path = self.folder.join(name);
        let split: Arc<str> = name.as_str().into();
        let (start, mut at, mut cards, mut rejected) = (book.next, Vec::new(), Vec::new(), Vec::new());
        while cards.len() + rejected.len() < self.context.batch_rows.max(1) {
            let next = book.card(&path).map_err(|e| {
                Error::runtime("book-unreadable", "an address book cannot be read")
                    .in_split(path.display())
                    .because(e)
            })?;
            let Some((position, bytes)) = next else {
                (book.done, book.open) = (true, None);
                break;
            };
            match values(&bytes) {
                Ok(card) => {
                    at.push(position);
                    cards.push(card);
                }
                Err(error) => {
                    let row =
                        RowRef { source: self.context.name.clone(), split: split.clone(), position, sub: 0 };
                    rejected.push(Rejected { row, error, bytes });
                }
            }
        }
        let ids = RowIds::Listed { at: at.into(), sub: None };
        let origin = Origin::new(self.context.name.clone(), split.clone(), ids);
        let batch = Batch::new(rows(&self.schema, &cards)?, origin);
        Ok(Read::Rows(SourceRows { batch, split, rejected, pruned: 0, bytes: book.next - start }))
    }

    fn positions(&self) -> Positions {
        let state = |book: &Book| SplitState {
            position: Position(book.next.into()),
            done: book.done,
            event_time_max_us: None,
        };
        self.books.iter().map(|(name, book)| (name.clone(), state(book))).collect()
    }

    fn positions_are_whole(&self) -> bool {
        true
    }

    fn drain(&mut self) {
        self.draining = true;
    }
}

/// Reads corrected cards of a replay.
struct Again(SchemaRef);

impl Rereader for Again {
    fn reread(&mut self, record: &Bytes) -> Result<Reread> {
        let (cards, rejected): (Vec<_>, Vec<(RowError, Bytes)>) = match values(record) {
            Ok(card) => (vec![card], Vec::new()),
            Err(error) => (Vec::new(), vec![(error, record.clone())]),
        };
        Ok(Reread { rows: rows(&self.0, &cards)?, rejected })
    }
}

#[cfg(test)]
mod tests {
    use conveyor_connector_sdk::conformance::{SourceCase, check_new_splits, check_source};
    use serde_json::json;

    use super::*;

    fn book(folder: &Path, name: &str, cards: std::ops::Range<usize>) {
        let card = |n| format!("BEGIN:VCARD\nFN:Person {n}\nEMAIL:{n}@mail.example\nEND:VCARD\n");
        std::fs::write(folder.join(name), cards.map(card).collect::<String>()).expect("an address book");
    }

    #[tokio::test]
    async fn it_keeps_the_contract() {
        let folder = tempfile::tempdir().expect("a folder");
        book(folder.path(), "a.vcf", 0..300);
        book(folder.path(), "b.vcf", 300..350);
        std::fs::write(folder.path().join("c.VCF"), "BEGIN:VCARD\nTEL:1\nEND:VCARD\nBEGIN:VCARD\nFN:cut")
            .expect("a book");
        let case = SourceCase::new(Arc::new(Vcard), json!({"folder": folder.path()}));
        let case = case.expect_rows(350).expect_rejected(2);
        check_source(&case).await;
        let more = || {
            book(folder.path(), "d.vcf", 0..10);
            book(folder.path(), "e.vcf", 10..20);
            book(folder.path(), "f.vcf", 20..30);
        };
        check_new_splits(&case, more, 30).await;
    }
}
