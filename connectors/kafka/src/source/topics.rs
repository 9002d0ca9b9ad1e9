//! Which topics a source reads.

use std::collections::BTreeSet;

use conveyor_model::{Positions, Result};
use serde_json::Value;

use super::config::SourceConfig;
use crate::config::topic_missing;
use crate::names::{LEDGER, Template, fits, is_pattern};
use crate::wire::{Client, Topic};

impl SourceConfig {
    /// The patterns that select a topic. By convention, a name that begins with `_` is internal.
    fn selecting<'a>(&'a self, topic: &'a str) -> impl Iterator<Item = &'a String> {
        let allowed = !is_pattern(topic) && !topic.starts_with(LEDGER) && !self.excludes(topic);
        self.patterns
            .iter()
            .filter(move |one| allowed && one.starts_with('_') == topic.starts_with('_') && fits(one, topic))
    }

    fn excludes(&self, topic: &str) -> bool {
        self.exclude.iter().any(|pattern| fits(pattern, topic))
    }

    pub(crate) fn reads(&self, topic: &str) -> bool {
        self.topics.contains(topic) || self.selecting(topic).next().is_some()
    }

    /// Whether a topic begins at `start`: it was never read, and did not appear under a pattern that was in use.
    pub(super) fn is_new(&self, topic: &str, restore: &Positions) -> bool {
        restore.range(format!("{topic}/")..format!("{topic}0")).next().is_none()
            && !self.selecting(topic).any(|pattern| restore.contains_key(pattern))
    }

    /// The topics that only patterns select.
    pub(super) async fn matched(&self, client: &Client) -> Result<Vec<Topic>> {
        if self.patterns.is_empty() {
            return Ok(Vec::new());
        }
        client.topics(&|name| !self.topics.contains(name) && self.reads(name)).await
    }

    /// All topics. Those that are named must exist.
    pub(crate) async fn all_topics(&self, client: &Client) -> Result<Vec<Topic>> {
        let mut all = self.matched(client).await?;
        for name in &self.topics {
            all.push(client.topic(name).await?.ok_or_else(|| topic_missing(name))?);
        }
        Ok(all)
    }

    /// Its topic, if it has only one.
    pub(crate) fn only_topic(&self) -> Option<&str> {
        self.topics.first().filter(|_| self.topics.len() == 1 && self.patterns.is_empty()).map(String::as_str)
    }

    /// Names and patterns, as they were written.
    pub(super) fn written_topics(&self) -> BTreeSet<String> {
        &self.topics | &self.patterns
    }

    /// Whether it reads what a sink describes in its `output_info`.
    pub(super) fn reads_output(&self, output: &Value) -> bool {
        let text = |name| output[name].as_str().unwrap_or_default();
        let (brokers, topic) = (self.connection.sorted_brokers(), text("topic"));
        let selected = |name: &str| !name.is_empty() && self.selecting(name).next().is_some();
        let by_pattern = match Template::parse(topic) {
            Ok(Some(template)) => {
                !self.excludes(&template.fill("*")) && self.patterns.iter().any(|one| template.may_fit(one))
            }
            _ => selected(topic),
        };
        let theirs = output["brokers"].as_array().map_or(&[][..], Vec::as_slice);
        let by_name = output["endless"] == true && *theirs == *brokers && self.topics.contains(topic);
        let same_topic = self.topic_column.as_ref().is_some_and(|column| topic == format!("{{{column}}}"));
        let shared = theirs.iter().any(|one| brokers.iter().any(|ours| one == ours));
        by_name || (shared && (by_pattern || same_topic || selected(text("ledger"))))
    }
}
