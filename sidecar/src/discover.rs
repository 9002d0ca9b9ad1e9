//! Service discovery: probes local ports and identifies what is listening.
//!
//! A service is identified by `conveyor.describe`, by gRPC reflection or by listing its flights; any other open port is `tcp`.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::time::Duration;

use conveyor_connector_service::local;
use conveyor_proto::v1::FoundService;
use futures::StreamExt;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

/// Ports that are tried per second, which sets the interval between scans: from one to ten seconds.
const PORTS_PER_SECOND: u64 = 100;
/// An open port is asked what it is in every scan with this period.
const ASK_EVERY: u32 = 10;
/// A newly opened port is also asked in this many scans until it names its kind, since it may still be starting.
const ASK_AT_FIRST: u32 = 3;
/// Times in a row that a service may fail to describe itself before it counts as something else. A busy one may be slow.
const MAX_MISSES: u32 = 5;
/// Time for a port to take a connection.
const CONNECT_WITHIN: Duration = Duration::from_millis(200);
/// Time for a service to say what it is.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// Ports tried at a time.
const AT_A_TIME: usize = 32;
/// Maximum names recorded per service.
const MAX_NAMES: usize = 64;
/// Maximum characters of each text that a service reports, since every heartbeat repeats them.
const MAX_CHARS: usize = 200;
/// What Arrow Flight is called in reflection.
const FLIGHT: &str = "arrow.flight.protocol.FlightService";
/// The kind of each plain gRPC service.
const PLAIN: [(&str, &str); 4] = [
    ("conveyor_etl.source.SourceService", "source"),
    ("conveyor_etl.transform.TransformService", "transform"),
    ("conveyor_etl.lookup.LookupService", "lookup"),
    ("conveyor_etl.sink.SinkService", "sink"),
];

/// A port that has been open in consecutive scans.
#[derive(Clone)]
struct Open {
    found: FoundService,
    scans: u32,
    misses: u32,
}

/// Scans the ports periodically and publishes the results, until there are no receivers.
pub(crate) async fn scan_periodically(
    ports: RangeInclusive<u16>,
    own: SocketAddr,
    found: watch::Sender<Vec<FoundService>>,
) {
    let seconds = (ports.len() as u64).div_ceil(PORTS_PER_SECOND).clamp(1, 10);
    let mut ticks = interval(Duration::from_secs(seconds));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut open = BTreeMap::new();
    loop {
        // Both are cancel-safe.
        tokio::select! {
            _ = ticks.tick() => {}
            () = found.closed() => return,
        }
        open = scan(ports.clone(), own, &open).await;
        let now = crate::registered::with_registered(open.values().map(|open| open.found.clone()).collect());
        if *found.borrow() != now {
            // Connectors must find a service by the time that the routers assign its stage.
            publish(&now);
            found.send_replace(now);
        }
    }
}

/// Tells this process's connectors where the named services are.
pub(crate) fn publish(services: &[FoundService]) {
    let mut by_name: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for service in services.iter().filter(|service| !service.name.is_empty()) {
        by_name.entry(service.name.clone()).or_default().push(service.address.clone());
    }
    local::publish(by_name);
}

/// Scans this host's ports once.
async fn scan(
    ports: RangeInclusive<u16>,
    own: SocketAddr,
    before: &BTreeMap<u16, Open>,
) -> BTreeMap<u16, Open> {
    let tries =
        ports.filter(|port| *port != own.port()).map(|port| try_port(port, before.get(&port).cloned()));
    let tried: Vec<_> = futures::stream::iter(tries).buffer_unordered(AT_A_TIME).collect().await;
    tried.into_iter().flatten().collect()
}

async fn try_port(port: u16, before: Option<Open>) -> Option<(u16, Open)> {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    drop(timeout(CONNECT_WITHIN, TcpStream::connect(address)).await.ok()?.ok()?);
    let Some(mut open) = before else {
        return Some((port, Open { found: identify(address).await, scans: 0, misses: 0 }));
    };
    open.scans = open.scans.wrapping_add(1);
    if open.scans.is_multiple_of(ASK_EVERY) || open.scans < ASK_AT_FIRST && open.found.kind.is_empty() {
        let now = identify(address).await;
        if now.kind.is_empty() && !open.found.kind.is_empty() && open.misses < MAX_MISSES {
            open.misses += 1;
        } else {
            (open.found, open.misses) = (now, 0);
        }
    }
    Some((port, open))
}

async fn identify(address: SocketAddr) -> FoundService {
    let short = |text: &str| text.chars().take(MAX_CHARS).collect::<String>();
    let found = |protocol: &str, names: Vec<String>| FoundService {
        address: address.to_string(),
        protocol: protocol.into(),
        names: names.iter().take(MAX_NAMES).map(|name| short(name)).collect(),
        ..FoundService::default()
    };
    let Some(channel) = channel(address).await else { return found("tcp", Vec::new()) };
    let services = timeout(ANSWER_WITHIN, services(&channel)).await.ok().flatten();
    let names = services.clone().unwrap_or_default();
    let has_flight = names.iter().any(|name| name == FLIGHT);
    if has_flight || names.is_empty() {
        let target = address.to_string();
        let flights = timeout(ANSWER_WITHIN, conveyor_flight::flights(channel, MAX_NAMES));
        let (described, flights) = tokio::join!(local::identify(&target), flights);
        let flights = flights.ok().flatten();
        if let Some(described) = described {
            let (name, kind, version) =
                (short(&described.name), short(&described.kind), short(&described.version));
            return FoundService {
                name,
                kind,
                version,
                ..found("arrow-flight", flights.unwrap_or_default())
            };
        }
        if has_flight || flights.is_some() {
            return found("arrow-flight", flights.unwrap_or_default());
        }
    }
    let kinds = PLAIN.iter().filter(|(service, _)| names.iter().any(|name| name == service));
    let kind = kinds.map(|(_, kind)| *kind).collect::<Vec<_>>().join(",");
    FoundService { kind, ..found(if services.is_some() { "grpc" } else { "tcp" }, names) }
}

async fn channel(address: SocketAddr) -> Option<Channel> {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).ok()?;
    let endpoint = endpoint.connect_timeout(CONNECT_WITHIN).timeout(ANSWER_WITHIN);
    timeout(ANSWER_WITHIN, endpoint.connect()).await.ok()?.ok()
}

/// Defines a function that lists a server's services with one version of reflection.
macro_rules! list_services {
    ($function:ident, $version:ident) => {
        async fn $function(channel: Channel) -> Result<Vec<String>, Status> {
            use tonic_reflection::pb::$version::ServerReflectionRequest;
            use tonic_reflection::pb::$version::server_reflection_client::ServerReflectionClient;
            use tonic_reflection::pb::$version::server_reflection_request::MessageRequest;
            use tonic_reflection::pb::$version::server_reflection_response::MessageResponse;

            let message_request = Some(MessageRequest::ListServices(String::new()));
            let request =
                tokio_stream::iter([ServerReflectionRequest { host: String::new(), message_request }]);
            let mut answers =
                ServerReflectionClient::new(channel).server_reflection_info(request).await?.into_inner();
            Ok(match answers.message().await?.and_then(|answer| answer.message_response) {
                Some(MessageResponse::ListServicesResponse(list)) => {
                    list.service.into_iter().map(|s| s.name).collect()
                }
                _ => Vec::new(),
            })
        }
    };
}

list_services!(list_v1, v1);
list_services!(list_v1alpha, v1alpha);

/// Names of a gRPC server's services; empty if it has no reflection. `None` if it does not answer as a gRPC server.
async fn services(channel: &Channel) -> Option<Vec<String>> {
    match list_v1(channel.clone()).await {
        Ok(names) => Some(names),
        Err(status) if status.code() == Code::Unimplemented => {
            Some(list_v1alpha(channel.clone()).await.unwrap_or_default())
        }
        Err(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use tokio::net::TcpListener;
    use tonic::service::Routes;

    use super::*;

    async fn scan_one(port: u16, before: &BTreeMap<u16, Open>) -> BTreeMap<u16, Open> {
        scan(port..=port, "127.0.0.1:1".parse().unwrap(), before).await
    }

    async fn listen() -> (TcpListener, u16) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        (listener, port)
    }

    #[tokio::test]
    async fn an_open_port_that_says_nothing_is_tcp_and_a_server_with_reflection_is_known_by_its_services() {
        let (silent, port) = listen().await;
        assert_eq!(scan_one(port, &BTreeMap::new()).await[&port].found.protocol, "tcp");
        assert!(
            scan(port..=port, silent.local_addr().unwrap(), &BTreeMap::new()).await.is_empty(),
            "its own port"
        );
        let builder = tonic_reflection::server::Builder::configure;
        for routes in
            [Routes::new(builder().build_v1().unwrap()), Routes::new(builder().build_v1alpha().unwrap())]
        {
            let (listener, port) = listen().await;
            let incoming = tokio_stream::wrappers::TcpListenerStream::new(listener);
            let serving = tokio::spawn(
                tonic::transport::Server::builder().add_routes(routes).serve_with_incoming(incoming),
            );
            let found = scan_one(port, &BTreeMap::new()).await[&port].found.clone();
            assert_eq!(found.protocol, "grpc");
            assert!(found.names.iter().any(|n| n.contains("ServerReflection")), "{found:?}");
            serving.abort();
        }
    }

    #[tokio::test]
    async fn a_server_that_implements_nothing_is_no_flight_service_and_a_known_one_is_not_forgotten_at_once()
    {
        let (listener, port) = listen().await;
        let nothing = tower::service_fn(|_| async {
            Ok::<_, Infallible>(Status::unimplemented("Method not found!").into_http::<tonic::body::Body>())
        });
        let incoming = tokio_stream::wrappers::TcpListenerStream::new(listener);
        let serving =
            tokio::spawn(tonic::transport::Server::builder().serve_with_incoming(nothing, incoming));
        assert_eq!(scan_one(port, &BTreeMap::new()).await[&port].found.protocol, "grpc");
        for (misses, kind) in [(0, "sink"), (MAX_MISSES, "")] {
            let found = FoundService { kind: "sink".into(), ..FoundService::default() };
            let before = BTreeMap::from([(port, Open { found, scans: ASK_EVERY - 1, misses })]);
            assert_eq!(scan_one(port, &before).await[&port].found.kind, kind);
        }
        serving.abort();
    }
}
