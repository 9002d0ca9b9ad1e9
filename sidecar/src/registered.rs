//! Adds the services that have registered themselves to those that discovery has found.

use conveyor_connector_service::plain::{Registered, registered};
use conveyor_proto::v1::FoundService;

/// The scanned and the registered services.
pub(crate) fn with_registered(scanned: Vec<FoundService>) -> Vec<FoundService> {
    merged(scanned, registered())
}

/// A registration replaces what a scan found at its address, unless that has a name of its own.
fn merged(mut all: Vec<FoundService>, registered: Vec<Registered>) -> Vec<FoundService> {
    for Registered { name, kind, version, address } in registered {
        let address = address.to_string();
        all.retain(|found| found.address != address || !found.name.is_empty());
        if !all.iter().any(|found| found.address == address && found.name == name) {
            let (protocol, kind) = ("grpc".to_owned(), kind.to_owned());
            all.push(FoundService { address, protocol, name, kind, version, ..FoundService::default() });
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registration_names_the_service_at_its_address() {
        let scanned =
            |port: u16| FoundService { address: format!("127.0.0.1:{port}"), ..FoundService::default() };
        let geo = |port: u16| Registered {
            name: "geo".into(),
            kind: "lookup",
            version: String::new(),
            address: ([127, 0, 0, 1], port).into(),
        };
        let all = merged(vec![scanned(1), scanned(2)], vec![geo(2), geo(2), geo(3)]);
        let listed: Vec<_> = all.iter().map(|found| format!("{} {}", found.address, found.name)).collect();
        assert_eq!(listed, ["127.0.0.1:1 ", "127.0.0.1:2 geo", "127.0.0.1:3 geo"]);
    }
}
