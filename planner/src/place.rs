//! Task placement: a pure function of the plan and the sidecars' capabilities.
//!
//! A node's subtasks are spread evenly, so that a wide node can use all cores. Next, a task is co-located
//! with its upstream tasks, so that rows stay in one process where possible. Load breaks remaining ties.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use conveyor_model::plan::{Edge, Node, NodeInput, NodeOutput, Partition, Plan, Wishes};
use conveyor_model::{NodeId, TaskId};

/// A sidecar as placement sees it.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Site {
    /// Its id.
    pub id: String,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Source connectors that it has.
    pub sources: BTreeSet<String>,
    /// Sink connectors that it has.
    pub sinks: BTreeSet<String>,
    /// Lookup connectors that it has.
    pub lookups: BTreeSet<String>,
    /// Processors; 0 counts as 1.
    pub cores: u32,
    /// Total memory available to its tasks, in bytes; 0 if unknown.
    pub memory_bytes: u64,
    /// Tasks of other pipelines that it runs.
    pub tasks: u32,
    /// Bytes that the channel credits of those tasks may use.
    pub taken_bytes: u64,
}

/// Which task runs on which sidecar.
pub type Placement = BTreeMap<TaskId, String>;

/// Why a plan cannot be placed now: one sentence for each node that fits nowhere.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unplaced(pub Vec<String>);

impl fmt::Display for Unplaced {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join("; "))
    }
}

/// Places all tasks of a plan. Deterministic, and independent of the order of `sites`. `current` is the
/// previous placement, which breaks ties.
///
/// # Errors
/// If no site meets a node's requirements.
pub fn place(plan: &Plan, sites: &[Site], current: Option<&Placement>) -> Result<Placement, Unplaced> {
    place_grouped(plan, sites, current, &|_| false)
}

/// Like [`place`], but all subtasks of a node for which `grouped` holds get the same site.
pub fn place_grouped(
    plan: &Plan,
    sites: &[Site],
    current: Option<&Placement>,
    grouped: &dyn Fn(&Node) -> bool,
) -> Result<Placement, Unplaced> {
    place_among(plan, sites, current, grouped, &|_, sites| Ok(sites.iter().map(|s| s.id.clone()).collect()))
}

/// Of the sites that have a pipeline's labels, the ids of those that may run a node; or what the node needs that none has, as a
/// continuation of "NODE needs ".
pub type Allowed<'a> = &'a dyn Fn(&Node, &[&Site]) -> Result<BTreeSet<String>, String>;

/// Like [`place_grouped`], but each node runs only where it is `allowed`.
pub fn place_among(
    plan: &Plan,
    sites: &[Site],
    current: Option<&Placement>,
    grouped: &dyn Fn(&Node) -> bool,
    allowed: Allowed<'_>,
) -> Result<Placement, Unplaced> {
    let wishes = &plan.placement;
    let mut sites: Vec<&Site> = sites.iter().collect();
    sites.sort_by(|a, b| a.id.cmp(&b.id));
    let eligible = eligible(plan, &sites, allowed)?;
    let mut work = Work { plan, wishes, current, placed: Placement::new(), by_site: BTreeMap::new() };
    for (node, mut sites) in plan.nodes.iter().zip(eligible) {
        for subtask in 0..node.parallelism {
            let task = TaskId { node: node.id, subtask };
            let best = sites.iter().min_by(|a, b| work.cost(task, a).total_cmp(&work.cost(task, b)));
            let site = *best.expect("every node has an eligible site");
            work.by_site.entry(&site.id).or_default().push(task);
            work.placed.insert(task, site.id.clone());
            if subtask == 0 && grouped(node) {
                sites = vec![site];
            }
        }
    }
    Ok(work.placed)
}

/// Bytes that the credits of all channels into one subtask of a node may use.
pub fn window_bytes(plan: &Plan, node: NodeId) -> u64 {
    let channels = |e: &Edge| match e.partition {
        Partition::Forward => 1,
        _ => u64::from(plan.node(e.from).parallelism),
    };
    plan.inputs(node).map(|e| e.window_bytes.saturating_mul(channels(e))).sum()
}

/// The eligible sites for each node.
fn eligible<'a>(
    plan: &Plan,
    sites: &[&'a Site],
    allowed: Allowed<'_>,
) -> Result<Vec<Vec<&'a Site>>, Unplaced> {
    let wishes = &plan.placement;
    if sites.is_empty() {
        return Err(Unplaced(vec!["no attached sidecar accepts tasks".to_owned()]));
    }
    let labelled = |s: &&&Site| wishes.labels.iter().all(|(k, v)| s.labels.get(k) == Some(v));
    let labelled: Vec<&Site> = sites.iter().filter(labelled).copied().collect();
    if labelled.is_empty() {
        let wanted: Vec<_> = wishes.labels.iter().map(|(k, v)| format!("{k}={v}")).collect();
        return Err(Unplaced(vec![format!("no attached sidecar has the labels {}", wanted.join(", "))]));
    }
    let mut reasons = Vec::new();
    let mut all = Vec::new();
    for node in &plan.nodes {
        let allowed = match allowed(node, &labelled) {
            Ok(allowed) => allowed,
            Err(missing) => {
                reasons.push(format!("{} needs {missing}", node.name));
                continue;
            }
        };
        let needs = needs(plan, node);
        let fits = |s: &&&Site| allowed.contains(&s.id) && needs.iter().all(|n| n.is_met(s));
        let fits: Vec<&Site> = labelled.iter().filter(fits).copied().collect();
        if fits.is_empty() {
            let what: Vec<_> = needs.iter().map(ToString::to_string).collect();
            reasons.push(format!(
                "{} needs {}, which no attached sidecar has",
                node.name,
                what.join(" and ")
            ));
        }
        all.push(fits);
    }
    if reasons.is_empty() { Ok(all) } else { Err(Unplaced(reasons)) }
}

/// A connector that a node's tasks open.
enum Need<'a> {
    Source(&'a str),
    Sink(&'a str),
    Lookup(&'a str),
}

impl Need<'_> {
    fn is_met(&self, site: &Site) -> bool {
        match self {
            Need::Source(name) => site.sources.contains(*name),
            Need::Sink(name) => site.sinks.contains(*name),
            Need::Lookup(name) => site.lookups.contains(*name),
        }
    }
}

impl fmt::Display for Need<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Need::Source(name) => write!(f, "the source connector {name}"),
            Need::Sink(name) => write!(f, "the sink connector {name}"),
            Need::Lookup(name) => write!(f, "the lookup connector {name}"),
        }
    }
}

fn needs<'a>(plan: &'a Plan, node: &'a Node) -> Vec<Need<'a>> {
    let mut needs = Vec::new();
    if let NodeInput::Source(source) = &node.input {
        needs.push(Need::Source(&source.connector));
    }
    for step in &node.steps {
        if let Some(name) = step.op.lookup_table()
            && let Some(table) = plan.lookups.get(name)
        {
            needs.push(Need::Lookup(&table.connector));
        }
    }
    if let NodeOutput::Sink(sink) = &node.output {
        needs.push(Need::Sink(&sink.connector));
    }
    needs
}

struct Work<'a> {
    plan: &'a Plan,
    wishes: &'a Wishes,
    current: Option<&'a Placement>,
    placed: Placement,
    by_site: BTreeMap<&'a str, Vec<TaskId>>,
}

/// Compared lexicographically; lower is better.
struct Cost<'a> {
    crowd: usize,
    siblings: usize,
    strangers: usize,
    moved: bool,
    load: f64,
    id: &'a str,
}

impl Cost<'_> {
    fn total_cmp(&self, other: &Self) -> std::cmp::Ordering {
        let rank = |c: &Self| (c.crowd, c.siblings, c.strangers, c.moved);
        rank(self)
            .cmp(&rank(other))
            .then(self.load.total_cmp(&other.load))
            .then_with(|| self.id.cmp(other.id))
    }
}

impl<'a> Work<'a> {
    fn cost<'s>(&self, task: TaskId, site: &'s Site) -> Cost<'s> {
        let here = self.by_site.get(site.id.as_str()).map(Vec::as_slice).unwrap_or_default();
        let siblings = here.iter().filter(|t| t.node == task.node).count();
        let others: BTreeSet<NodeId> = here.iter().map(|t| t.node).filter(|n| *n != task.node).collect();
        Cost {
            crowd: if self.wishes.spread { others.len() } else { 0 },
            siblings,
            strangers: if self.wishes.spread { 0 } else { self.strangers(task, site) },
            moved: self.current.and_then(|c| c.get(&task)).is_some_and(|s| *s != site.id),
            load: self.load(site, here),
            id: &site.id,
        }
    }

    /// Number of upstream tasks on other sites.
    fn strangers(&self, task: TaskId, site: &Site) -> usize {
        let away = |from: TaskId| self.placed.get(&from).is_some_and(|s| *s != site.id);
        let count = |e: &Edge| match e.partition {
            Partition::Forward => usize::from(away(TaskId { node: e.from, subtask: task.subtask })),
            _ => (0..self.plan.node(e.from).parallelism)
                .filter(|&subtask| away(TaskId { node: e.from, subtask }))
                .count(),
        };
        self.plan.inputs(task.node).map(count).sum()
    }

    /// The site's utilization: CPU or memory, whichever is higher.
    fn load(&self, site: &Site, here: &[TaskId]) -> f64 {
        let tasks = f64::from(site.tasks) + here.len() as f64;
        let by_cores = tasks / f64::from(site.cores.max(1));
        if site.memory_bytes == 0 {
            return by_cores;
        }
        let ours: u64 = here.iter().map(|t| window_bytes(self.plan, t.node)).sum();
        let by_memory = site.taken_bytes.saturating_add(ours) as f64 / site.memory_bytes as f64;
        by_cores.max(by_memory)
    }
}

#[cfg(test)]
#[path = "place/tests.rs"]
mod tests;
