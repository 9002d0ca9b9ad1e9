//! Checks that `deploy` uses only commands, variables, values and certificate names that `conveyorctl` knows.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use conveyor_tests::failure::succeed;
use conveyor_tests::workspace::root;
use conveyor_tests::{binary, python, sample};
use serde_json::Value;

const YAML: &str = "PyYAML==6.0.5";
const LOAD: &str = "import json, sys, yaml; print(json.dumps(yaml.safe_load(open(sys.argv[1]))))";

fn conveyorctl(arguments: &[String]) -> Command {
    let mut command = Command::new(binary::conveyorctl().expect("a binary"));
    command.args(arguments).env_clear();
    command
}

/// The variables that a command accepts, according to its help.
fn known(verb: &str) -> BTreeSet<String> {
    let help = succeed(&mut conveyorctl(&[verb.to_owned(), "--help".to_owned()])).expect("help");
    let help = String::from_utf8(help.stdout).expect("text");
    let names = help.split("[env: ").skip(1).filter_map(|rest| rest.split(['=', ']']).next());
    names.map(str::to_owned).collect()
}

/// Variables unknown to both a command and its cluster's clients. AWS ones belong to the object store.
fn strange<'a>(verb: &str, names: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let mut known = known(verb);
    assert!(known.len() > 3, "{verb} tells of its variables: {known:?}");
    known.extend(self::known("describe"));
    names.filter(|name| !known.contains(*name) && !name.starts_with("AWS_")).collect()
}

fn texts(list: &Value) -> Vec<String> {
    list.as_array().expect("a list").iter().map(|t| t.as_str().expect("text").to_owned()).collect()
}

/// A service's environment, with its certificates in another folder.
fn environment(service: &Value, certs: &Path) -> BTreeMap<String, String> {
    let certs = certs.display().to_string();
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let all = service["environment"].as_object().into_iter().flatten();
    all.map(|(name, value)| (name.clone(), text(value).replace("/certs", &certs))).collect()
}

#[test]
fn the_compose_file_says_what_conveyorctl_knows() {
    let folder = tempfile::tempdir().expect("a folder");
    let (certs, nowhere) = (folder.path().join("certs"), folder.path().join("nowhere"));
    let mut load = Command::new(python::with(YAML).expect("Python"));
    let loaded = succeed(load.args(["-c", LOAD]).arg(root().join("deploy/compose/compose.yaml")));
    let file: Value = serde_json::from_slice(&loaded.expect("a file of YAML").stdout).expect("JSON");
    let services = file["services"].as_object().expect("services");

    let make = texts(&services["certs"]["command"]);
    let make: Vec<_> = make.iter().map(|a| a.replace("/certs", &certs.display().to_string())).collect();
    succeed(&mut conveyorctl(&make)).expect("certificates");
    let mut seen = 0;
    for (name, service) in services.iter().filter(|(n, s)| s["image"] == "conveyor" && *n != "certs") {
        let command = texts(&service["command"]);
        let verb = command.last().expect("a verb");
        let variables = environment(service, &certs);
        assert_eq!(strange(verb, variables.keys().map(String::as_str)), [""; 0], "{name}");
        for (variable, file) in &variables {
            let made = !file.starts_with(&certs.display().to_string()) || Path::new(file).is_file();
            assert!(made, "{name}: `certs` does not make {variable}");
        }
        // All values are read before the first file is looked for.
        let said: Output =
            conveyorctl(&command).envs(environment(service, &nowhere)).output().expect("it runs");
        let text = String::from_utf8_lossy(&said.stderr).into_owned();
        assert!(said.status.code() == Some(2) && text.contains("tls-file"), "{name}: {text}");
        seen += 1;
    }
    assert_eq!(seen, 5, "three routers and two sidecars");
}

#[test]
fn the_units_say_what_conveyorctl_knows() {
    let folder = root().join("deploy/systemd");
    let mut seen = 0;
    for entry in std::fs::read_dir(folder).expect("units") {
        let path = entry.expect("a unit").path();
        let text = std::fs::read_to_string(&path).expect("a unit");
        let start = text.lines().find_map(|l| l.strip_prefix("ExecStart=/usr/local/bin/conveyorctl "));
        let mut line: Vec<String> = start.expect("a command").split(' ').map(str::to_owned).collect();
        let verb = line[0].clone();
        line.push("--help".to_owned());
        succeed(&mut conveyorctl(&line)).unwrap_or_else(|e| panic!("{}: {e:#}", path.display()));
        // In comments and in `Environment=`.
        let word = |c: char| !(c.is_ascii_uppercase() || c == '_');
        let names = text.split(word).filter(|w| w.contains('_'));
        assert_eq!(strange(&verb, names), [""; 0], "{}", path.display());
        seen += 1;
    }
    assert_eq!(seen, 3);
}

#[test]
fn a_cluster_on_this_machine_starts_in_any_folder_and_ends() {
    let folder = tempfile::tempdir().expect("a folder");
    // The stand-in program is not a router, so nothing that is started keeps running.
    let program = folder.path().join("program");
    std::fs::write(&program, "#!/bin/sh\n[ \"$1\" = certs ]\n").expect("a program");
    let rights = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    std::fs::set_permissions(&program, rights).expect("it can be started");
    let script = |verb: &str| -> (Option<i32>, String) {
        let mut command = Command::new(root().join("deploy/local/cluster"));
        command.arg(verb).current_dir(folder.path());
        command.env("CONVEYOR_LOCAL", "here").env("CONVEYORCTL", "./program");
        let done: Output = command.output().expect("it starts");
        (done.status.code(), String::from_utf8_lossy(&done.stderr).into_owned())
    };
    for _ in 0..2 {
        let (code, said) = script("up");
        assert!(code == Some(1) && said.contains("has ended; its log is"), "{said}");
        assert!(folder.path().join("here/router-1.log").is_file(), "{said}");
    }
    let (code, said) = script("down");
    assert!(code == Some(0) && said.contains("ended; data and logs stay"), "{said}");
}

/// Everything below a folder, as paths from it.
fn below(folder: &Path) -> BTreeSet<String> {
    let mut command = Command::new("find");
    let found =
        succeed(command.current_dir(folder).args([".", "-type", "f", "-printf", "%P\n"])).expect("files");
    String::from_utf8(found.stdout).expect("names").lines().map(str::to_owned).collect()
}

/// The debug program takes a minute to compress, so only a full run packs it.
fn program_to_pack(folder: &Path) -> PathBuf {
    let program = binary::conveyorctl().expect("a binary");
    if sample::is_full() { program } else { launcher(&program, folder) }
}

/// Compiles a small program that starts another.
fn launcher(program: &Path, folder: &Path) -> PathBuf {
    let source = format!(
        "#include <unistd.h>\nint main(int count, char **arguments) {{ return execv({program:?}, arguments); }}\n"
    );
    std::fs::write(folder.join("launcher.c"), source).expect("a file");
    succeed(Command::new("cc").args(["-o", "launcher", "launcher.c"]).current_dir(folder))
        .expect("it compiles");
    folder.join("launcher")
}

#[test]
fn the_package_installs_a_program_with_pages_completions_and_units() {
    let folder = tempfile::tempdir().expect("a folder");
    let (made, root_of) = (folder.path().join("made"), folder.path().join("root"));
    let mut package = Command::new(root().join("deploy/package"));
    package.arg("--fast").arg("--out").arg(&made).arg("--binary").arg(program_to_pack(folder.path()));
    let printed = String::from_utf8(succeed(&mut package).expect("a package").stdout).expect("names");
    let [deb, archive] = printed.lines().collect::<Vec<_>>()[..] else { panic!("two files: {printed}") };

    succeed(Command::new("dpkg-deb").args(["-x", deb]).arg(&root_of)).expect("it is unpacked");
    let files = below(&root_of);
    for wanted in [
        "usr/bin/conveyorctl",
        "usr/lib/systemd/system/conveyor-router.service",
        "usr/lib/systemd/system/conveyor-sidecar.service",
        "usr/lib/systemd/system/conveyor@.service",
        "usr/share/bash-completion/completions/conveyorctl",
        "usr/share/man/man1/conveyorctl.1.gz",
        "usr/share/man/man1/conveyorctl-dlq-replay.1.gz",
        "usr/share/doc/conveyor/copyright",
    ] {
        assert!(files.contains(wanted), "{wanted} is not among {files:#?}");
    }
    assert!(root_of.join("etc/conveyor").is_dir());
    let program = root_of.join("usr/bin/conveyorctl");
    let version = succeed(Command::new(&program).arg("--version")).expect("it runs").stdout;
    let version = String::from_utf8_lossy(&version).trim().replace("conveyorctl ", "");
    let page =
        Command::new("gzip").arg("-dc").arg(root_of.join("usr/share/man/man1/conveyorctl-run.1.gz")).output();
    let page = String::from_utf8(page.expect("a page").stdout).expect("text");
    assert!(page.contains(".TH ") && page.contains("drain\\-when\\-idle"), "{page}");
    let completion =
        std::fs::read_to_string(root_of.join("usr/share/bash-completion/completions/conveyorctl"));
    assert!(completion.expect("a script").contains("rollback"));
    for unit in files.iter().filter(|file| file.ends_with(".service")) {
        let text = std::fs::read_to_string(root_of.join(unit)).expect("a unit");
        assert!(text.contains("\nExecStart=/usr/bin/conveyorctl "), "{unit}: {text}");
    }

    let field = |name: &str| {
        let shown = succeed(Command::new("dpkg-deb").args(["-f", deb, name])).expect("a field").stdout;
        String::from_utf8_lossy(&shown).trim().to_owned()
    };
    assert_eq!((field("Package"), field("Version")), ("conveyor".to_owned(), version.clone()));
    assert!(field("Depends").contains("adduser"), "{}", field("Depends"));
    let listed = succeed(Command::new("tar").args(["-tzf", archive])).expect("a list").stdout;
    let listed = String::from_utf8_lossy(&listed).into_owned();
    assert!(listed.lines().any(|line| line.ends_with("/bin/conveyorctl")), "{listed}");
    assert!(succeed(Command::new("sha256sum").args(["-c", "SHA256SUMS"]).current_dir(&made)).is_ok());
    succeed(Command::new(root().join("deploy/release/check")).arg(&made)).expect("each of them runs a job");
}

#[test]
fn the_wheel_and_the_archive_are_made_without_dpkg() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut script = Command::new(root().join("tests/without-dpkg"));
    let program = launcher(&binary::conveyorctl().expect("a binary"), folder.path());
    succeed(script.arg(program).current_dir(&folder)).expect("packages");
    let made = below(&folder.path().join("made"));
    let kinds: Vec<_> = made.iter().filter_map(|name| name.rsplit('.').next()).collect();
    assert_eq!(kinds, ["SHA256SUMS", "gz", "whl"]);
}

#[test]
fn installing_the_package_makes_its_user_once() {
    let folder = tempfile::tempdir().expect("a folder");
    let calls = folder.path().join("calls");
    for (name, ends) in [("adduser", 0), ("getent", 2)] {
        let program = folder.path().join(name);
        let text = format!("#!/bin/sh\necho {name} \"$@\" >>'{}'\nexit {ends}\n", calls.display());
        std::fs::write(&program, text).expect("a program");
        let rights = std::os::unix::fs::PermissionsExt::from_mode(0o755);
        std::fs::set_permissions(&program, rights).expect("it can be started");
    }
    let path = format!("{}:{}", folder.path().display(), std::env::var("PATH").expect("a path"));
    let mut script = Command::new("sh");
    script
        .arg(root().join("deploy/debian/postinst"))
        .arg("configure")
        .env("PATH", path)
        .env("DPKG_ROOT", folder.path());
    succeed(&mut script).expect("it is configured");
    let said = std::fs::read_to_string(&calls).expect("calls");
    assert!(
        said.starts_with("getent passwd conveyor\nadduser --system --group") && said.lines().count() == 2,
        "{said}"
    );
}

#[test]
fn the_examples_of_settings_are_known() {
    for verb in ["router", "sidecar"] {
        let text =
            std::fs::read_to_string(root().join(format!("deploy/debian/{verb}.env"))).expect("settings");
        let names =
            text.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split('=').next());
        assert_eq!(strange(verb, names), [""; 0], "{verb}");
    }
}

#[test]
fn the_operator_has_the_current_schema_of_manifests() {
    let printed = binary::command().expect("the program").arg("schema").output().expect("it runs");
    let copy =
        std::fs::read(root().join("deploy/kubernetes/operator/manifest.schema.json")).expect("the copy");
    let parse = |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).expect("JSON");
    let update = "conveyorctl schema | python3 -m json.tool --compact > deploy/kubernetes/operator/manifest.schema.json";
    assert!(parse(&printed.stdout) == parse(&copy), "run `{update}`");
}
