//! Probes whether a server is an Arrow Flight service, and what it offers.

use arrow_flight::flight_service_client::FlightServiceClient;
use arrow_flight::{Criteria, FlightInfo};
use tonic::Code;
use tonic::transport::Channel;

/// Up to `most` flight names (paths or commands) of a server; `None` if nothing shows that it is an Arrow Flight service.
/// Empty if the service does not list its flights, or not to anonymous clients.
pub async fn flights(channel: Channel, most: usize) -> Option<Vec<String>> {
    let mut client = FlightServiceClient::new(channel);
    let mut listed = match client.list_flights(Criteria::default()).await {
        Ok(listed) => listed.into_inner(),
        Err(status) => {
            let speaks = matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied);
            // Any gRPC server answers UNIMPLEMENTED. Arrow's C++ and Python servers add their own status to it.
            let is_arrow = status.metadata().contains_key("x-arrow-status");
            return (speaks || is_arrow).then(Vec::new);
        }
    };
    let mut names = Vec::new();
    while names.len() < most
        && let Ok(Some(flight)) = listed.message().await
    {
        names.push(name(flight));
    }
    Some(names)
}

fn name(flight: FlightInfo) -> String {
    let Some(descriptor) = flight.flight_descriptor else { return String::new() };
    if descriptor.path.is_empty() {
        String::from_utf8_lossy(&descriptor.cmd).into_owned()
    } else {
        descriptor.path.join("/")
    }
}
