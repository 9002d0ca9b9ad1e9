//! Losing the leading router (killed, frozen or silently gone) does not disturb running pipelines.

use std::collections::BTreeMap;
use std::path::Path;

use conveyor_tests::cluster::{Cluster, Faults, Options};
use serde_json::Value;

const PIPELINES: [&str; 4] = ["p1", "p2", "p3", "p4"];
/// Attempts to make the first router the leader.
const TRIES: usize = 12;

/// Manifests of endless pipelines.
fn manifests(folder: &Path) {
    for name in PIPELINES {
        let text = format!(
            "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: {name}}}\nspec:\n  parallelism: 1\n  checkpoint: \
             {{interval: 100ms}}\n  sources: [{{name: bids, generator: {{kind: nexmark-bid, rows: 100000000, rowsPerSecond: 200}}}}]\n  \
             sinks: [{{name: out, blackhole: {{}}}}]\n"
        );
        std::fs::write(folder.join(format!("{name}.yaml")), text).expect("a manifest");
    }
}

/// Of each pipeline that runs: how often it was started, its newest epoch, and where it runs.
type Stand = BTreeMap<String, (u64, u64, String)>;

fn stand(cluster: &Cluster) -> Option<Stand> {
    let all = cluster.get("/v1/pipelines").ok()?;
    let one = |p: &Value| {
        let sidecars = p["sidecars"].as_array()?;
        let [sidecar] = &sidecars[..] else { return None };
        let (started, epoch) = (p["incarnation"].as_u64()?, p["epoch"].as_u64()?);
        Some((p["name"].as_str()?.to_owned(), (started, epoch, sidecar.as_str()?.to_owned())))
    };
    all["items"].as_array()?.iter().map(one).collect()
}

/// Waits until all pipelines have committed epochs after those of `before`, and returns their new state.
fn after(cluster: &Cluster, before: &Stand) -> Stand {
    let newer = |now: &Stand| {
        PIPELINES.iter().all(|name| {
            let before = before.get(*name).map_or(0, |(_, epoch, _)| *epoch);
            now.get(*name).is_some_and(|(_, epoch, _)| *epoch > before + 2)
        })
    };
    cluster.wait("commits of all pipelines", |c| stand(c).filter(newer)).expect("they go on")
}

/// Where each pipeline runs, and how often it was started.
fn places(stand: &Stand) -> Vec<(u64, &str)> {
    stand.values().map(|(started, _, sidecar)| (*started, sidecar.as_str())).collect()
}

/// Makes the first router, which sidecars list first, the leader.
fn let_the_first_lead(cluster: &Cluster) {
    for _ in 0..TRIES {
        let leader = cluster.leader().expect("a leader");
        if leader == 0 {
            return;
        }
        freeze(cluster, leader);
        cluster.routers[leader].signal("CONT").expect("it goes on");
    }
    panic!("the first router is never elected");
}

/// Freezes the leader, and waits until another one leads.
fn freeze(cluster: &Cluster, leader: usize) {
    cluster.routers[leader].signal("STOP").expect("it runs");
    wait_for_another(cluster, leader);
}

fn wait_for_another(cluster: &Cluster, leader: usize) {
    let others: Vec<String> = cluster
        .endpoints()
        .iter()
        .enumerate()
        .filter(|(n, _)| *n != leader)
        .map(|(_, e)| e.clone())
        .collect();
    let rest = cluster.client_of(&others).expect("a client");
    let another = |_: &Cluster| {
        let leads = rest.get("/v1/cluster").ok()?["leader"].as_u64()? as usize - 1;
        (leads != leader).then_some(())
    };
    cluster.wait("another leader", another).expect("the others elect one");
}

#[test]
fn a_lost_leader_costs_no_restart() {
    let folder = tempfile::tempdir().expect("a folder");
    manifests(folder.path());
    let options = Options { sidecars: 2, faulty_network: true, ..Options::default() };
    let mut cluster = Cluster::start(&options, folder.path()).expect("a cluster");
    cluster.apply(folder.path()).expect("the pipelines are taken");
    let first = after(&cluster, &BTreeMap::new());
    let mut sidecars: Vec<&str> = first.values().map(|(_, _, sidecar)| sidecar.as_str()).collect();
    sidecars.sort_unstable();
    assert_eq!(sidecars, ["sidecar-1", "sidecar-1", "sidecar-2", "sidecar-2"], "they are spread");

    let_the_first_lead(&cluster);
    let before = after(&cluster, &first);
    freeze(&cluster, 0);
    let frozen = after(&cluster, &before);
    assert_eq!(places(&frozen), places(&before), "frozen\n{}", cluster.logs());
    cluster.routers[0].signal("CONT").expect("it goes on");

    let_the_first_lead(&cluster);
    let before = after(&cluster, &frozen);
    let others = ["router-2", "router-3", "sidecar-1", "sidecar-2"];
    let away = others.iter().fold(Faults::default(), |faults, other| faults.cut("router-1", other));
    cluster.network().expect("a network").set(away);
    wait_for_another(&cluster, 0);
    let vanished = after(&cluster, &before);
    assert_eq!(places(&vanished), places(&before), "vanished without a word\n{}", cluster.logs());
    cluster.network().expect("a network").mend();

    let_the_first_lead(&cluster);
    let before = after(&cluster, &vanished);
    cluster.routers[0].kill().expect("it runs");
    let killed = after(&cluster, &before);
    assert_eq!(places(&killed), places(&before), "killed\n{}", cluster.logs());
}
