//! `ServiceRegistry`: services on this machine announce their name and port, and keep a lease by heartbeats.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use parking_lot::{Mutex, MutexGuard};
use prost::Message as _;
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};

use super::push::CREDITS;
use super::wire::common::{Endpoint, HealthStatus, ServiceIdentity, ServiceType};
use super::wire::registry::service_registry_server::ServiceRegistry;
use super::wire::registry::{
    DeregisterRequest, DeregisterResponse, EndpointInfo, GetServiceEndpointsRequest,
    GetServiceEndpointsResponse, HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse,
    LeaveGroupRequest, LeaveGroupResponse, ListServicesRequest, ListServicesResponse, RegisterRequest,
    RegisterResponse, RegisteredService, ServiceEvent, ServiceHealth, ServiceMetadata, WatchServicesRequest,
};

/// The most registrations, and the largest one. More are refused.
const MAX_SERVICES: usize = 256;
const MAX_BYTES: usize = 8 << 10;
/// A lease lasts three heartbeat intervals, within these limits.
const LEASE: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(3600));

/// By `service_id`.
static SERVICES: Mutex<BTreeMap<String, Entry>> = Mutex::new(BTreeMap::new());

struct Entry {
    identity: ServiceIdentity,
    address: SocketAddr,
    metadata: ServiceMetadata,
    health: HealthStatus,
    lease: Duration,
    renewed: Instant,
}

/// A registered service that is not unhealthy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Registered {
    /// What manifests call it.
    pub name: String,
    /// `source`, `transform`, `lookup`, `sink`, or empty.
    pub kind: &'static str,
    /// Its own version.
    pub version: String,
    /// On loopback. The port is 0 for a source that only pushes.
    pub address: SocketAddr,
}

/// The server. All servers of a process share their registrations.
#[derive(Debug, Clone, Copy)]
pub struct Registrations;

/// The services that have registered with this process.
pub fn registered() -> Vec<Registered> {
    let listed = |entry: &Entry| Registered {
        name: entry.identity.name.clone(),
        kind: match entry.identity.service_type() {
            ServiceType::Source => "source",
            ServiceType::Transform => "transform",
            ServiceType::Lookup => "lookup",
            ServiceType::Sink => "sink",
            ServiceType::Unspecified => "",
        },
        version: entry.identity.version.clone(),
        address: entry.address,
    };
    current().values().filter(|entry| entry.is_usable()).map(listed).collect()
}

/// The name of the service with this id.
pub(super) fn name_of(service_id: &str) -> Option<String> {
    current().get(service_id).map(|entry| entry.identity.name.clone())
}

/// The registrations whose lease has not expired.
fn current() -> MutexGuard<'static, BTreeMap<String, Entry>> {
    let mut services = SERVICES.lock();
    services.retain(|_, entry| entry.renewed.elapsed() < entry.lease);
    services
}

impl Entry {
    fn is_usable(&self) -> bool {
        self.health != HealthStatus::Unhealthy
    }

    fn is_of(&self, wanted: ServiceType) -> bool {
        [ServiceType::Unspecified, self.identity.service_type()].contains(&wanted)
    }

    fn endpoint(&self) -> Option<Endpoint> {
        Some(Endpoint {
            host: self.address.ip().to_string(),
            port: self.address.port().into(),
            use_tls: false,
        })
    }
}

/// Rows and secrets go to a named service without TLS, so it must be on this machine.
fn local_address(endpoint: &Endpoint) -> Result<SocketAddr, Status> {
    let ip = match endpoint.host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(ip) if ip.is_loopback() => Some(ip),
        Ok(ip) if !ip.is_unspecified() => None,
        Err(_) if !["", "localhost"].contains(&endpoint.host.as_str()) => None,
        _ => Some(Ipv4Addr::LOCALHOST.into()),
    };
    match (ip, u16::try_from(endpoint.port)) {
        (Some(ip), Ok(port)) if !endpoint.use_tls => Ok(SocketAddr::new(ip, port)),
        _ => Err(Status::invalid_argument(
            "a sidecar registers only services on its own machine, without TLS: give the host 127.0.0.1 and a port, \
             or name the service in manifests by `endpoint`",
        )),
    }
}

fn renew(request: &HeartbeatRequest) -> HeartbeatResponse {
    let id = if request.service_id.is_empty() { &request.registration_id } else { &request.service_id };
    let mut services = current();
    let Some(entry) = services.get_mut(id) else { return HeartbeatResponse::default() };
    entry.renewed = Instant::now();
    entry.health = request.health.as_ref().map_or(entry.health, ServiceHealth::status);
    HeartbeatResponse {
        acknowledged: true,
        next_heartbeat_deadline: entry.lease.try_into().ok(),
        commands: Vec::new(),
    }
}

fn no_groups() -> Status {
    Status::unimplemented("there are no groups: register each instance under the same name")
}

#[async_trait]
impl ServiceRegistry for Registrations {
    type HeartbeatStream = BoxStream<'static, Result<HeartbeatResponse, Status>>;
    type WatchServicesStream = BoxStream<'static, Result<ServiceEvent, Status>>;

    async fn register(
        &self,
        request: Request<RegisterRequest>,
    ) -> Result<Response<RegisterResponse>, Status> {
        let request = request.into_inner();
        if request.encoded_len() > MAX_BYTES {
            return Err(Status::invalid_argument(format!(
                "a registration may have at most {MAX_BYTES} bytes"
            )));
        }
        let identity = request.identity.filter(|identity| !identity.name.is_empty());
        let identity = identity.ok_or_else(|| Status::invalid_argument("`identity.name` is missing"))?;
        let address = local_address(&request.endpoint.unwrap_or_default())?;
        let interval = request.heartbeat_interval.and_then(|interval| Duration::try_from(interval).ok());
        let lease = interval.unwrap_or_default().saturating_mul(3).clamp(LEASE.0, LEASE.1);
        let id = match identity.service_id.as_str() {
            "" => format!("{}@{address}", identity.name),
            id => id.to_owned(),
        };
        let mut services = current();
        if services.len() >= MAX_SERVICES && !services.contains_key(&id) {
            return Err(Status::resource_exhausted(format!(
                "{MAX_SERVICES} services are registered already"
            )));
        }
        let (metadata, health) = (request.metadata.unwrap_or_default(), HealthStatus::Healthy);
        services.insert(
            id.clone(),
            Entry { identity, address, metadata, health, lease, renewed: Instant::now() },
        );
        Ok(Response::new(RegisterResponse {
            success: true,
            registration_id: id.clone(),
            lease_id: id,
            lease_ttl: lease.try_into().ok(),
            initial_credits: CREDITS,
        }))
    }

    async fn deregister(
        &self,
        request: Request<DeregisterRequest>,
    ) -> Result<Response<DeregisterResponse>, Status> {
        let request = request.into_inner();
        let id = if request.service_id.is_empty() { request.registration_id } else { request.service_id };
        Ok(Response::new(DeregisterResponse { success: current().remove(&id).is_some(), pending_records: 0 }))
    }

    async fn heartbeat(
        &self,
        request: Request<Streaming<HeartbeatRequest>>,
    ) -> Result<Response<Self::HeartbeatStream>, Status> {
        Ok(Response::new(request.into_inner().map_ok(|request| renew(&request)).boxed()))
    }

    async fn list_services(
        &self,
        request: Request<ListServicesRequest>,
    ) -> Result<Response<ListServicesResponse>, Status> {
        let request = request.into_inner();
        let is_wanted = |entry: &&Entry| {
            entry.is_of(request.type_filter())
                && (request.include_unhealthy || entry.is_usable())
                && request
                    .label_selector
                    .iter()
                    .all(|(name, value)| entry.metadata.labels.get(name) == Some(value))
        };
        let listed = |entry: &Entry| RegisteredService {
            identity: Some(entry.identity.clone()),
            endpoint: entry.endpoint(),
            metadata: Some(entry.metadata.clone()),
            health: Some(ServiceHealth { status: entry.health.into(), ..ServiceHealth::default() }),
            ..RegisteredService::default()
        };
        Ok(Response::new(ListServicesResponse {
            services: current().values().filter(is_wanted).map(listed).collect(),
        }))
    }

    async fn get_service_endpoints(
        &self,
        request: Request<GetServiceEndpointsRequest>,
    ) -> Result<Response<GetServiceEndpointsResponse>, Status> {
        let request = request.into_inner();
        let is_wanted = |(_, entry): &(&String, &Entry)| {
            entry.identity.name == request.service_name
                && entry.is_of(request.service_type())
                && (request.group_id.is_empty() || request.group_id == entry.identity.group_id)
        };
        let listed = |(id, entry): (&String, &Entry)| EndpointInfo {
            service_id: id.clone(),
            endpoint: entry.endpoint(),
            weight: entry.metadata.weight,
            health: entry.health.into(),
            assigned_partitions: Vec::new(),
        };
        Ok(Response::new(GetServiceEndpointsResponse {
            endpoints: current().iter().filter(is_wanted).map(listed).collect(),
        }))
    }

    async fn watch_services(
        &self,
        _: Request<WatchServicesRequest>,
    ) -> Result<Response<Self::WatchServicesStream>, Status> {
        Err(Status::unimplemented("poll ListServices instead"))
    }

    async fn join_group(&self, _: Request<JoinGroupRequest>) -> Result<Response<JoinGroupResponse>, Status> {
        Err(no_groups())
    }

    async fn leave_group(
        &self,
        _: Request<LeaveGroupRequest>,
    ) -> Result<Response<LeaveGroupResponse>, Status> {
        Err(no_groups())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn register(host: &str) -> Request<RegisterRequest> {
        let identity =
            ServiceIdentity { service_id: "geo-1".into(), name: "geo".into(), ..ServiceIdentity::default() };
        let endpoint = Endpoint { host: host.into(), port: 1, use_tls: false };
        Request::new(RegisterRequest {
            identity: Some(identity),
            endpoint: Some(endpoint),
            ..RegisterRequest::default()
        })
    }

    /// Time is paused.
    #[tokio::test(start_paused = true)]
    async fn a_local_service_is_listed_while_it_is_healthy_and_renews_its_lease() {
        let beat = |status: HealthStatus| {
            let health = Some(ServiceHealth { status: status.into(), ..ServiceHealth::default() });
            renew(&HeartbeatRequest { service_id: "geo-1".into(), health, ..HeartbeatRequest::default() })
                .acknowledged
        };
        let refused = Registrations.register(register("geo.example")).await.unwrap_err();
        assert_eq!(refused.code(), tonic::Code::InvalidArgument);
        Registrations.register(register("0.0.0.0")).await.unwrap();
        assert_eq!(registered()[0].address.to_string(), "127.0.0.1:1");
        assert!(beat(HealthStatus::Unhealthy) && registered().is_empty());
        for _ in 0..3 {
            tokio::time::advance(LEASE.0 / 2).await;
            assert!(beat(HealthStatus::Healthy));
        }
        assert_eq!(name_of("geo-1").as_deref(), Some("geo"));
        tokio::time::advance(LEASE.0).await;
        assert!(registered().is_empty() && !beat(HealthStatus::Healthy));
    }
}
