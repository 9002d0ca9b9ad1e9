//! Which sidecars may run a stage.

use super::*;

fn sidecar(id: &str, services: &[(&str, u16)]) -> Sidecar {
    let found = |(name, port): &(&str, u16)| v1::FoundService {
        address: format!("127.0.0.1:{port}"),
        name: (*name).to_owned(),
        ..v1::FoundService::default()
    };
    Sidecar {
        search: None,
        confirmed: true,
        hello: v1::SidecarHello {
            sidecar: id.into(),
            lookups: vec!["svc".into()],
            discovery_ports: Some(v1::PortRange { first: 10, last: 19 }),
            ..v1::SidecarHello::default()
        },
        session: Some(1),
        expires_us: 0,
        draining: false,
        drained: false,
        running: BTreeSet::new(),
        resident_bytes: 0,
        cpu_cores: None,
        services: services.iter().map(found).collect(),
    }
}

/// The allowed sidecars, or what is missing.
fn place(services: &[ServiceRef], sidecars: &[&Sidecar]) -> String {
    let needs: Vec<_> =
        services.iter().map(|s| Need { connector: "svc".into(), service: s.clone() }).collect();
    allowed(&needs, sidecars).map_or_else(|why| why, |ids| Vec::from_iter(ids).join(" "))
}

fn named(name: &str) -> ServiceRef {
    ServiceRef::Named(name.into())
}

fn at(endpoint: &str) -> ServiceRef {
    ServiceRef::Endpoints(vec![endpoint.into()])
}

#[test]
fn a_stage_goes_to_the_sidecars_that_report_its_service() {
    let (a, b, c) =
        (sidecar("a", &[("x", 10)]), sidecar("b", &[("x", 11), ("y", 10)]), sidecar("c", &[("z", 12)]));
    let all = [&a, &b, &c];
    assert_eq!(place(&[named("x")], &all), "a b");
    assert_eq!(place(&[named("x"), named("y")], &all), "b");
    assert_eq!(place(&[at("localhost:12")], &all), "c");
    for anywhere in ["elsewhere:12", "127.0.0.1:20"] {
        assert_eq!(place(&[at(anywhere)], &all), "a b c");
    }
    for (services, why) in [
        (vec![named("w")], "the service w, which no attached sidecar reports"),
        (vec![named("w")], "a plain gRPC service has a name only if it registers"),
        (vec![at("127.0.0.1:13")], "the service at 127.0.0.1:13, which no attached sidecar reports"),
        (vec![at("127.0.0.1:10")], "different ones there (x, y)"),
        (vec![named("y"), named("z")], "they are on different ones"),
    ] {
        assert!(place(&services, &all).contains(why), "{}", place(&services, &all));
    }
}

#[test]
fn a_limited_sidecar_runs_only_its_own_services() {
    let (mut own, general) = (sidecar("own", &[("x", 10)]), sidecar("general", &[]));
    own.hello.only_services = true;
    assert_eq!(place(&[named("x")], &[&own, &general]), "own");
    assert_eq!(place(&[], &[&own, &general]), "general");
    assert_eq!(place(&[at("elsewhere:10")], &[&own, &general]), "general");
    assert!(place(&[], &[&own]).contains("without --only-services"));
}

#[test]
fn a_process_needs_the_flag_and_a_command_is_never_started() {
    let (mut with, without) = (sidecar("with", &[]), sidecar("without", &[]));
    with.hello.starts_processes = true;
    let process = |arbitrary| [ServiceRef::Process { arbitrary }];
    assert_eq!(place(&process(false), &[&with, &without]), "with");
    assert!(place(&process(false), &[&without]).contains("--allow-python"));
    assert!(place(&process(true), &[&with, &without]).contains("a cluster never starts"));
}

#[test]
fn rows_are_not_asked_of_a_sidecar_that_is_older_or_limited_to_its_services() {
    let [older, mut limited, mut able] = ["older", "limited", "able"].map(|id| sidecar(id, &[]));
    (limited.hello.serves_rows, limited.hello.only_services, able.hello.serves_rows) = (true, true, true);
    let required = rows::Requirements::default();
    assert_eq!(required.hosts(vec![&older, &limited, &able]), Ok(["able".to_owned()].into()));
    let missing = required.hosts(vec![&older, &limited]).unwrap_err();
    assert_eq!(missing, "an attached sidecar of the routers' release");
}
