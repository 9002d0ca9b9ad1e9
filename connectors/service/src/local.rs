//! The services on this machine, by the names that `service:` uses.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use conveyor_model::Result;
use futures::StreamExt as _;
use parking_lot::Mutex;
use serde_json::json;

use crate::contract::Description;
use crate::failure::unavailable;
use crate::settings::{Config, Grpc, invalid};
use crate::{Service, flight};

/// The ports that are scanned unless `DISCOVERY_PORTS` names others.
pub const DEFAULT_PORTS: RangeInclusive<u16> = 50051..=50060;

/// Time for a service to describe itself.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// Ports that are asked at a time.
const AT_A_TIME: usize = 32;

/// `None` in a process without a sidecar.
static TABLE: Mutex<Option<BTreeMap<String, Vec<String>>>> = Mutex::new(None);

/// Sets the `host:port` of each instance, by the service's name. Once it has been called, connectors do not scan ports themselves.
pub fn publish(services: BTreeMap<String, Vec<String>>) {
    *TABLE.lock() = Some(services);
}

/// Asks what listens at `host:port`, without TLS or a token. `None` unless it answers `conveyor.describe`.
pub async fn identify(address: &str) -> Option<Description> {
    let service = Service::new(Config::parse::<Grpc>(&json!({"endpoint": address})).ok()?);
    let lease = service.pool.unchecked(address).ok()?;
    tokio::time::timeout(ANSWER_WITHIN, flight::client::describe(&lease, None, None)).await.ok()?.ok()
}

/// The sidecar's addresses for this name; `None` without a sidecar.
pub(crate) fn published(name: &str) -> Option<Result<Vec<String>>> {
    let found = TABLE.lock().as_ref()?.get(name).cloned().filter(|addresses| !addresses.is_empty());
    Some(found.ok_or_else(|| {
        unavailable(format!("the sidecar has found no service `{name}`"))
            .help("start it on one of the sidecar's `DISCOVERY_PORTS`, and register it if it is plain gRPC; `conveyorctl get services` lists those found")
    }))
}

/// The addresses at which a service of this name listens now.
pub(crate) async fn scan(name: &str) -> Result<Vec<String>> {
    let registered = crate::plain::registered().into_iter().filter(|service| service.name == name);
    let registered: Vec<_> = registered.map(|service| service.address.to_string()).collect();
    if !registered.is_empty() {
        return Ok(registered);
    }
    let ports = std::env::var("DISCOVERY_PORTS").map_or(Ok(DEFAULT_PORTS), |text| ports(&text))?;
    let ask = |port: u16| async move {
        let address = format!("127.0.0.1:{port}");
        Some((identify(&address).await?.name, address))
    };
    let answers: Vec<_> = futures::stream::iter(ports.clone()).map(ask).buffered(AT_A_TIME).collect().await;
    let (found, others): (Vec<_>, Vec<_>) = answers.into_iter().flatten().partition(|(its, _)| its == name);
    if found.is_empty() {
        let others: String =
            others.iter().map(|(its, address)| format!("; `{its}` is at {address}")).collect();
        let (first, last) = ports.into_inner();
        return Err(unavailable(format!(
            "no service `{name}` listens on 127.0.0.1, ports {first}-{last}{others}"
        ))
        .help(
            "start it on one of these ports, set `DISCOVERY_PORTS`, or give `endpoint` instead of `service`; a plain gRPC service has a name only if it registers",
        ));
    }
    Ok(found.into_iter().map(|(_, address)| address).collect())
}

/// Parses `50051` or `50051-50060`.
fn ports(text: &str) -> Result<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.trim().parse(), last.trim().parse()) {
        (Ok(first), Ok(last)) if first <= last => Ok(first..=last),
        _ => Err(invalid(format!("`DISCOVERY_PORTS` is `{text}`, which is not a range of ports"))
            .help("write it like `50051-50060`")),
    }
}
