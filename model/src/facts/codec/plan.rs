//! Stores [`PlanFacts`] among a plan's named schemas, its discarded steps and the names of its edges.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::markers;
use crate::dropped::Omitted;
use crate::facts::{EdgeName, EdgeRole, PlanFacts, PlanKind, Refill, SqlDialect};
use crate::plan::Plan;
use crate::units::{duration_ms, show_duration};
use crate::{Epoch, NodeId};

/// Entries of [`Plan::schemas`].
type Options = BTreeMap<String, BTreeSet<u64>>;
type Flag = fn(&mut PlanFacts) -> &mut bool;

/// The facts that are true if the plan has their marker.
const FLAGS: &[(&str, Flag)] = &[
    (markers::RUN_START, |facts| &mut facts.uses_run_start),
    (markers::RESET_REPLACES, |facts| &mut facts.reset_replaces),
    (markers::REFUSES_REDELIVERY, |facts| &mut facts.refuses_redelivery),
    (markers::RATIO_OF_STEP, |facts| &mut facts.ratio_of_step),
    (markers::FRAMES, |facts| &mut facts.reads_frames),
];

impl Plan {
    /// Decodes the plan's facts. Code that runs for each batch should keep the result.
    ///
    /// The plan of a replay is a copy of its pipeline's. Of the settings, only the zone applies to it.
    pub fn facts(&self) -> PlanFacts {
        let mut facts = decode_options(&self.schemas);
        if self.pipeline.is_replay() {
            facts = PlanFacts { zone: facts.zone, ..PlanFacts::default() };
        }
        facts.is_script = self.edges.iter().any(|edge| edge.role() == EdgeRole::ScriptOutput);
        facts.refills = self.refills().map(|(sink, after)| Refill { sink: sink.to_owned(), after }).collect();
        let abandoned = self.forget.steps.iter().filter_map(|entry| entry.strip_prefix(markers::ABANDONED));
        facts.abandoned_sinks = abandoned.map(str::to_owned).collect();
        facts
    }

    /// Changes the plan's facts. Markers that only a later release knows are kept.
    pub fn update_facts(&mut self, change: impl FnOnce(&mut PlanFacts)) {
        let before = self.facts();
        let mut after = before.clone();
        change(&mut after);

        for key in encode_options(&before).keys() {
            self.schemas.remove(key);
        }
        self.schemas.extend(encode_options(&after));

        for entry in encode_discards(&before) {
            self.forget.steps.remove(&entry);
        }
        self.forget.steps.extend(encode_discards(&after));

        match (before.is_script, after.is_script) {
            (false, true) => self.replace_role_into_sinks(EdgeRole::Main, EdgeRole::ScriptOutput),
            (true, false) => self.replace_role_into_sinks(EdgeRole::ScriptOutput, EdgeRole::Main),
            _ => {}
        }
    }

    /// The named schemas that the plan was checked against, each with its versions.
    pub fn named_schemas(&self) -> impl Iterator<Item = (&String, &BTreeSet<u64>)> {
        self.schemas.iter().filter(|(name, _)| !name.starts_with(markers::OPTION))
    }

    /// [`PlanFacts::refills`], borrowed from the plan.
    pub(crate) fn refills(&self) -> impl Iterator<Item = (&str, Epoch)> {
        self.forget.steps.iter().filter_map(|entry| {
            let (after, sink) = entry.strip_prefix(markers::REFILL)?.split_once(' ')?;
            Some((sink, Epoch(after.parse().ok()?)))
        })
    }

    fn replace_role_into_sinks(&mut self, old: EdgeRole, new: EdgeRole) {
        let sinks: BTreeSet<NodeId> = self.sinks().map(|(node, _)| node.id).collect();
        for edge in &mut self.edges {
            if sinks.contains(&edge.to) && edge.role() == old {
                edge.name = EdgeName::parse(&edge.name).with_role(new).to_string();
            }
        }
    }
}

impl PlanFacts {
    /// The settings that differ from their defaults, for messages: `laterRuns: rebuild`, `dlq.strictSources`.
    pub fn settings(&self) -> Vec<String> {
        // The hash of the parameters is no setting.
        let mut options = encode_options(&Self { parameters: None, ..self.clone() });
        if self.dialect == SqlDialect::Postgres {
            options.remove(markers::DUCKDB);
        }
        options.keys().map(|key| key.trim_start_matches(markers::OPTION).to_owned()).collect()
    }

    /// [`Self::settings`] as names and values. A setting without a single value has `set`.
    pub fn setting_values(&self) -> BTreeMap<String, String> {
        let split = |setting: &String| {
            let (name, value) = setting.split_once(": ").unwrap_or((setting, "set"));
            (name.to_owned(), value.to_owned())
        };
        self.settings().iter().map(split).collect()
    }
}

fn decode_options(options: &Options) -> PlanFacts {
    let mut facts = PlanFacts::default();
    for (marker, flag) in FLAGS {
        *flag(&mut facts) = options.contains_key(*marker);
    }
    if options.contains_key(markers::REBUILD) {
        facts.kind = PlanKind::Rebuild;
    }
    if options.contains_key(markers::POSTGRES) {
        facts.dialect = SqlDialect::Postgres;
    } else if options.contains_key(markers::DUCKDB) {
        facts.dialect = SqlDialect::DuckDb;
    }
    let value = |marker: &str| options.keys().find_map(|key| key.strip_prefix(marker));
    facts.zone = value(markers::ZONE).map(str::to_owned);
    facts.trash_keep = value(markers::TRASH_KEEP).and_then(duration_ms).map(Duration::from_millis);
    facts.parameters = value(markers::PARAMETERS).and_then(|hash| u64::from_str_radix(hash, 16).ok());
    if let Some(nodes) = options.get(markers::STRICT_SOURCES) {
        facts.strict_sources =
            nodes.iter().filter_map(|node| u32::try_from(*node).ok()).map(NodeId).collect();
    }
    facts
}

fn encode_options(facts: &PlanFacts) -> Options {
    let mut facts = facts.clone();
    let mut keys = Vec::new();
    for (marker, flag) in FLAGS {
        if *flag(&mut facts) {
            keys.push(*marker);
        }
    }
    match facts.kind {
        PlanKind::Incremental => {}
        PlanKind::Rebuild => keys.push(markers::REBUILD),
    }
    match facts.dialect {
        SqlDialect::DataFusion => {}
        SqlDialect::DuckDb => keys.push(markers::DUCKDB),
        // Earlier releases know only the first marker, and ignore the second.
        SqlDialect::Postgres => keys.extend([markers::DUCKDB, markers::POSTGRES]),
    }
    let mut options: Options = keys.into_iter().map(|key| (key.to_owned(), BTreeSet::new())).collect();
    if let Some(zone) = &facts.zone {
        options.insert(format!("{}{zone}", markers::ZONE), BTreeSet::new());
    }
    if let Some(keep) = facts.trash_keep {
        let text = show_duration(keep.as_millis() as u64);
        options.insert(format!("{}{text}", markers::TRASH_KEEP), BTreeSet::new());
    }
    if let Some(hash) = facts.parameters {
        options.insert(format!("{}{hash:016x}", markers::PARAMETERS), BTreeSet::new());
    }
    if !facts.strict_sources.is_empty() {
        let nodes = facts.strict_sources.iter().map(|node| u64::from(node.0));
        options.insert(markers::STRICT_SOURCES.to_owned(), nodes.collect());
    }
    options
}

/// The entries of `Plan::forget`, which hold for one version of the plan.
fn encode_discards(facts: &PlanFacts) -> impl Iterator<Item = String> {
    let refills =
        facts.refills.iter().map(|Refill { sink, after }| format!("{}{after} {sink}", markers::REFILL));
    refills.chain(facts.abandoned_sinks.iter().map(|sink| markers::abandoned(sink)))
}

impl Omitted {
    /// Whether the planner has listed all that no sink needs. Otherwise a stream only counts the values that it drops.
    pub fn is_complete(&self) -> bool {
        self.members_of.contains(markers::COMPLETE)
    }

    /// Makes [`Self::is_complete`] true.
    pub fn set_complete(&mut self) {
        self.members_of.insert(markers::COMPLETE.to_owned());
    }
}
