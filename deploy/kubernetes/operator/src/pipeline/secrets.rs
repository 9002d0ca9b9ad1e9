//! Copies the keys of Secrets that pipelines name into the one Secret that a cluster's pods mount.
//!
//! A credential has a copy for each server that it is sent to. When an edit changes both, the new plan waits for its own file, and
//! the file of the old plan keeps its value.

use std::collections::{BTreeMap, BTreeSet};

use conveyor_model::Result;
use conveyor_model::hash::fnv1a;
use conveyor_model::secret::{file_name, parts_of};
use futures::future::join_all;
use serde_json::{Map, Value, json};

use crate::cluster::Cluster;
use crate::context::Context;
use crate::kubernetes::{Kind, items, namespace, text};

/// Seconds until a Secret is read again. The operator is not allowed to watch Secrets.
const REFRESH: i64 = 30;
/// The same for one that could not be copied.
const RETRY: i64 = 5;
const AT_ONCE: usize = 16;
/// In the name of a copy, it stands between the key and a hash of the server's address.
const FOR_SERVER: &str = ".for-server-";
/// The connectors whose state does not depend on the names of their credentials.
const CONNECTORS: [&str; 3] = ["http", "kafka", "postgres"];
const ADDRESSES: [&str; 4] = ["url", "tokenUrl", "brokers", "host"];

/// A manifest whose credentials name the copies for their servers.
pub(super) fn bound_to_servers(mut manifest: Value) -> Value {
    let home = namespace(&manifest).to_owned();
    bind(&mut manifest["spec"], &home, false, None);
    manifest
}

fn bind(value: &mut Value, home: &str, in_connector: bool, server: Option<u64>) {
    if let (Some(server), Some(key)) = (server, value["secret"]["key"].as_str()) {
        let key = format!("{key}{FOR_SERVER}{server:016x}");
        if file_name(home, text(&value["secret"]["name"]), &key).is_some() {
            value["secret"]["key"] = key.into();
        }
        return;
    }
    let server = server_of(value).filter(|_| in_connector).or(server);
    match value {
        Value::Object(fields) => {
            for (key, field) in fields.iter_mut().filter(|(key, _)| !ADDRESSES.contains(&key.as_str())) {
                bind(field, home, in_connector || CONNECTORS.contains(&key.as_str()), server);
            }
        }
        Value::Array(all) => all.iter_mut().for_each(|item| bind(item, home, in_connector, server)),
        _ => {}
    }
}

/// A hash of the addresses in these settings, without their paths.
fn server_of(settings: &Value) -> Option<u64> {
    let given = ADDRESSES.iter().flat_map(|key| items(&settings[key]).iter().chain([&settings[key]]));
    let parts: Vec<_> =
        given.filter_map(Value::as_str).flat_map(|url| url.split(['/', '?']).take(3)).collect();
    (!parts.is_empty()).then(|| fnv1a(parts.join("/")))
}

/// The copies of one cluster, by file name.
#[derive(Default)]
pub(super) struct Copies {
    files: BTreeMap<String, Copied>,
    /// When the mounted Secret is read again.
    due: i64,
}

#[derive(Default)]
struct Copied {
    due: i64,
    problem: Option<String>,
}

impl Copies {
    /// Why one of these files is missing or outdated.
    pub(super) fn problem(&self, files: &BTreeSet<String>) -> Option<&str> {
        files.iter().find_map(|file| self.files.get(file)?.problem.as_deref())
    }

    /// Copies the `named` files, and removes the others, except in namespaces where an `earlier` version may need them. A copy for a
    /// server is updated only while it is in a `current` spec.
    pub(super) async fn update(
        &mut self,
        context: &Context,
        cluster: &Cluster,
        named: &BTreeSet<&String>,
        current: &BTreeSet<&String>,
        earlier: &BTreeSet<&str>,
    ) -> Result<()> {
        let (now, target) = (context.now(), cluster.child("secrets"));
        let is_needed = |file: &String| {
            named.contains(file) || parts_of(file).is_some_and(|[of, ..]| earlier.contains(of))
        };
        if now < self.due
            && named.iter().all(|file| self.files.contains_key(*file))
            && self.files.iter().all(|(file, copied)| now < copied.due && is_needed(file))
        {
            return Ok(());
        }
        let mounted = context.kube.get(Kind::SECRET, &cluster.namespace, &target).await?.unwrap_or_default();
        let present = mounted["data"].as_object().into_iter().flat_map(Map::keys);
        let (kept, unused): (Vec<_>, Vec<_>) = present.partition(|file| is_needed(file));
        if !unused.is_empty() {
            let data: Map<_, _> = unused.into_iter().map(|file| (file.clone(), Value::Null)).collect();
            context.kube.merge(Kind::SECRET, &cluster.namespace, &target, json!({"data": data})).await?;
        }
        let kept: Vec<_> =
            kept.into_iter().filter(|file| current.contains(file) || !file.contains(FOR_SERVER)).collect();
        self.files.retain(|file, _| named.contains(file) || kept.contains(&file));
        let mut due = BTreeMap::<_, Vec<_>>::new();
        for file in kept.iter().chain(named).collect::<BTreeSet<_>>() {
            if let Some([namespace, name, key]) = parts_of(file)
                && self.files.get(*file).is_none_or(|copied| copied.due <= now)
            {
                let key = key.rsplit_once(FOR_SERVER).map_or(key, |(key, _)| key);
                due.entry((namespace, name)).or_default().push((file.as_str(), key));
            }
        }
        for some in Vec::from_iter(due).chunks(AT_ONCE) {
            let copies: Vec<_> =
                some.iter().map(|(from, keys)| copy(context, cluster, &mounted, *from, keys)).collect();
            self.files.extend(join_all(copies).await.into_iter().flatten());
        }
        self.due = now + REFRESH;
        Ok(())
    }
}

/// Copies keys of one Secret, each given after its file name. They change together, as a certificate and its key must.
async fn copy(
    context: &Context,
    cluster: &Cluster,
    mounted: &Value,
    (namespace, name): (&str, &str),
    keys: &[(&str, &str)],
) -> Vec<(String, Copied)> {
    let mut secret = context
        .kube
        .get(Kind::SECRET, namespace, name)
        .await
        .map_err(|e| format!("cannot be read: {e}"))
        .and_then(usable);
    let mut data = Map::new();
    for (file, key) in keys {
        let value = secret.as_ref().ok().and_then(|secret| secret["data"].get(key));
        data.extend(
            value
                .filter(|value| mounted["data"][file] != **value)
                .map(|value| ((*file).to_owned(), value.clone())),
        );
    }
    if !data.is_empty()
        && let Err(error) = context
            .kube
            .merge(Kind::SECRET, &cluster.namespace, &cluster.child("secrets"), json!({"data": data}))
            .await
    {
        secret = Err(format!("cannot be copied: {error}"));
    }
    let outcome = |(file, key): &(&str, &str)| {
        let why = match &secret {
            Ok(secret) => secret["data"][key].is_null().then(|| format!("has no key `{key}`; add it")),
            Err(why) => Some(why.clone()),
        };
        // Whole periods, so that all keys become due together.
        let period = if why.is_some() { RETRY } else { REFRESH };
        let problem = why.map(|why| format!("the Secret {namespace}/{name} {why}"));
        ((*file).to_owned(), Copied { due: (context.now() / period + 1) * period, problem })
    };
    keys.iter().map(outcome).collect()
}

/// The operator's own Secrets hold the keys of a cluster, and the secrets of other namespaces.
pub(super) fn usable(secret: Option<Value>) -> Result<Value, String> {
    let secret = secret.ok_or("does not exist; create it")?;
    let labels = &secret["metadata"]["labels"];
    if labels["app.kubernetes.io/managed-by"] == crate::kubernetes::MANAGER
        || secret["type"] == "kubernetes.io/service-account-token"
    {
        return Err("belongs to the operator or to a service account; name a Secret of your own".to_owned());
    }
    Ok(secret)
}
