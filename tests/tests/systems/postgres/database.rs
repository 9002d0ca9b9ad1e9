//! A dedicated PostgreSQL server for a test, and SQL helpers.

use conveyor_tests::servers::service::{Kind, PASSWORD, Service};
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use tokio_postgres::{Client, Config, NoTls, SimpleQueryMessage};

use crate::rig::Rig;

/// The first lines of a pipeline that commits often and is not paused by dead letters.
pub(crate) const QUICK: &str = "checkpoint: {interval: 200ms}\ndlq: {maxRatio: 1}";

/// A blocking connection.
pub(crate) struct Session {
    client: Client,
    runtime: Runtime,
}

impl Session {
    /// Runs statements, and returns their rows with `|` between the values.
    pub(crate) fn try_rows(&self, sql: &str) -> Result<Vec<String>, tokio_postgres::Error> {
        let line = |message: &SimpleQueryMessage| match message {
            SimpleQueryMessage::Row(row) => {
                Some((0..row.len()).map(|at| row.get(at).unwrap_or("null")).collect::<Vec<_>>().join("|"))
            }
            _ => None,
        };
        Ok(self.runtime.block_on(self.client.simple_query(sql))?.iter().filter_map(line).collect())
    }

    /// The same for statements that must succeed.
    pub(crate) fn sql(&self, sql: &str) -> Vec<String> {
        self.try_rows(sql).unwrap_or_else(|error| panic!("{sql}: {error:?}"))
    }

    fn open(url: &str) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let mut config: Config = url.parse().expect("a URL");
        let (client, connection) =
            runtime.block_on(config.password(PASSWORD).connect(NoTls)).expect("a connection");
        runtime.spawn(connection);
        Self { client, runtime }
    }
}

/// A server with a session of its superuser.
pub(crate) struct Database {
    session: Session,
    pub(crate) service: Service,
}

impl Database {
    /// Starts a server and runs these statements.
    pub(crate) fn with(sql: &str) -> Self {
        Self::of_kind(Kind::Postgres, sql)
    }

    /// The same for a given version.
    pub(crate) fn of_kind(kind: Kind, sql: &str) -> Self {
        let service = Service::start(kind).expect("PostgreSQL starts");
        std::fs::write(service.path("secret"), PASSWORD).expect("the password is written");
        let database = Self { session: Session::open(&service.url()), service };
        // SCRAM is slow in a debug build, so it is left to the tests that make users of their own.
        let rules =
            "host all,replication postgres 127.0.0.1/32 password\nhost all all 127.0.0.1/32 scram-sha-256\n";
        std::fs::write(database.service.path("data/pg_hba.conf"), rules).expect("the rules are written");
        database.sql(&format!("SELECT pg_reload_conf(); {sql}"));
        database
    }

    /// Starts a standby of it, with these settings.
    pub(crate) fn standby(&self, settings: &[&str]) -> Self {
        let service = self.service.standby(settings).expect("the standby starts");
        std::fs::write(service.path("secret"), PASSWORD).expect("the password is written");
        Self { session: Session::open(&service.url()), service }
    }

    /// As [`Session::sql`].
    pub(crate) fn sql(&self, sql: &str) -> Vec<String> {
        self.session.sql(sql)
    }

    /// As [`Session::try_rows`].
    pub(crate) fn try_rows(&self, sql: &str) -> Result<Vec<String>, tokio_postgres::Error> {
        self.session.try_rows(sql)
    }

    /// One more session.
    pub(crate) fn session(&self) -> Session {
        self.session_at(&self.service.url())
    }

    /// A session in another of its databases.
    pub(crate) fn session_at(&self, url: &str) -> Session {
        Session::open(url)
    }

    /// Starts the server again after it was stopped or killed.
    pub(crate) fn resume(&mut self) {
        self.service.resume().expect("PostgreSQL starts again");
        self.session = self.session();
    }

    /// Adds the connection settings to these. The result can be used as text in a manifest.
    pub(crate) fn settings(&self, mut settings: Value) -> Value {
        let all = settings.as_object_mut().expect("a mapping");
        all.entry("url").or_insert(self.service.url().into());
        all.entry("password").or_insert(json!({"secret": {"file": self.service.path("secret")}}));
        settings
    }

    /// Waits until a condition in SQL is true. Its tables may not be there yet.
    pub(crate) fn wait(&self, rig: &Rig, condition: &str) {
        rig.wait(condition, || match self.session.try_rows(&format!("SELECT {condition}")) {
            Err(error) if error.code().is_some_and(|code| code.code() == "42P01") => None,
            rows => (rows.expect("a valid condition") == ["t"]).then_some(()),
        });
    }

    /// Asserts that two tables have the same rows, as text and equally often.
    pub(crate) fn assert_same(&self, one: &str, other: &str) {
        for (one, other) in [(one, other), (other, one)] {
            let more = self.sql(&format!(
                "SELECT left(r, 2000) FROM (SELECT a::text r FROM {one} a EXCEPT ALL SELECT b::text \
                FROM {other} b) rest LIMIT 5"
            ));
            assert!(more.is_empty(), "in {one} and not in {other}: {more:#?}");
        }
    }
}
