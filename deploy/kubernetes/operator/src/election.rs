//! Leader election on a Lease. Each candidate measures time on its own clock, so clocks need not agree.

use std::time::Duration;

use conveyor_model::{Error, Result};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout_at};

use crate::codes;
use crate::conditions::timestamp;
use crate::context::Context;
use crate::kubernetes::{Kind, MANAGER, text};

/// One candidate.
pub(crate) struct Election<'a> {
    context: &'a Context,
    duration: Duration,
    /// The Lease's spec, and when it was first seen.
    seen: (Value, Instant),
    /// When the last successful attempt began.
    renewed: Instant,
}

impl<'a> Election<'a> {
    pub(crate) fn new(context: &'a Context) -> Self {
        let (duration, now) = (Duration::from_secs(context.settings.lease_seconds.into()), Instant::now());
        Self { context, duration, seen: (Value::Null, now), renewed: now }
    }

    /// Returns once this candidate holds the Lease.
    pub(crate) async fn acquire(&mut self) {
        loop {
            match self.attempt().await {
                Ok(true) => return,
                Err(error) if error.code() != codes::KUBERNETES_CONFLICT => {
                    tracing::warn!("leader election: {error}")
                }
                _ => {}
            }
            sleep(self.duration / 8).await;
        }
    }

    /// Renews the Lease. If that fails, returns well before another candidate may take it.
    pub(crate) async fn hold(&mut self) -> Error {
        loop {
            let deadline = self.renewed + self.duration * 2 / 3;
            let renew = async {
                sleep(self.duration / 8).await;
                self.acquire().await;
            };
            if timeout_at(deadline, renew).await.is_err() {
                return Error::runtime(
                    codes::OPERATOR_LEASE_LOST,
                    "the operator could not renew its Lease, and stops leading",
                )
                .help("if this repeats, check the API server's latency, or raise --lease-seconds");
            }
        }
    }

    /// Lets another candidate take over at once.
    pub(crate) async fn release(&self) -> Result<()> {
        let Context { kube, settings } = self.context;
        if let Some(mut lease) = kube.get(Kind::LEASE, &settings.namespace, MANAGER).await?
            && lease["spec"]["holderIdentity"].take() == settings.pod
        {
            kube.replace(Kind::LEASE, lease).await?;
        }
        Ok(())
    }

    async fn attempt(&mut self) -> Result<bool> {
        let (Context { kube, settings }, began) = (self.context, Instant::now());
        let spec = json!({
            "holderIdentity": settings.pod,
            "leaseDurationSeconds": settings.lease_seconds,
            "renewTime": timestamp(self.context.now()).replace('Z', ".000000Z"),
        });
        if let Some(lease) = kube.get(Kind::LEASE, &settings.namespace, MANAGER).await? {
            if self.seen.0 != lease["spec"] {
                self.seen = (lease["spec"].clone(), Instant::now());
            }
            if !may_take(&lease["spec"], &settings.pod, self.seen.1.elapsed()) {
                return Ok(false);
            }
            kube.replace(Kind::LEASE, json!({"metadata": lease["metadata"], "spec": spec})).await?;
        } else {
            kube.create(
                Kind::LEASE,
                json!({"metadata": {"namespace": settings.namespace, "name": MANAGER}, "spec": spec}),
            )
            .await?;
        }
        self.renewed = began;
        Ok(true)
    }
}

fn may_take(lease: &Value, candidate: &str, unchanged: Duration) -> bool {
    ["", candidate].contains(&text(&lease["holderIdentity"]))
        || Some(unchanged.as_secs()) >= lease["leaseDurationSeconds"].as_u64()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lease_of_another_is_taken_only_after_its_duration() {
        let taken = [(Some("a"), 0), (None, 0), (Some("b"), 14), (Some("b"), 15)].map(|(holder, seconds)| {
            may_take(
                &json!({"holderIdentity": holder, "leaseDurationSeconds": 15}),
                "a",
                Duration::from_secs(seconds),
            )
        });
        assert_eq!(taken, [true, true, false, true]);
    }
}
