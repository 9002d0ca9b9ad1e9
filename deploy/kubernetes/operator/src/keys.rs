//! A CA with its certificates and tokens, kept in one Secret and replaced without an outage.
//!
//! A new CA or token is first accepted, then used, and then the old one is dropped. Each stage lasts long enough for every
//! process to see it.

use std::collections::BTreeMap;

use conveyor_model::{Error, Result};
use conveyor_net::{Authority, PeerName, Pem, new_token};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::codes;
use crate::kubernetes::{Kind, Kubernetes, encode, name, secret_data};

const DAY: u64 = 24 * 3600;
const AUTHORITY_DAYS: u32 = 3650;
const ENTRY: &str = "keys-v1.json";

/// What to keep, and for how long.
pub(crate) struct Policy<'a> {
    /// The name, the process and the hosts of each certificate.
    pub(crate) certificates: Vec<(&'a str, Option<PeerName>, Vec<String>)>,
    pub(crate) certificate_days: u32,
    pub(crate) tokens: &'a [&'a str],
    pub(crate) token_days: u32,
    pub(crate) overlap_seconds: u32,
    /// A new text replaces everything.
    pub(crate) rotate: &'a str,
}

/// It has no `Debug`, so that it is never logged. Times are in seconds since 1970.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Keys {
    authority: Rotating,
    pub(crate) tokens: BTreeMap<String, Rotating>,
    pub(crate) certificates: BTreeMap<String, Key>,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Key {
    /// A certificate, or the hash of a token.
    pub(crate) public: String,
    /// Its key, or the token.
    pub(crate) private: String,
    created: u64,
    /// What it was made for. It is replaced when that changes.
    made_for: String,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Rotating {
    pub(crate) current: Key,
    next: Option<Key>,
    previous: Option<Key>,
    /// When this stage was first known to be published.
    published: Option<u64>,
}

impl Keys {
    /// Reads the Secret, or creates it with `metadata`. Returns the keys and the Secret.
    pub(crate) async fn open(
        kube: &Kubernetes,
        secret: Option<Value>,
        metadata: &Value,
        policy: &Policy<'_>,
        now: i64,
    ) -> Result<(Self, Value)> {
        let Some(secret) = secret else {
            let keys = Self::default().advanced(policy, now.unsigned_abs())?;
            let secret =
                kube.create(Kind::SECRET, json!({"metadata": metadata, "data": keys.data()})).await?;
            return Ok((keys, secret));
        };
        // The parser's message could quote a key.
        let keys = serde_json::from_slice(&secret_data(&secret).remove(ENTRY).unwrap_or_default()).map_err(
            |_| {
                Error::bad_input(
                    codes::CREDENTIALS_DAMAGED,
                    format!("the Secret {} has no valid {ENTRY}", name(&secret)),
                )
                .help("restore it, or delete it to get a new CA and new tokens")
            },
        )?;
        Ok((keys, secret))
    }

    /// Stores the next stage, if one is due. Call it only after publishing these keys, since it starts their time.
    /// Returns whether a replacement is in progress.
    pub(crate) async fn advance(
        &self,
        kube: &Kubernetes,
        secret: &Value,
        metadata: &Value,
        policy: &Policy<'_>,
        now: i64,
    ) -> Result<bool> {
        let next = self.clone().advanced(policy, now.unsigned_abs())?;
        let old = &secret["metadata"];
        if next != *self || old["ownerReferences"] != metadata["ownerReferences"] {
            let metadata = json!({"resourceVersion": old["resourceVersion"], "ownerReferences": metadata["ownerReferences"]});
            let patch = json!({"metadata": metadata, "data": next.data()});
            kube.merge(Kind::SECRET, crate::kubernetes::namespace(secret), name(secret), patch).await?;
        }
        Ok(next != *self
            || next.tokens.values().chain([&next.authority]).any(|one| one.accepted().count() > 1))
    }

    /// The CA certificates to trust.
    pub(crate) fn bundle(&self) -> String {
        self.authority.accepted().collect()
    }

    fn data(&self) -> Value {
        json!({ENTRY: encode(json!(self).to_string())})
    }

    fn advanced(mut self, policy: &Policy<'_>, now: u64) -> Result<Self> {
        let renewal = |days: u32| u64::from(days) * DAY * 2 / 3;
        self.authority.advance(policy, renewal(AUTHORITY_DAYS), now, |now| {
            let Pem { certificate, key } = Authority::generate(now, AUTHORITY_DAYS)?.pem().clone();
            Ok((certificate, key))
        })?;
        for &name in policy.tokens {
            let make = |_| new_token().map(|token| (conveyor_net::hash_token(&token), token));
            self.tokens.entry(name.into()).or_default().advance(
                policy,
                u64::from(policy.token_days) * DAY,
                now,
                make,
            )?;
        }
        let (ca, days) = (&self.authority.current, policy.certificate_days);
        for (name, process, hosts) in &policy.certificates {
            let made_for = format!("{} {days} {}", conveyor_net::hash_token(&ca.public), hosts.join(","));
            let old = self.certificates.entry((*name).into()).or_default();
            if old.made_for != made_for || now >= old.created + renewal(days) {
                let authority =
                    Authority::from_pem(&Pem { certificate: ca.public.clone(), key: ca.private.clone() })?;
                let Pem { certificate, key } = authority.issue(process.as_ref(), hosts, now, days)?;
                *old = Key { public: certificate, private: key, created: now, made_for };
            }
        }
        Ok(self)
    }
}

impl Rotating {
    /// The public parts of all that must be accepted.
    pub(crate) fn accepted(&self) -> impl Iterator<Item = &str> {
        self.previous.iter().chain([&self.current]).chain(&self.next).map(|key| key.public.as_str())
    }

    fn advance(
        &mut self,
        policy: &Policy<'_>,
        max_age: u64,
        now: u64,
        make: fn(u64) -> Result<(String, String)>,
    ) -> Result<()> {
        let new = || {
            make(now).map(|(public, private)| Key {
                public,
                private,
                created: now,
                made_for: policy.rotate.into(),
            })
        };
        if self.current.private.is_empty() {
            self.current = new()?;
        } else if self.accepted().count() == 1 {
            let requested = !policy.rotate.is_empty() && self.current.made_for != policy.rotate;
            self.next = (requested || now >= self.current.created + max_age).then(new).transpose()?;
        } else if now > *self.published.get_or_insert(now) + u64::from(policy.overlap_seconds) {
            self.previous = self.next.take().map(|next| std::mem::replace(&mut self.current, next));
            self.published = None;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: u64 = 1_800_000_000;

    fn policy(rotate: &str) -> Policy<'_> {
        let certificates = vec![("server", None, vec!["example.test".into()])];
        Policy {
            certificates,
            certificate_days: 90,
            tokens: &["admin"],
            token_days: 90,
            overlap_seconds: 5,
            rotate,
        }
    }

    fn first() -> Keys {
        Keys::default().advanced(&policy(""), START).unwrap()
    }

    fn accepts(server: &Keys, client: &Keys) -> bool {
        let issuer = &client.certificates["server"].made_for;
        server.authority.accepted().any(|ca| issuer.starts_with(&conveyor_net::hash_token(ca)))
            && server.tokens["admin"].accepted().any(|hash| hash == client.tokens["admin"].current.public)
    }

    #[test]
    fn processes_that_lag_by_the_overlap_accept_each_other() {
        let mut history = vec![first()];
        for second in 0..40 {
            // The second request comes during the first rotation.
            let policy = policy(if second < 3 { "a" } else { "b" });
            history.push(history.last().unwrap().clone().advanced(&policy, START + second).unwrap());
        }
        for window in history.windows(7) {
            assert!(window.iter().all(|server| window.iter().all(|client| accepts(server, client))));
        }
        let last = &history[40];
        for one in [&last.authority, &last.tokens["admin"]] {
            assert_eq!((one.accepted().count(), one.current.made_for.as_str()), (1, "b"));
        }
    }

    #[test]
    fn the_time_before_a_stage_is_published_does_not_count() {
        let old = first();
        let stored = old.clone().advanced(&policy("a"), START).unwrap();
        assert!(accepts(&old, &stored.advanced(&policy("a"), START + DAY).unwrap()));
    }

    #[test]
    fn each_part_is_replaced_at_its_own_age() {
        let old = first();
        let changed = [59, 60, 90, 2500].map(|days| {
            let new = old.clone().advanced(&policy(""), START + days * DAY).unwrap();
            [new.certificates != old.certificates, new.tokens != old.tokens, new.authority != old.authority]
                .map(u8::from)
        });
        assert_eq!(changed, [[0, 0, 0], [1, 0, 0], [1, 1, 0], [1, 1, 1]]);
    }

    #[test]
    fn the_stored_form_is_stable() {
        let key = json!({"public": "a", "private": "b", "created": 1, "made_for": "c"});
        let rotating = json!({"current": key, "next": key, "previous": null, "published": 2});
        let stored =
            json!({"authority": rotating, "tokens": {"admin": rotating}, "certificates": {"router": key}});
        assert_eq!(json!(serde_json::from_str::<Keys>(&stored.to_string()).unwrap()), stored);
    }
}
