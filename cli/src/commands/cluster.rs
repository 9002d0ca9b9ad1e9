//! `cluster status|add|remove`: shows routers, sidecars and the leader, and changes membership.

use conveyor_api::client::Typed;
use conveyor_api::status::{ClusterStatus, RouterStatus, SidecarStatus};
use conveyor_api::views::RouterBody;
use conveyor_model::level::PREVIOUS;
use serde_json::json;

use crate::args::{ClusterArgs, ClusterCommand, Format, Global};
use crate::manifests::Failure;
use crate::output::{self, or_dash, talk};

/// Shows the cluster, or changes its membership.
pub(super) async fn run(global: &Global, command: &ClusterCommand) -> Result<(), Failure> {
    let (done, args) = match command {
        ClusterCommand::Status { cluster, output } => return status(cluster, *output).await,
        ClusterCommand::Add(add) => {
            let (body, args) = (RouterBody { id: add.id, address: add.address.clone() }, &add.change);
            (super::client(&args.cluster)?.add_router(&body, args.validate_only).await?, args)
        }
        ClusterCommand::Remove(remove) => {
            let args = &remove.change;
            (super::client(&args.cluster)?.remove_router(remove.id, args.validate_only).await?, args)
        }
    };
    if args.output != Format::Text {
        output::documents(vec![done.json], args.output)?;
    } else if !global.quiet {
        let all: Vec<_> = done.routers.iter().map(|r| format!("{} ({})", r.id, r.role)).collect();
        let dry = if args.validate_only { "possible, and nothing was changed; " } else { "" };
        talk(format_args!("{dry}routers: {}", all.join(", ")));
    }
    Ok(())
}

/// Whether a router is the leader, is responding, or has been silent and for how long.
fn state(router: &RouterStatus, leader: Option<u64>) -> String {
    match (router.answers, router.silent_seconds) {
        _ if Some(router.id) == leader => "leads".to_owned(),
        (Some(true), _) => "answers".to_owned(),
        (Some(false), Some(since)) => format!("silent for {}", output::span(since as f64)),
        _ => "-".to_owned(),
    }
}

/// Names the processes that the next raise of the log's version waits for, if there are any.
fn upgrade_remark(cluster: &ClusterStatus, sidecars: &[Typed<SidecarStatus>]) -> Option<String> {
    let now = cluster.log_version;
    let newest = cluster.routers.iter().filter_map(|router| router.log_version).max()?;
    let is_blocked = now < PREVIOUS && newest >= PREVIOUS;
    let next = Some(if is_blocked { PREVIOUS } else { newest }).filter(|next| *next > now)?;
    let routers = cluster.routers.iter().filter(|router| {
        router.log_version < Some(next) || router.answers == Some(false) && Some(router.id) != cluster.leader
    });
    let sidecars = sidecars.iter().filter(|sidecar| sidecar.log_version < Some(next));
    let list = |what: &str, ids: Vec<String>| (!ids.is_empty()).then(|| format!("{what} {}", ids.join(", ")));
    let awaited = [
        list("router", routers.map(|router| router.id.to_string()).collect()),
        list("sidecar", sidecars.map(|sidecar| sidecar.id.clone()).collect()),
    ];
    let awaited =
        awaited.into_iter().flatten().reduce(|routers, sidecars| format!("{routers} and {sidecars}"))?;
    let mut remark = format!(
        "an upgrade is in progress: the log is at version {now}, and moves to version {next} once {awaited} can read it"
    );
    if is_blocked {
        remark += "; until then, routers of this release start no pipeline and accept no change: start or upgrade \
                   those processes, or remove a lost router with `conveyorctl cluster remove`";
    }
    Some(remark)
}

/// Unusual conditions: an upgrade or membership change in progress, or a leader that cannot commit.
fn remarks(cluster: &Typed<ClusterStatus>, sidecars: &[Typed<SidecarStatus>]) -> Vec<String> {
    let mut all = Vec::from_iter(upgrade_remark(cluster, sidecars));
    if let Some(next) = &cluster.next_voters {
        let next: Vec<String> = next.iter().map(ToString::to_string).collect();
        all.push(format!(
            "a membership change is in progress: until it completes, a majority of the routers {} is also \
             required",
            next.join(", ")
        ));
    }
    if let Some(since) = cluster.standstill_seconds {
        all.push(format!("the leader has committed nothing for {}", output::span(since as f64)));
    }
    all
}

async fn status(cluster: &ClusterArgs, format: Format) -> Result<(), Failure> {
    let client = super::client(cluster)?;
    let (cluster, sidecars) = (client.cluster().await?, client.sidecars().await?);
    if format != Format::Text {
        let sidecars: Vec<_> = sidecars.iter().map(|s| &s.json).collect();
        return Ok(output::documents(vec![json!({"cluster": cluster.json, "sidecars": sidecars})], format)?);
    }
    let leader = cluster.leader.map_or("none".to_owned(), |id| format!("router {id}"));
    output::line(&format!("cluster {}, term {}, leader {leader}", cluster.cluster, cluster.term))?;
    remarks(&cluster, &sidecars).iter().try_for_each(|remark| output::line(remark))?;
    let rows = cluster.routers.iter().map(|r| {
        let lag = or_dash(r.lag_entries.map(|n| format!("{n} entries")));
        [r.id.to_string(), r.address.clone(), r.role.clone(), state(r, cluster.leader), lag]
    });
    output::table(&["ROUTER", "ADDRESS", "ROLE", "STATE", "LAG"], rows)?;
    let rows = sidecars.into_iter().map(|Typed { value: s, .. }| {
        let state = match (s.attached, s.draining) {
            (_, true) => "draining",
            (true, _) => "attached",
            (false, _) => "silent",
        };
        [s.id, s.endpoint, state.to_owned(), s.tasks.to_string(), format!("{} MiB", s.resident_bytes >> 20)]
    });
    output::table(&["SIDECAR", "ENDPOINT", "STATE", "TASKS", "MEMORY"], rows)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::commands::testing::{typed, with};

    /// The remarks about responses that have these fields.
    fn remarks(cluster: &Value, sidecars: &[Value]) -> Vec<String> {
        let mut cluster = with(json!({"cluster": "c", "node": 1, "term": 1}), cluster.clone());
        for router in cluster["routers"].as_array_mut().unwrap() {
            *router = with(json!({"address": "a:1", "role": "voter"}), router.take());
        }
        let sidecar = json!({"boot": "", "endpoint": "", "version": "", "labels": {}, "sources": [], "sinks": [], "lookups": [], "cores": 1,
            "memoryBytes": 0, "residentBytes": 0, "attached": true, "draining": false, "leaseMs": 0, "tasks": 0, "pipelines": [], "services": []});
        let sidecars: Vec<_> = sidecars.iter().map(|s| typed(with(sidecar.clone(), s.clone()))).collect();
        super::remarks(&typed(cluster), &sidecars)
    }

    #[test]
    fn a_cluster_says_what_is_under_way() {
        let router = |id: u64, version: Option<u64>| json!({"id": id, "logVersion": version});
        let cluster = |now: u64, versions: [Option<u64>; 3]| json!({"logVersion": now, "routers": (1..).zip(versions).map(|(id, v)| router(id, v)).collect::<Vec<_>>()});
        assert!(remarks(&cluster(7, [Some(7); 3]), &[]).is_empty());
        assert_eq!(
            remarks(&cluster(6, [Some(7), Some(6), None]), &[]),
            [
                "an upgrade is in progress: the log is at version 6, and moves to version 7 once router 2, 3 can read it"
            ]
        );
        let sidecars =
            [json!({"id": "a", "logVersion": 6}), json!({"id": "b", "logVersion": 7}), json!({"id": "c"})];
        assert_eq!(
            remarks(&cluster(6, [Some(7), Some(7), Some(6)]), &sidecars),
            [
                "an upgrade is in progress: the log is at version 6, and moves to version 7 once router 3 and sidecar a, c can read it"
            ]
        );
        let mut stopped = cluster(2, [Some(7), Some(7), None]);
        stopped["routers"][1]["answers"] = json!(false);
        let blocked = remarks(&stopped, &sidecars[..2]).concat();
        assert!(blocked.contains("moves to version 6 once router 2, 3 can read it; until then"), "{blocked}");
        let mut halfway = cluster(7, [Some(7); 3]);
        halfway["nextVoters"] = json!([1, 3]);
        halfway["standstillSeconds"] = json!(7);
        assert_eq!(
            remarks(&halfway, &[]),
            [
                "a membership change is in progress: until it completes, a majority of the routers 1, 3 is also required",
                "the leader has committed nothing for 7.0 s"
            ]
        );
    }
}
