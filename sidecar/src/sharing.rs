//! Checks, before a member reads or publishes a row, that it shares the store, local folders and a network with the others.
//!
//! Each member records its site in the store and then reads the others', so of any two at least one sees the other.
//! No source starts until all members have passed.

use std::collections::BTreeSet;

use conveyor_engine::Portion;
use conveyor_model::plan::NodeOutput;
use conveyor_model::{Error, Incarnation, PipelineId, Result};
use conveyor_net::is_unspecified;
use conveyor_proto::{task_from_wire, v1};
use conveyor_store::Site;

use crate::codes;
use crate::host::Host;

impl Host {
    /// Checks that the store has the leader's record of this start. A copy of the store has its id, but not that.
    pub(crate) async fn check_store(&self, id: &PipelineId, deploy: &v1::Deploy) -> Result<()> {
        // A log without life ids records no starts.
        if deploy.life.is_empty() || self.store.has_start(id, Incarnation(deploy.incarnation)).await? {
            return Ok(());
        }
        let why =
            format!("the store of sidecar {} lacks what the leading router has just written", self.config.id);
        Err(Error::unavailable(codes::STORE_NOT_SHARED, why)
            .in_split(&self.config.store.location)
            .help("give all routers and sidecars one CONVEYOR_STORE: a bucket, or a folder on a volume that they share"))
    }

    /// Compares this member's site with those of the others, and of the incarnation that committed last.
    pub(crate) async fn check_site(&self, part: &Portion, placed: &[v1::PlacedTask]) -> Result<()> {
        let mut site = Site { sidecar: self.config.id.clone(), ..Site::default() };
        for folder in self.local_folders(part) {
            site.add_folder(&folder).await?;
        }
        for other in placed.iter().filter(|task| is_unspecified(&task.endpoint)) {
            site.network = site.network.or_else(network);
            let node = task_from_wire(other.task)?.node;
            let mut inputs = part.plan.edges.iter().filter(|edge| edge.to == node);
            if inputs.any(|edge| part.tasks.iter().any(|task| task.node == edge.from)) {
                site.dials_locally.insert(other.sidecar.clone());
            }
        }
        if site.folders.is_empty() && site.network.is_none() {
            return Ok(());
        }
        let (id, committed) = (&part.plan.pipeline, part.committed.as_ref().map(|epoch| epoch.incarnation));
        self.store.put_site(id, (part.incarnation, part.member), &site, committed).await?;
        if let Some(committed) = committed {
            check_earlier(&site, &self.store.sites(id, committed).await?)?;
        }
        self.store.sites(id, part.incarnation).await?.iter().try_for_each(|other| check_pair(&site, other))
    }

    /// The local folders that this member writes to. Any task may write dead letters.
    fn local_folders(&self, part: &Portion) -> BTreeSet<String> {
        let here = part.plan.nodes.iter().filter(|node| {
            part.publishes.contains(&node.name) || part.tasks.iter().any(|task| task.node == node.id)
        });
        let sinks = here.filter_map(|node| {
            let NodeOutput::Sink(sink) = &node.output else { return None };
            self.components.registry.sinks.get(sink.connector.as_str())?.local_folder(&sink.config)
        });
        let dead_letters =
            part.plan.dlq.path.as_deref().map(|path| path.strip_prefix("file://").unwrap_or(path));
        sinks.chain(dead_letters.filter(|path| !path.contains("://")).map(str::to_owned)).collect()
    }
}

/// The kernel's boot id and this process's network namespace, on Linux.
fn network() -> Option<String> {
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    Some(format!("{} {}", boot.trim(), std::fs::read_link("/proc/self/ns/net").ok()?.display()))
}

/// The paths at which `other` found another folder than `own`, with the ids that it found.
fn differing<'a>(own: &'a Site, other: &'a Site) -> impl Iterator<Item = (&'a String, &'a String)> {
    other.folders.iter().filter(|(path, id)| own.folders.get(*path).is_some_and(|own| own != *id))
}

/// Compares two members of one incarnation.
fn check_pair(own: &Site, other: &Site) -> Result<()> {
    if let Some((path, _)) = differing(own, other).next() {
        let why =
            format!("sidecars {} and {} have different folders at this path", own.sidecar, other.sidecar);
        return Err(Error::bad_input(codes::FOLDER_NOT_SHARED, why).in_split(path).help(
            "use an object store, mount one volume there on all sidecars, or keep the pipeline on one sidecar with \
             `placement.labels`",
        ));
    }
    let are_apart = own.network.is_some() && other.network.is_some() && own.network != other.network;
    for (from, to) in [(own, other), (other, own)] {
        if are_apart && from.dials_locally.contains(&to.sidecar) {
            let why = format!(
                "sidecar {} advertises 0.0.0.0 or [::], at which sidecar {} on another machine cannot reach it",
                to.sidecar, from.sidecar
            );
            return Err(Error::unavailable(codes::SIDECAR_ADDRESS_UNSPECIFIED, why)
                .help("set its ADVERTISE_ADDRESS to its own host name or IP address, with the port"));
        }
    }
    Ok(())
}

/// Compares a member with those that wrote the output so far. If its sidecar was one of them, another id means that
/// the output was moved or deleted, which is allowed.
fn check_earlier(own: &Site, earlier: &[Site]) -> Result<()> {
    let wrote = |path: &String| {
        earlier.iter().any(|site| site.sidecar == own.sidecar && site.folders.contains_key(path))
    };
    for other in earlier {
        if let Some((path, id)) = differing(own, other).find(|(path, _)| !wrote(path)) {
            let why = format!(
                "sidecar {} has another folder at this path than sidecar {} has written to",
                own.sidecar, other.sidecar
            );
            return Err(Error::unavailable(codes::FOLDER_NOT_SHARED, why).in_split(path).help(format!(
                "mount one volume there on all sidecars, or use an object store. If the folder was replaced on \
                 purpose, write {id} into its file {}",
                Site::FOLDER_ID
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unspecified_address_is_refused_only_if_another_machine_dials_it() {
        let receiver = Site { sidecar: "b".into(), network: Some("here".into()), ..Site::default() };
        for (network, dials, works) in [
            (Some("here"), "b", true),
            (None, "b", true),
            (Some("there"), "c", true),
            (Some("there"), "b", false),
        ] {
            let sender = Site {
                network: network.map(str::to_owned),
                dials_locally: [dials.to_owned()].into(),
                ..Site::default()
            };
            assert_eq!(
                [check_pair(&sender, &receiver).is_ok(), check_pair(&receiver, &sender).is_ok()],
                [works; 2]
            );
        }
    }

    #[test]
    fn only_a_sidecar_that_wrote_to_a_folder_may_find_it_replaced() {
        let site = |name: &str, id: &str| Site {
            sidecar: name.into(),
            folders: [("out".into(), id.into())].into(),
            ..Site::default()
        };
        let passes = |own| check_earlier(&own, &[site("a", "old"), site("b", "old")]).is_ok();
        assert_eq!([site("b", "new"), site("c", "old"), site("c", "new")].map(passes), [true, true, false]);
    }
}
