//! The trash of a dead-letter location. It has the layout of an output folder's, so `conveyorctl trash --path` reads both (ADR 55).

use async_trait::async_trait;
use bytes::Bytes;
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::trash::{
    Entry, FOLDER, LOG_TARGET, Record, Retention, SUFFIX, Trash, record_path, shell_word, trashed_path,
};
use conveyor_model::{Error, PipelineId, Result, nested};
use conveyor_objects::{StoreLocation, StoreOptions};

use super::reader::{DeadLetterFile, DeadLetterReader};
use crate::{codes, objects};

/// Opens the trash of a dead-letter location. A directory that does not exist has no entries.
///
/// # Errors
/// If the location or its settings are invalid.
pub fn open_trash(place: &StoreLocation) -> Result<Box<dyn Trash>> {
    let reader = DeadLetterReader::open_existing(place)?;
    Ok(Box::new(LetterTrash { reader, options: place.options.clone() }))
}

impl DeadLetterReader {
    /// Copies files that are about to be purged to an entry, and tells the user that `what` is there.
    pub(super) async fn copy_to_trash(
        &self,
        record: &Record,
        files: &[DeadLetterFile],
        what: &str,
    ) -> Result<()> {
        self.begin_entry(record).await?;
        for file in files {
            self.copy_to_entry(record, file).await?;
        }
        self.announce(record, what);
        Ok(())
    }

    /// Writes the record of an entry, which precedes its files.
    pub(super) async fn begin_entry(&self, record: &Record) -> Result<()> {
        let json = nested::to_json("record of the trash", record)?;
        self.objects.create(&record_path(&record.id), json.into()).await.map(drop)
    }

    /// Adds a copy of a file to an entry, unless the file is gone.
    pub(super) async fn copy_to_entry(&self, record: &Record, file: &DeadLetterFile) -> Result<()> {
        match self.objects.get(&file.key).await? {
            Some(bytes) => self.add_to_entry(record, &file.key, bytes).await,
            None => Ok(()),
        }
    }

    /// Adds a file to an entry. A retry keeps the first one.
    pub(super) async fn add_to_entry(&self, record: &Record, key: &str, bytes: Bytes) -> Result<()> {
        // In an object store, the names in a folder's trash are percent-encoded.
        let name = if self.objects.is_remote() { key.replace('%', "%25") } else { key.to_owned() };
        self.objects.create(&trashed_path(&record.id, &name), bytes).await.map(drop)
    }

    pub(super) fn announce(&self, record: &Record, what: &str) {
        tracing::warn!(
            target: LOG_TARGET,
            "{}. `conveyorctl trash restore {} --path {} --to FOLDER` copies them back",
            record.announcement(what),
            record.id,
            shell_word(&self.folder()),
        );
    }

    /// The location, valid in any working directory. The slash at its end keeps it from being taken for a file.
    fn folder(&self) -> String {
        let location = self.objects.location();
        let absolute = std::path::absolute(location).ok().filter(|_| !location.contains("://"));
        let location = absolute.map_or_else(|| location.to_owned(), |path| path.display().to_string());
        format!("{}/", location.trim_end_matches('/'))
    }

    /// Deletes the entries whose retention has ended. `retention` is that of the `running` life of a pipeline.
    pub(super) async fn expire_trash(
        &self,
        running: (&PipelineId, &str),
        retention: Retention,
        now_us: i64,
    ) -> Result<()> {
        // Listing the trash reports a damaged record.
        for record in self.trash_records().await?.into_iter().flatten() {
            if record.has_expired_for(running, retention, now_us) {
                self.purge_entry(&record.id).await?;
            }
        }
        Ok(())
    }

    /// The record of each entry, or why it cannot be used.
    async fn trash_records(&self) -> Result<Vec<Result<Record>>> {
        let folder = format!("{FOLDER}/");
        let mut all = Vec::new();
        for (key, _) in self.objects.list(&folder).await? {
            let Some(id) = key[folder.len()..].strip_suffix(".json") else { continue };
            let Some(bytes) = self.objects.get(&key).await? else { continue };
            let record = nested::from_json::<Record>(&bytes).ok().filter(|record| record.is_valid(id));
            all.push(record.ok_or_else(|| {
                let why = "the record of an entry in the trash is damaged, or from a newer release";
                Error::corrupt(codes::OBJECT_MALFORMED, why)
                    .in_split(format!("{}{key}", self.folder()))
                    .help("save the files that you need from the folder of the same name, and delete both")
            }));
        }
        Ok(all)
    }

    /// The keys and sizes of the files of an entry.
    async fn entry_files(&self, id: &str) -> Result<Vec<(String, u64)>> {
        self.objects.list(&entry_folder(id)).await
    }

    /// Deletes an entry. Its record goes last, so that an interrupted purge can be repeated.
    async fn purge_entry(&self, id: &str) -> Result<()> {
        let files = self.entry_files(id).await?;
        self.objects.delete_all(files.into_iter().map(|(key, _)| key).collect()).await?;
        self.objects.delete(&record_path(id)).await
    }
}

fn entry_folder(id: &str) -> String {
    format!("{FOLDER}/{id}/")
}

struct LetterTrash {
    reader: DeadLetterReader,
    /// The location's connection settings. They also apply to the folder that gets restored files.
    options: StoreOptions,
}

#[async_trait]
impl Trash for LetterTrash {
    fn place(&self) -> String {
        self.reader.folder()
    }

    async fn list(&self) -> Result<Vec<Entry>> {
        let mut entries = Vec::new();
        for record in self.reader.trash_records().await? {
            let mut entry = record?.entry();
            let files = self.reader.entry_files(&entry.id).await?;
            entry.files = files.len() as u64;
            entry.bytes = files.iter().map(|(_, bytes)| bytes).sum();
            entries.push(entry);
        }
        entries.cold_sort_by_key(|entry| entry.at_us);
        Ok(entries)
    }

    async fn restore(&self, entry: &Entry, folder: &str) -> Result<()> {
        let source = self.reader.objects.as_ref();
        let place = StoreLocation { location: folder.to_owned(), options: self.options.clone() };
        let destination = objects::open(&place)?;
        if !destination.list("").await?.is_empty() {
            let why = "the folder for the restored files is not empty";
            return Err(Error::bad_input(codes::TARGET_EXISTS, why)
                .in_split(folder)
                .help("give a new folder with --to, and move the files that you need from there"));
        }
        let prefix = entry_folder(&entry.id);
        for (key, _) in self.reader.entry_files(&entry.id).await? {
            let Some(name) = key[prefix.len()..].strip_suffix(SUFFIX) else { continue };
            let name = if source.is_remote() { name.replace("%25", "%") } else { name.to_owned() };
            let bytes = source.get(&key).await?.ok_or_else(|| {
                Error::runtime(codes::DEAD_LETTERS_GONE, "the entry was purged while it was being restored")
            })?;
            destination.create(&name, bytes).await?;
        }
        Ok(())
    }

    async fn purge(&self, entry: &Entry) -> Result<()> {
        self.reader.purge_entry(&entry.id).await
    }
}
