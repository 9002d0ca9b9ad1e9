//! Publishes a cluster's keys in the Secrets that its pods and clients use.

use conveyor_model::{Error, Result};
use conveyor_net::{PeerName, Role, Tokens};
use serde_json::json;

use super::{Cluster, ROUTER, SIDECAR};
use crate::codes;
use crate::conditions::Condition;
use crate::context::{Context, temporary_file};
use crate::keys::{Keys, Policy};
use crate::kubernetes::{Kind, Kubernetes, encode, secret_data};

const CONDITION: &str = "CredentialsCurrent";
/// The entry of the pods' Secrets with the users' last valid lines.
const USERS: &str = "users";

pub(super) async fn reconcile(context: &Context, cluster: &Cluster) -> Result<Condition> {
    let (kube, policy, metadata) = (&context.kube, policy(cluster), cluster.state_metadata("keys"));
    let secret = cluster.get(kube, Kind::SECRET, &cluster.child("keys")).await?;
    let (keys, secret) = Keys::open(kube, secret, &metadata, &policy, context.now()).await?;
    let mut own = String::new();
    for (role, token) in &keys.tokens {
        own.extend(token.accepted().map(|hash| format!("{role} kubernetes-{hash:.8} {hash}\n")));
    }
    let (users, refusal) = users_tokens(kube, cluster, &own).await?;
    let (ca, tokens) = (encode(keys.bundle()), encode([own.as_bytes(), &users].concat()));
    let mut all = Vec::new();
    for (name, key) in &keys.certificates {
        all.push((
            name,
            json!({
                "ca.crt": ca, "tls.crt": encode(&key.public), "tls.key": encode(&key.private),
                "tokens": tokens, USERS: (!users.is_empty()).then(|| encode(&users)),
            }),
        ));
    }
    for (name, token) in &keys.tokens {
        all.push((name, json!({"ca.crt": ca, "token": encode(&token.current.private)})));
    }
    for (name, data) in all {
        let secret = json!({"metadata": cluster.state_metadata(name), "data": data});
        cluster.apply(kube, Kind::SECRET, secret).await?;
    }
    // The pipelines' reconciler fills it.
    let (copies, empty) = (cluster.child("secrets"), json!({"metadata": cluster.state_metadata("secrets")}));
    match cluster.get(kube, Kind::SECRET, &copies).await? {
        None => drop(kube.create(Kind::SECRET, empty).await?),
        Some(found) if found["metadata"]["ownerReferences"].is_null() => {}
        Some(_) => drop(kube.merge(Kind::SECRET, &cluster.namespace, &copies, empty).await?),
    }
    Ok(match (refusal, keys.advance(kube, &secret, &metadata, &policy, context.now()).await?) {
        (Some(error), _) => Condition::of_error(CONDITION, false, &error),
        (None, true) => {
            Condition::new(CONDITION, false, "Rotating", "old and new credentials are both accepted")
        }
        (None, false) => {
            Condition::new(CONDITION, true, "Published", "certificates and tokens match the spec")
        }
    })
}

fn policy(cluster: &Cluster) -> Policy<'_> {
    let (security, Cluster { name, namespace, .. }) = (&cluster.spec.security, cluster);
    let pods = |component| vec![cluster.domain(component), format!("*.{}", cluster.domain(component))];
    let service = ["", ".svc", ".svc.cluster.local"].map(|suffix| format!("{name}.{namespace}{suffix}"));
    let routers =
        [&pods(ROUTER)[..], std::slice::from_ref(name), &service, &cluster.spec.service.hosts].concat();
    Policy {
        certificates: vec![
            (ROUTER, Some(PeerName::pool(Role::Router)), routers),
            (SIDECAR, Some(PeerName::pool(Role::Sidecar)), pods(SIDECAR)),
        ],
        certificate_days: security.certificate_days,
        tokens: &["admin", "viewer"],
        token_days: security.token_days,
        overlap_seconds: security.overlap_seconds,
        rotate: &security.rotate,
    }
}

/// The users' lines of the tokens file. Invalid ones would keep pods from starting, so the previous ones stay.
async fn users_tokens(kube: &Kubernetes, cluster: &Cluster, own: &str) -> Result<(Vec<u8>, Option<Error>)> {
    let Some(name) = &cluster.spec.security.tokens_secret else { return Ok((Vec::new(), None)) };
    let secret = kube.get(Kind::SECRET, &cluster.namespace, name).await?.unwrap_or_default();
    let Some(lines) = secret_data(&secret).remove("tokens") else {
        let error = Error::bad_input(
            codes::TOKENS_SECRET,
            format!("there is no Secret {name} with the key `tokens`"),
        );
        return Ok((Vec::new(), Some(error.help("create it, or remove `security.tokensSecret`"))));
    };
    // The users' lines come first here, so that the error has their line number.
    let file = temporary_file(&[&lines[..], b"\n", own.as_bytes()].concat())?;
    let Err(cause) = Tokens::load(file.to_path_buf()) else { return Ok((lines, None)) };
    let place = cause.place().position.as_deref().unwrap_or("the key `tokens`");
    let why = format!(
        "{place} of the Secret {name} is invalid, so its previous tokens stay in use: {}",
        cause.message()
    );
    let error = Error::bad_input(codes::TOKENS_SECRET, why).help(cause.help_text().unwrap_or("correct it"));
    let published = cluster.get(kube, Kind::SECRET, &cluster.child(ROUTER)).await?.unwrap_or_default();
    Ok((secret_data(&published).remove(USERS).unwrap_or_default(), Some(error)))
}
