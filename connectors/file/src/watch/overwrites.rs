//! Decides what it means that a file is overwritten. That depends on `onReplace`, and on whether the rows are only upserted.

use std::sync::Arc;

use conveyor_model::facts::Upserts;
use conveyor_model::hash::fnv1a;
use conveyor_model::plan::Mode;
use conveyor_model::source::SourceContext;

use super::record::{Presence, Record};
use super::records::Records;
use super::scope::url_of;
use crate::base::config::{OnReplace, SourceConfig};
use crate::base::store::Location;
use crate::read::fingerprint::unpacked;

/// The rules of one source.
pub(super) struct Overwrites {
    setting: OnReplace,
    is_upserted: bool,
    /// The URL of the only path, in a job that upserts from no other source and does not set `onReplace`. A file with this URL is
    /// read again. With more input, the rows of a corrected file could overwrite newer ones.
    only_input: Option<Arc<str>>,
}

impl Overwrites {
    pub(super) fn new(context: &SourceContext, config: &SourceConfig, locations: &[Location]) -> Self {
        let upserts = context.usage.upserts;
        let may_read_again = upserts == Some(Upserts::FromOneSource)
            && context.mode == Mode::Job
            && context.config.get("onReplace").is_none();
        let only_input = match locations {
            [only] if may_read_again => url_of(only, &only.path),
            _ => None,
        };
        Self { setting: config.on_replace, is_upserted: upserts.is_some(), only_input }
    }

    /// What happens when the file with this URL has other content than was read.
    pub(super) fn on_replace(&self, url: &str) -> OnReplace {
        if self.only_input.as_deref() == Some(url) { OnReplace::Read } else { self.setting }
    }

    /// A test for the records of earlier versions of the file at `url`, whose upserted rows a later version has overwritten.
    /// If such a version returns, it has to be read again.
    pub(super) fn outdated<'u>(&self, url: &'u str, records: &Records) -> impl Fn(&Record) -> bool + use<'u> {
        let applies = self.upserts_versions(url);
        // A displaced version is the latest one. That also holds for records that were saved without the mark.
        let has_latest =
            applies && versions(url, records).any(|(_, record)| record.presence == Presence::Displaced);
        move |record| {
            let is_gone = matches!(record.presence, Presence::Gone(_));
            applies && is_gone && *record.url == *url && (record.overwritten || has_latest)
        }
    }

    /// Marks the earlier versions of a file that is about to be read.
    pub(super) fn mark_earlier(&self, url: &str, records: &mut Records) {
        if self.upserts_versions(url) {
            let unmarked = versions(url, records).filter(|(_, record)| !record.overwritten);
            for id in Vec::from_iter(unmarked.map(|(id, _)| id)) {
                records.update(&id, |record| record.overwritten = true);
            }
        }
    }

    fn upserts_versions(&self, url: &str) -> bool {
        self.is_upserted && self.on_replace(url) == OnReplace::Read
    }
}

/// The records of the files that were last seen at `url`, and are no longer there.
fn versions<'r>(url: &'r str, records: &'r Records) -> impl Iterator<Item = (Arc<str>, &'r Record)> {
    records.with_keys(&[Some(fnv1a(unpacked(url)))]).into_iter().filter_map(move |id| {
        let record = records.get(&id).filter(|record| *record.url == *url)?;
        Some((id, record))
    })
}
