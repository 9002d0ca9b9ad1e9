//! Stores backups of a cluster's control state as named documents in a directory or object store, and keeps a
//! record of each restore until it completes.

use std::sync::Arc;

use bytes::Bytes;
use conveyor_model::{Error, Kind, Result};
use conveyor_objects::StoreLocation;
use sha2::{Digest as _, Sha256};

use crate::objects::{self, Objects};
use crate::{Store, codes, paths};

/// A backup location.
#[derive(Clone)]
pub struct Backups {
    objects: Arc<dyn Objects>,
}

impl Backups {
    /// Opens a directory or an object-store URL for reading.
    ///
    /// # Errors
    /// `store-url` for an invalid location.
    pub fn open(place: impl Into<StoreLocation>) -> Result<Self> {
        Ok(Self { objects: objects::open_existing(&place.into())? })
    }

    /// Opens it for reading and writing.
    ///
    /// # Errors
    /// As [`Backups::open`], and if a directory cannot be created.
    pub fn create(place: impl Into<StoreLocation>) -> Result<Self> {
        Ok(Self { objects: objects::open(&place.into())? })
    }

    /// Writes a backup under an unused name and verifies it by reading it back.
    ///
    /// # Errors
    /// `Fenced` if a different backup has the name; also if the write or the verification fails.
    pub async fn write(&self, name: &str, bytes: Bytes) -> Result<()> {
        let key = paths::backup(name);
        objects::create_same(self.objects.as_ref(), &key, bytes.clone()).await.map_err(|e| {
            match e.kind() {
                Kind::Fenced => {
                    Error::fenced(codes::BACKUP_EXISTS, format!("a backup named {name} already exists"))
                        .in_split(self.place(name))
                        .help("give this one another name, or none to name it by its time")
                }
                _ => e,
            }
        })?;
        if self.objects.get(&key).await?.as_ref() == Some(&bytes) {
            return Ok(());
        }
        Err(Error::runtime(codes::BACKUP_UNWRITTEN, "the stored backup differs from what was written")
            .in_split(self.place(name)))
    }

    /// Names and sizes in bytes, in order.
    ///
    /// # Errors
    /// `no-backups` if the location has never held any; also if it cannot be read.
    pub async fn list(&self) -> Result<Vec<(String, u64)>> {
        let all = self.objects.list(paths::BACKUPS).await?;
        // Object stores have no folders, so an empty location looks the same as a misspelt one.
        if all.is_empty() {
            return Err(Error::bad_input(codes::NO_BACKUPS, "there are no backups")
                .in_split(self.objects.location())
                .help("check the location; `backup create` makes the first one"));
        }
        Ok(all.into_iter().filter_map(|(key, size)| Some((paths::backup_name(&key)?, size))).collect())
    }

    /// A backup's bytes.
    ///
    /// # Errors
    /// `unknown-backup` if there is none of this name.
    pub async fn read(&self, name: &str) -> Result<Bytes> {
        self.objects.get(&paths::backup(name)).await?.ok_or_else(|| {
            Error::bad_input(codes::UNKNOWN_BACKUP, format!("there is no backup {name}"))
                .in_split(self.place(name))
                .help("`conveyorctl backup list` lists the backups")
        })
    }

    /// The location of a backup's file.
    pub fn place(&self, name: &str) -> String {
        format!("{}/{}", self.objects.location(), paths::backup(name))
    }
}

impl Store {
    /// Stores a restore request until it completes, and returns its name.
    pub async fn begin_restore(&self, order: Vec<u8>) -> Result<String> {
        let name = conveyor_model::text::hex(&Sha256::digest(&order));
        objects::create_same(self.objects.as_ref(), &paths::restore(&name), order.into()).await?;
        Ok(name)
    }

    /// Deletes the record of a completed restore.
    pub async fn end_restore(&self, name: &str) -> Result<()> {
        self.objects.delete(&paths::restore(name)).await
    }

    /// Incomplete restores, with their names.
    pub async fn open_restores(&self) -> Result<Vec<(String, Bytes)>> {
        let mut open = Vec::new();
        for (key, _) in self.objects.list(paths::RESTORES).await? {
            let name = key.strip_prefix(paths::RESTORES).and_then(|name| name.strip_suffix(".json"));
            // One that has just ended is gone.
            if let (Some(name), Some(order)) = (name, self.objects.get(&key).await?) {
                open.push((name.to_owned(), order));
            }
        }
        Ok(open)
    }
}
