//! `test-service` against correct services, and against ones that are wrong in one way.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use conveyor_tests::bounded::{self, Outcome};
use conveyor_tests::servers::free_address;
use conveyor_tests::workspace::root;
use serde_json::Value;

use super::{Services, interpreter, sunk};
use crate::rig::{Form, PATIENCE, Rig};
use crate::sdks::build_go;

/// A service of `services.py`, the only check that it fails, and a part of the reason.
const WRONG: &[(&str, &str, &str)] = &[
    ("transform:future", "describe", "`contract` is 2"),
    ("transform:unknown-kind", "describe", "`kind` is `mapper`"),
    ("transform:raises", "answer", "ValueError: seven is unlucky"),
    ("transform:empty", "answer", "done"),
    ("transform:never-done", "answer", "done"),
    ("transform:mistyped", "answer", "`twice`"),
    ("transform:missing-column", "answer", "`twice`"),
    ("transform:counts-from-one", "answer", "`_row`"),
    ("transform:drops-by-position", "answer", "`_row`"),
    ("transform:fails-and-returns", "answer", "row 6"),
    ("transform:depends-on-batch", "single-rows", "must not depend on other rows"),
    ("transform:first-batch-only", "split-request", "Read all batches"),
    ("transform:unsplit", "message-size", "`maxMessageBytes`"),
    ("lookup:other-keys", "answer", "not asked for"),
    ("source:no-position", "read", "not followed by a position"),
    ("source:ignores-position", "resume", "gives (0) where the first read gave (4)"),
    ("source:skips-a-row", "resume", "gives (5) where the first read gave (4)"),
    ("sink:forgets", "commit", "the ledger has epoch 0"),
    ("sink:one-ledger", "separate-ledgers", "one ledger for each pipeline"),
    ("sink:commits-twice", "repeated-commit", "writes its rows twice"),
    ("sink:commits-a-part", "partial-commit", "fewer rows"),
    ("effect:idle", "run", "does not implement"),
];

fn test(rig: &Rig, address: &str, flags: &[&str]) -> Outcome {
    bounded::run(rig.command(&["test-service", address]).args(flags), PATIENCE).expect("conveyorctl ends")
}

/// The names and messages of the checks with this result, in a JSON report.
fn checks(outcome: &Outcome, result: &str) -> Vec<(String, String)> {
    let report: Value = serde_json::from_str(&outcome.stdout).unwrap_or_else(|e| panic!("{e}: {outcome:?}"));
    assert_eq!(report["ok"], outcome.code == Some(0), "{outcome:?}");
    let all = report["checks"].as_array().expect("a list").iter().filter(|check| check["result"] == result);
    let text = |value: &Value| value.as_str().expect("text").to_owned();
    all.map(|check| (text(&check["name"]), text(&check["message"]))).collect()
}

/// Panics unless the service passes, and returns the names of the checks that it passed.
fn passed(rig: &Rig, address: &str, flags: &[&str]) -> String {
    let outcome = test(rig, address, &[&["--write", "--timeout", "60s", "-o", "json"], flags].concat());
    assert_eq!(outcome.code, Some(0), "{}{}", outcome.stdout, outcome.stderr);
    checks(&outcome, "passed").into_iter().map(|(name, _)| name).collect::<Vec<_>>().join(" ")
}

const TRANSFORM: &str = "describe schema answer single-rows concurrent-calls split-request message-size";
const LOOKUP: &str = "describe schema answer single-rows concurrent-calls split-request";
const LEDGER: &str =
    "describe schema empty-ledger check commit separate-ledgers repeated-commit partial-commit";

#[test]
fn each_wrong_service_fails_one_check_with_the_reason() {
    let rig = Rig::new(Form::Run, &[]);
    let services =
        Services::start(&rig, WRONG.iter().map(|(variant, ..)| *variant).chain(["transform:late"]));
    let mut wrong = Vec::new();
    for ((variant, check, reason), address) in WRONG.iter().zip(&services.addresses) {
        let outcome = test(&rig, address, &["--write", "--timeout", "60s", "-o", "json"]);
        let failed = checks(&outcome, "failed");
        let as_expected =
            matches!(&failed[..], [(name, message)] if name == check && message.contains(reason));
        if !as_expected || outcome.code != Some(1) {
            wrong.push(format!("{variant}: {:?}, {failed:?}", outcome.code));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));

    let late = test(&rig, &services.addresses[WRONG.len()], &["--timeout", "2s"]);
    assert_eq!(late.code, Some(1), "{late:?}");
    assert!(late.stdout.contains("fails ") && late.stdout.contains("has not answered within 2s"), "{late:?}");
    assert!(late.stderr.contains("service-check-failed"), "{late:?}");
}

#[test]
fn correct_services_pass() {
    let right = [
        ("transform:right", TRANSFORM),
        ("transform:picky", TRANSFORM),
        ("transform:by-position", TRANSFORM),
        ("transform:undeclared", TRANSFORM),
        ("lookup:right", LOOKUP),
        ("source:right", "describe schema read resume ack"),
        ("sink:no-ledger", "describe schema write"),
        ("sink:right", LEDGER),
        ("effect:right", "describe run"),
    ];
    let rig = Rig::new(Form::Run, &[]);
    let services = Services::start(&rig, right.map(|(variant, _)| variant));
    for ((variant, expected), address) in right.into_iter().zip(&services.addresses) {
        assert_eq!(passed(&rig, address, &[]), expected, "{variant}");
    }
}

#[test]
fn a_sink_is_written_to_only_on_request_and_usage_errors_are_no_verdict() {
    let rig = Rig::new(Form::Run, &[]);
    let services = Services::start(&rig, ["sink:no-ledger", "sink:right", "transform:needs-setting"]);
    let [plain, ledger, transform] = [0, 1, 2].map(|index| services.addresses[index].as_str());
    for sink in [plain, ledger] {
        assert!(rig.ok(&["test-service", sink]).stdout.contains("add --write to write 8 rows"));
    }
    assert_eq!(sunk(&rig), Vec::<u64>::new());
    std::fs::write(rig.path("rows.csv"), "id,note\n40,a\n41,b\n").expect("the rows");
    let said = rig.ok(&["test-service", plain, "--write", "--input", "rows.csv"]).stderr;
    assert!(said.contains("about to write 2 rows to the sink"), "{said}");
    assert_eq!(sunk(&rig), [40, 41]);

    let unused = free_address().expect("a port").to_string();
    for (address, flags, code, reason) in [
        (transform, &[][..], 2, "--set factor=VALUE"),
        (transform, &["--set", "factor=2", "--set", "other=1"], 2, "no setting `other`"),
        (transform, &["--input", "missing.csv"], 2, "missing.csv"),
        ("no-port", &[], 2, "not a host and a port"),
        (unused.as_str(), &[], 3, "service-unavailable"),
    ] {
        let outcome = test(&rig, address, flags);
        assert!(outcome.code == Some(code) && outcome.stderr.contains(reason), "{outcome:?}");
    }
    assert_eq!(passed(&rig, transform, &["--set", "factor=2"]), TRANSFORM);
}

#[test]
fn a_service_is_tested_over_tls_with_a_token() {
    let rig = Rig::new(Form::Run, &[]);
    let made = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).expect("a certificate");
    let (cert, key) = (made.cert.pem(), made.signing_key.serialize_pem());
    for (name, text) in [("cert.pem", cert.as_str()), ("key.pem", key.as_str()), ("token", "sesame\n")] {
        std::fs::write(rig.path(name), text).expect("a file");
    }
    let services = Services::start(&rig, ["transform:tls"]);
    let address = &services.addresses[0];
    assert_eq!(passed(&rig, address, &["--service-ca", "cert.pem", "--service-token", "token"]), TRANSFORM);
    for (flags, reason) in [
        (&["--service-ca", "cert.pem"][..], "no valid token"),
        (&["--tls", "--service-token", "token"], "certificate"),
    ] {
        let said = rig.refused(&[&["test-service", address.as_str(), "--timeout", "60s"], flags].concat());
        assert!(said.contains(reason), "{said}");
    }
}

/// Tests each kind of service in an SDK's fixture. `program` takes its name as the last argument.
fn check_sdk(program: impl Fn() -> Command) {
    let rig = Rig::new(Form::Run, &[]);
    std::fs::write(rig.path("rows.csv"), "n\n1\n2\n-3\n4\n").expect("the rows");
    for (name, expected) in [
        ("evens", TRANSFORM),
        ("known", LOOKUP),
        ("numbers", "describe schema read resume message-size ack"),
        ("discard", "describe schema write"),
        ("Book", LEDGER),
        ("chore", "describe run"),
    ] {
        let mut command = program();
        command.arg(name).env("CONVEYOR_SERVICE_PORT", "0").stdout(Stdio::null()).stderr(Stdio::piped());
        let mut service = Services { process: command.spawn().expect("it starts"), addresses: Vec::new() };
        let mut line = String::new();
        BufReader::new(service.process.stderr.as_mut().expect("a pipe"))
            .read_line(&mut line)
            .expect("a line");
        let (_, address) = line.trim().split_once("listens on ").unwrap_or_else(|| panic!("{name}: {line}"));
        assert_eq!(passed(&rig, address, &["--input", "rows.csv"]), expected, "{name}");
    }
}

#[test]
fn the_python_sdk_passes() {
    let sdk = root().join("sdk");
    check_sdk(|| {
        let mut command = Command::new(interpreter());
        command.args(["-B", "-m", "conveyor_service"]).arg(sdk.join("tests/fixture.py"));
        command.env("PYTHONPATH", sdk.join("python"));
        command
    });
}

#[test]
fn the_go_sdk_passes() {
    let folder = tempfile::tempdir().expect("a folder");
    let fixture = folder.path().join("fixture");
    build_go("sdk/go/internal/fixture", &fixture);
    check_sdk(|| Command::new(&fixture));
}
