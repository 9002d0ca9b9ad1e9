//! Connection strings, secret URLs, and the certificates that libpq accepts.

use std::os::unix::fs::MetadataExt as _;
use std::process::Command;

use conveyor_connectors::postgres::PostgresSource;
use conveyor_model::plan::Mode;
use conveyor_model::source::{DiscoverRequest, SourceConnector};
use conveyor_tests::failure::succeed;
use conveyor_tests::servers::free_address;
use conveyor_tests::servers::service::PASSWORD;
use serde_json::{Value, json};

use super::database::Database;
use super::reading::runtime;
use crate::rig::{Form, MANIFEST, Rig};

/// Logs in, and returns the error if that fails.
fn failure(mut config: Value) -> Option<String> {
    config["query"] = "SELECT 1".into();
    let request = DiscoverRequest {
        name: "in".into(),
        config,
        declared: Vec::new(),
        mode: Mode::Job,
        keeps_other_fields: false,
        queried_tables: Vec::new(),
    };
    runtime().block_on(PostgresSource.discover(&request)).err().map(|error| error.to_string())
}

/// Without extensions, OpenSSL before 3.2 makes certificates of version 1; later ones need `-x509v1`.
const CERTIFICATES: &str = r#"
    key="-nodes -newkey ec -pkeyopt ec_paramgen_curve:prime256v1"
    for name in root stranger self; do
        openssl req -x509 $key -keyout $name.key -out $name.crt -subj /CN=localhost/O=$name
    done
    sign() {
        openssl req -new $key -keyout $1.key -out $1.csr -subj /CN=$2
        if [ -n "$4" ]; then
            echo "$4" > $1.ext
            openssl x509 -req -in $1.csr -CA $3.crt -CAkey $3.key -set_serial 2 -out $1.crt -extfile $1.ext
        else
            openssl req -new -x509v1 -config /dev/null -key $1.key -subj /CN=$2 -CA $3.crt -CAkey $3.key -out $1.crt ||
                openssl x509 -req -in $1.csr -CA $3.crt -CAkey $3.key -set_serial 3 -out $1.crt
        fi
        cat $3.crt >> $1.crt
    }
    sign middle middle root basicConstraints=CA:TRUE
    sign old localhost middle
    sign common localhost root basicConstraints=CA:FALSE
    sign named localhost root subjectAltName=DNS:db.example
    sign forged localhost common
    sign client certified root
    chmod 600 *.key"#;

#[test]
fn certificates_and_modes_are_taken_as_by_libpq() {
    let (db, rig) = (Database::with("CREATE USER certified"), Rig::new(Form::Run, &[]));
    let (data, port) = (db.service.path("data"), db.service.address.port());
    let owner = std::fs::metadata(&data).unwrap().uid();
    let script = format!("{CERTIFICATES}\nchown {owner} *.key");
    succeed(Command::new("sh").args(["-ec", &script]).current_dir(&data)).unwrap();
    let rules = "hostssl all certified 127.0.0.1/32 cert\nhostssl all postgres 127.0.0.1/32 scram-sha-256\n";
    std::fs::write(data.join("pg_hba.conf"), rules).unwrap();
    let serve = |name: &str, protocol: &str| {
        let (cert, key) = (format!("{name}.crt"), format!("{name}.key"));
        let settings = [
            ("ssl", "on"),
            ("ssl_ca_file", "root.crt"),
            ("ssl_max_protocol_version", protocol),
            ("ssl_key_file", &key),
            ("ssl_cert_file", &cert),
        ];
        settings
            .iter()
            .for_each(|(name, value)| drop(db.sql(&format!("ALTER SYSTEM SET {name} = '{value}'"))));
        db.sql("SELECT pg_reload_conf()");
        // The server has read its certificate before it tells its sessions.
        db.wait(&rig, &format!("current_setting('ssl_cert_file') = '{cert}'"));
    };
    let check = |more: &str, wanted: Option<&str>| {
        let url = format!("host=localhost port={port} user=postgres dbname=postgres {more}");
        let found = failure(db.settings(json!({"url": url.replace("./", &format!("{}/", data.display()))})));
        let fits = found
            .as_ref()
            .zip(wanted)
            .map_or(found.as_deref() == wanted, |(said, words)| said.contains(words));
        assert!(fits, "{more}: {found:?}");
    };
    serve("self", "TLSv1.3");
    for fine in ["", "sslmode=allow", "sslmode=prefer", "sslmode=require channel_binding=require"] {
        check(fine, None);
    }
    check("sslmode=disable", Some("pg_hba.conf"));
    check("sslmode=verify-full", Some("invalid peer certificate"));
    check("sslmode=verify-full sslrootcert=./self.crt", None);
    check("sslmode=require sslrootcert=./stranger.crt", Some("UnknownIssuer"));
    let client = "sslmode=require user=certified sslcert=./client.crt sslkey=./client.key";
    check(client, None);
    check(&format!("{client} channel_binding=require"), Some("requires channel binding"));
    for (name, protocol) in [("old", "TLSv1.2"), ("common", "TLSv1.3"), ("old", "TLSv1.3")] {
        serve(name, protocol);
        check("sslmode=verify-full sslrootcert=./root.crt", None);
        check("sslmode=verify-full sslrootcert=./root.crt host=127.0.0.1", Some("NotValidForName"));
        check("sslmode=verify-ca sslrootcert=./stranger.crt", Some("UnknownIssuer"));
    }
    serve("named", "TLSv1.3");
    check("sslmode=verify-full sslrootcert=./root.crt", Some("NotValidForName"));
    check("sslmode=verify-ca sslrootcert=./root.crt", None);
    check("sslmode=verify-full sslrootcert=./root.crt host=db.example hostaddr=127.0.0.1", None);
    serve("forged", "TLSv1.3");
    check("sslmode=verify-ca sslrootcert=./root.crt", Some("UnknownIssuer"));
}

#[test]
fn a_secret_url_with_several_hosts_works_and_is_not_shown() {
    let db =
        Database::with("CREATE USER app SUPERUSER PASSWORD 'p@ss/s3cret'; CREATE TABLE t AS SELECT 1 AS id");
    db.sql("CREATE DATABASE hidden");
    let (rig, live, dead) = (Rig::new(Form::Run, &[]), db.service.address, free_address().unwrap());
    let point = |rest: &str| {
        std::fs::write(rig.path("url"), format!("postgresql://app:p%40ss%2Fs3cret@{dead},{live}/{rest}"))
            .unwrap();
    };
    let is_hidden =
        |text: &str| !["s3cret", "hidden", &live.to_string()].iter().any(|part| text.contains(part));
    let url = json!({"secret": {"file": rig.path("url")}});
    rig.manifest(&format!(
        "mode: job\nsource: {{name: in, postgres: {{url: {url}, query: SELECT 1 AS id, incremental: id}}}}
sink: {{name: out, postgres: {{url: {url}, table: copy}}}}"
    ));
    point("postgres?target_session_attrs=read-write");
    for words in [&["plan", "--check", "-o", "json", MANIFEST][..], &["-vv", "run", MANIFEST]] {
        let outcome = rig.ok(words);
        assert!(
            is_hidden(&outcome.stdout) && is_hidden(&outcome.stderr),
            "{}{}",
            outcome.stdout,
            outcome.stderr
        );
    }
    db.assert_same("t", "copy");
    let stored = Command::new("grep")
        .args(["-rlF", "-e", "s3cret", "-e", &live.to_string()])
        .arg(rig.path(".conveyor"))
        .output();
    assert_eq!(stored.unwrap().status.code(), Some(1));
    for (rest, words) in [
        ("postgres?target_session_attrs=standby", "`target_session_attrs`"),
        ("postgres?sslmod=require", "unknown parameter `sslmod`"),
        ("hidden", "names another database"),
    ] {
        point(rest);
        let said = rig.refused(&["run", MANIFEST]);
        assert!(said.contains(words) && is_hidden(&said), "{said}");
    }
    assert!(failure(json!({"url": db.service.url()})).unwrap().contains("no password is given"));
    std::fs::write(
        rig.path("url"),
        format!("host={} port={} user=postgres password={PASSWORD}", live.ip(), live.port()),
    )
    .unwrap();
    assert_eq!(failure(json!({"url": url})), None);
}
