//! Reads and purges the trash of several targets, for the CLI and routers alike.

use std::collections::BTreeMap;

use conveyor_api::removals::TrashEntry;
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::connector::Registry;
use conveyor_model::plan::Plan;
use conveyor_model::trash::{Entry, Trash};
use conveyor_model::{Error, PipelineId, Result};
use conveyor_store::{StoreLocation, dlq};
use serde_json::Value;

use crate::codes;

/// The name of a sink's connector, and its settings.
pub type SinkSettings = (String, Value);

/// The places that may have a trash.
#[derive(Debug, Default)]
pub struct Places {
    /// The sinks whose targets they are.
    pub sinks: Vec<SinkSettings>,
    /// Locations of dead letters.
    pub letters: Vec<StoreLocation>,
}

impl Places {
    /// Adds those of a plan that uses this store.
    ///
    /// # Errors
    /// If the settings of its dead letters are invalid.
    pub fn add(&mut self, plan: &Plan, store: &StoreLocation) -> Result<()> {
        self.sinks.extend(plan.sinks().map(|(_, sink)| (sink.connector.clone(), sink.config.clone())));
        self.letters.push(dlq::place(store, plan)?);
        Ok(())
    }
}

/// The entries in the trash of some targets.
pub struct Contents {
    /// By their locations.
    targets: BTreeMap<String, Box<dyn Trash>>,
    /// Each with the location of its trash, the oldest first.
    entries: Vec<(String, Entry)>,
    /// A target that does not answer must not hide the entries of the others.
    failure: Option<Error>,
}

impl Contents {
    /// Lists the trash of each of these places that has one.
    ///
    /// # Errors
    /// If the settings of a sink are invalid.
    pub async fn read(places: &Places, registry: &Registry) -> Result<Self> {
        let mut targets = BTreeMap::new();
        let mut failure = None;
        for place in &places.letters {
            match dlq::open_trash(place) {
                Ok(trash) => drop(targets.insert(trash.place(), trash)),
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        for (connector, settings) in &places.sinks {
            let connector = registry.sinks.get(connector.as_str());
            if let Some(open) = connector.and_then(|connector| connector.descriptor().abilities.trash) {
                let trash = open(settings)?;
                targets.insert(trash.place(), trash);
            }
        }
        let mut entries = Vec::new();
        for (place, trash) in &targets {
            match trash.list().await {
                Ok(listed) => entries.extend(listed.into_iter().map(|entry| (place.clone(), entry))),
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        entries.cold_sort_by_key(|(_, entry)| (entry.at_us, entry.id.clone()));
        Ok(Self { targets, entries, failure })
    }

    /// Only the entries that this pipeline has made.
    #[must_use]
    pub fn of_pipeline(mut self, id: &PipelineId) -> Self {
        self.entries.retain(|(_, entry)| entry.pipeline == *id);
        self
    }

    /// The entries of the targets that have answered, the oldest first.
    pub fn entries(&self) -> Vec<TrashEntry> {
        self.entries.iter().map(|(place, entry)| TrashEntry::of(entry, place.clone())).collect()
    }

    /// Checks that all targets have answered.
    ///
    /// # Errors
    /// That of the first target that has not.
    pub fn check_complete(&self) -> Result<()> {
        self.failure.as_ref().map_or(Ok(()), |error| Err(error.duplicate()))
    }

    /// The entry with this id.
    ///
    /// # Errors
    /// `unknown-trash-entry`, or the error of a target that may have it.
    pub fn entry(&self, id: &str) -> Result<TrashEntry> {
        let (trash, entry) = self.find(id)?;
        Ok(TrashEntry::of(entry, trash.place()))
    }

    /// Copies the files of an entry into a folder that is new or empty.
    ///
    /// # Errors
    /// As for [`Self::entry`] and [`Trash::restore`].
    pub async fn restore(&self, id: &str, folder: &str) -> Result<()> {
        let (trash, entry) = self.find(id)?;
        trash.restore(entry, folder).await
    }

    /// Deletes an entry permanently.
    ///
    /// # Errors
    /// As for [`Self::entry`] and [`Trash::purge`].
    pub async fn purge(&self, id: &str) -> Result<()> {
        let (trash, entry) = self.find(id)?;
        trash.purge(entry).await
    }

    fn find(&self, id: &str) -> Result<(&dyn Trash, &Entry)> {
        match self.entries.iter().find(|(_, entry)| entry.id == id) {
            Some((place, entry)) => Ok((self.targets[place].as_ref(), entry)),
            None => self.check_complete().and_then(|()| Err(unknown_entry(id))),
        }
    }
}

/// The error for an id that no trash has.
pub fn unknown_entry(id: &str) -> Error {
    Error::bad_input(codes::UNKNOWN_TRASH_ENTRY, format!("the trash has no entry `{}`", id.escape_debug()))
        .help("`conveyorctl trash list` shows the entries; -f selects the targets of a manifest, and --path a folder")
}
