//! `ServiceRegistry`: services on this machine announce their name and port, and keep a lease by heartbeats.

mod groups;
mod watch;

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
    RegisterResponse, RegisteredService, RouterCommand, ServiceEvent, ServiceHealth, ServiceMetadata,
    WatchServicesRequest,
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
    member: Option<groups::Member>,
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

    fn has_labels(&self, wanted: &BTreeMap<String, String>) -> bool {
        wanted.iter().all(|(name, value)| self.metadata.labels.get(name) == Some(value))
    }

    /// The group that it has joined, or else the one that it has registered with.
    fn group(&self) -> &str {
        self.member.as_ref().map_or(&self.identity.group_id, |member| &member.group)
    }

    /// In ascending order.
    fn partitions(&self) -> Vec<u32> {
        self.member.iter().flat_map(|member| &member.held).copied().collect()
    }

    fn listed(&self) -> RegisteredService {
        RegisteredService {
            identity: Some(ServiceIdentity { group_id: self.group().to_owned(), ..self.identity.clone() }),
            endpoint: self.endpoint(),
            metadata: Some(self.metadata.clone()),
            health: Some(ServiceHealth { status: self.health.into(), ..ServiceHealth::default() }),
            assigned_partitions: self.partitions(),
            ..RegisteredService::default()
        }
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

/// `told` is the generation of the last assignment that was sent on this stream.
fn renew(request: &HeartbeatRequest, told: &mut u64) -> HeartbeatResponse {
    let id = if request.service_id.is_empty() { &request.registration_id } else { &request.service_id };
    let mut services = current();
    let Some(entry) = services.get_mut(id) else { return HeartbeatResponse::default() };
    entry.renewed = Instant::now();
    entry.health = request.health.as_ref().map_or(entry.health, ServiceHealth::status);
    let next_heartbeat_deadline = entry.lease.try_into().ok();
    let assign = groups::claim(&mut services, id)
        .filter(|assign| assign.generation != *told && !assign.partitions.is_empty());
    let mut commands = Vec::new();
    if let Some(assign) = assign {
        *told = assign.generation;
        commands.push(RouterCommand { assign: Some(assign), ..RouterCommand::default() });
    }
    HeartbeatResponse { acknowledged: true, next_heartbeat_deadline, commands }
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
        // A service that registers again may still be reading its partitions.
        let member = services.remove(&id).and_then(|entry| entry.member);
        services.insert(
            id.clone(),
            Entry { identity, address, metadata, health, lease, renewed: Instant::now(), member },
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
        let mut told = 0;
        Ok(Response::new(request.into_inner().map_ok(move |request| renew(&request, &mut told)).boxed()))
    }

    async fn list_services(
        &self,
        request: Request<ListServicesRequest>,
    ) -> Result<Response<ListServicesResponse>, Status> {
        let request = request.into_inner();
        let is_wanted = |entry: &&Entry| {
            entry.is_of(request.type_filter())
                && (request.include_unhealthy || entry.is_usable())
                && entry.has_labels(&request.label_selector)
        };
        Ok(Response::new(ListServicesResponse {
            services: current().values().filter(is_wanted).map(Entry::listed).collect(),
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
                && (request.group_id.is_empty() || request.group_id == entry.group())
        };
        let listed = |(id, entry): (&String, &Entry)| EndpointInfo {
            service_id: id.clone(),
            endpoint: entry.endpoint(),
            weight: entry.metadata.weight,
            health: entry.health.into(),
            assigned_partitions: entry.partitions(),
        };
        Ok(Response::new(GetServiceEndpointsResponse {
            endpoints: current().iter().filter(is_wanted).map(listed).collect(),
        }))
    }

    async fn watch_services(
        &self,
        request: Request<WatchServicesRequest>,
    ) -> Result<Response<Self::WatchServicesStream>, Status> {
        Ok(Response::new(watch::events(request.into_inner())))
    }

    async fn join_group(
        &self,
        request: Request<JoinGroupRequest>,
    ) -> Result<Response<JoinGroupResponse>, Status> {
        groups::join(request.into_inner()).map(Response::new)
    }

    async fn leave_group(
        &self,
        request: Request<LeaveGroupRequest>,
    ) -> Result<Response<LeaveGroupResponse>, Status> {
        Ok(Response::new(groups::leave(request.get_ref())))
    }
}

#[cfg(test)]
mod tests {
    use super::super::wire::registry::EventType;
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
            renew(
                &HeartbeatRequest { service_id: "geo-1".into(), health, ..HeartbeatRequest::default() },
                &mut 0,
            )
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
        // In the same test, because the registrations are global.
        a_watcher_sees_partitions_pass_from_one_member_to_the_next().await;
    }

    async fn a_watcher_sees_partitions_pass_from_one_member_to_the_next() {
        let add = async |id: &str| {
            let mut request = register("");
            request.get_mut().identity.as_mut().unwrap().service_id = id.into();
            Registrations.register(request).await.unwrap();
        };
        let join = |id: &str, group: &str, wanted: &[u32]| {
            let (service_id, group_id, partition_preferences) = (id.into(), group.into(), wanted.to_vec());
            let request =
                JoinGroupRequest { service_id, group_id, partition_preferences, stage_id: String::new() };
            groups::join(request).map(|joined| joined.assigned_partitions).map_err(|status| status.code())
        };
        let mut told = 0;
        let mut beat = |status: HealthStatus| -> Vec<Vec<u32>> {
            let health = Some(ServiceHealth { status: status.into(), ..ServiceHealth::default() });
            let request = HeartbeatRequest { service_id: "b".into(), health, ..HeartbeatRequest::default() };
            renew(&request, &mut told)
                .commands
                .into_iter()
                .map(|command| command.assign.unwrap().partitions)
                .collect()
        };
        let mut events = watch::events(WatchServicesRequest::default());
        let mut expect = async |kind: EventType, id: &str| {
            let event = tokio::time::timeout(LEASE.1, events.next()).await.unwrap().unwrap().unwrap();
            assert_eq!(event.event_type(), kind);
            assert_eq!(event.service.unwrap().identity.unwrap().service_id, id);
        };
        assert_eq!(join("a", "g", &[0]), Err(tonic::Code::NotFound));
        add("a").await;
        add("b").await;
        assert_eq!((join("a", "g", &[1, 0]), join("b", "g", &[1, 2])), (Ok(vec![0, 1]), Ok(vec![2])));
        assert_eq!(join("a", "other", &[]), Err(tonic::Code::FailedPrecondition));
        expect(EventType::Added, "a").await;
        expect(EventType::Added, "b").await;
        add("a").await;
        assert_eq!(beat(HealthStatus::Healthy), [[2]]);
        assert!(beat(HealthStatus::Degraded).is_empty());
        expect(EventType::HealthChanged, "b").await;

        let leave = LeaveGroupRequest { service_id: "a".into(), group_id: "g".into(), graceful: true };
        assert!(groups::leave(&leave).success && !groups::leave(&leave).success);
        expect(EventType::Modified, "a").await;
        expect(EventType::PartitionsRevoked, "a").await;
        assert_eq!(beat(HealthStatus::Degraded), [[1, 2]]);
        expect(EventType::PartitionsAssigned, "b").await;
        let sinks =
            WatchServicesRequest { type_filter: ServiceType::Sink.into(), ..WatchServicesRequest::default() };
        assert!(tokio::time::timeout(LEASE.0, watch::events(sinks).next()).await.is_err());
        expect(EventType::Removed, "a").await;
        expect(EventType::Removed, "b").await;
    }
}
