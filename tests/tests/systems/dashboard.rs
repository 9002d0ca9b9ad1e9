//! Runs the browser tests of `dashboard/e2e`, and checks the dashboard's copy of the OpenAPI document.

use std::net::TcpListener;
use std::process::Command;

use conveyor_tests::cluster::{Cluster, Options};
use conveyor_tests::failure::succeed;
use conveyor_tests::workspace::root;
use conveyor_tests::{binary, sample};

/// Runs the Playwright tests whose paths contain `name`.
fn playwright(name: &str, settings: &[(&str, String)]) -> anyhow::Result<()> {
    let folder = root().join("dashboard");
    // Each of these tests may run in a process of its own.
    succeed(Command::new("flock").arg(&folder).arg(folder.join("e2e/install")))?;
    let output = succeed(
        Command::new("npm")
            .args(["test", "--", &format!("e2e/{name}"), &format!("--output=.test-results/{name}")])
            .env("CONVEYORCTL", binary::conveyorctl()?)
            .envs(settings.iter().cloned())
            .current_dir(folder),
    )?;
    println!("{}", String::from_utf8_lossy(&output.stdout));
    Ok(())
}

#[test]
fn the_openapi_copy_is_current() {
    let path = root().join("dashboard/openapi.json");
    let current = conveyor_router::rest::document().to_pretty_json().expect("the document is JSON") + "\n";
    if std::env::var_os("OPENAPI_UPDATE").is_some() {
        std::fs::write(&path, &current).expect("the copy can be written");
    }
    assert!(
        std::fs::read_to_string(&path).expect("the copy can be read") == current,
        "the API has changed: run this test with OPENAPI_UPDATE=1, then `npm run generate` in dashboard/"
    );
}

#[test]
fn every_page_works_behind_a_proxy_and_survives_a_killed_leader() -> anyhow::Result<()> {
    let work = tempfile::tempdir()?;
    // Something for the sidecars to discover.
    let service = TcpListener::bind("127.0.0.1:0")?;
    let settings = vec![("DISCOVERY_PORTS".to_owned(), format!("{0}-{0}", service.local_addr()?.port()))];
    std::thread::spawn(move || service.incoming().for_each(drop));
    let cluster = Cluster::start(&Options { sidecars: 2, settings, ..Options::default() }, work.path())?;
    cluster.apply(&root().join("dashboard/e2e/load.yaml"))?;
    let pids: Vec<_> = cluster.routers.iter().map(|r| r.id().expect("it runs").to_string()).collect();
    let settings = [
        ("CONVEYOR_ENDPOINT", cluster.endpoints().join(",")),
        ("CONVEYOR_CA", cluster.cert("ca.crt").display().to_string()),
        ("CONVEYOR_TOKEN_FILE", cluster.cert("admin.token").display().to_string()),
        ("ROUTER_PIDS", pids.join(",")),
        // Each audit by axe takes seconds. The other tests of this module always have theirs.
        ("AXE", if sample::is_full() { "on" } else { "off" }.to_owned()),
    ];
    playwright("cluster", &settings).inspect_err(|_| println!("{}", cluster.logs()))
}

#[test]
fn a_new_user_repairs_the_example_in_the_browser() -> anyhow::Result<()> {
    playwright("walk-through", &[])
}

#[test]
fn values_are_shown_exactly() -> anyhow::Result<()> {
    playwright("units", &[])
}

#[test]
fn many_rows_are_corrected_in_the_browser() -> anyhow::Result<()> {
    playwright("repair", &[])
}
