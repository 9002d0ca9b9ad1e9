//! Chooses a host, encrypts and logs in, for SQL and replication connections alike.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use conveyor_model::{Error, Kind, Result};
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{
    ChannelBinding, SCRAM_SHA_256, SCRAM_SHA_256_PLUS, ScramSha256,
};
use postgres_protocol::message::frontend;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;

use super::certificates::end_point;
use super::tls::{self, Policy};
use super::url::{Binding, Host, Url, Wanted};
use super::{Server, Stream};
use crate::codes;
use crate::fault::{Fault, malformed, unreachable};
use crate::sql::list;
use crate::types::{Builtin, Type};

/// Oldest supported major version: the first to publish partition changes under the parent table's name.
const OLDEST: u32 = 13;
/// A longer message here is not from PostgreSQL.
const MESSAGE_BYTES: usize = 1 << 20;
const FACTS: &str = "SELECT pg_backend_pid(), current_setting('server_version'), current_setting('TimeZone'),
    pg_is_in_recovery(), current_setting('transaction_read_only')";

/// A connection that is ready for its first request. Nothing has been set in its session.
pub(crate) struct Login {
    pub(crate) stream: Box<dyn Stream>,
    /// Such as `16.2`.
    pub(crate) version: String,
    /// The session's time zone.
    pub(crate) zone: String,
    /// Whether a pooler is in between, which may give the server's session to other clients after any
    /// transaction. A pooler makes up the process id that it announces at the login.
    pub(crate) pooled: bool,
    process: u32,
    server: Arc<Server>,
}

impl Login {
    /// Logs in at the first host that answers and is of the wanted kind.
    pub(crate) async fn open(server: &Arc<Server>, replication: bool) -> Result<Self> {
        let (url, mut failure) = (server.url()?, None);
        for wanted in url.wanted {
            for host in &url.hosts {
                let attempt =
                    async { Self::at(server, &url, host, replication).await?.inspected(*wanted).await };
                match attempt.await {
                    Ok(login) => {
                        server.logged_in();
                        return Ok(login);
                    }
                    Err(error) if error.kind() == Kind::Unavailable => failure = Some(error),
                    Err(error) => return Err(server.login_failed(error.in_split(&server.place))),
                }
            }
        }
        Err(failure.expect("a URL has a host"))
    }

    /// Names and types of a query's columns, without running it. The client library would leave prepared
    /// statements in a pooler's session.
    pub(crate) async fn describe(mut self, query: &str) -> Result<Vec<(String, Type)>> {
        let request = |out: &mut BytesMut| {
            frontend::parse("", query, [], out)?;
            frontend::describe(b'S', "", out)?;
            frontend::sync(out);
            Ok(())
        };
        self.send(request).await?;
        let mut columns = Vec::new();
        for mut body in self.response(b'T').await? {
            for _ in 0..body.try_get_u16().map_err(malformed)? {
                let name = body.split_to(body.iter().position(|byte| *byte == 0).unwrap_or(0));
                // After the name: a zero, table, column number, type, size, modifier and format.
                let rest = body.split_to(body.len().min(19));
                let number = |at: usize| rest.get(at..).unwrap_or_default().try_get_u32().map_err(malformed);
                let kind = Type { oid: number(7)?, modifier: number(13)? as i32 };
                columns.push((String::from_utf8_lossy(&name).into_owned(), kind));
            }
        }
        let oids = list(columns.iter().map(|(_, kind)| kind.oid));
        let arrays = format!("SELECT oid FROM pg_type WHERE typelem <> 0 AND oid = ANY ('{{{oids}}}')");
        let arrays = self.values(&arrays).await?;
        // Arrays of user-defined types count as arrays of text.
        for (_, kind) in &mut columns {
            if Builtin::from_oid(kind.oid).is_none() && arrays.contains(&kind.oid.to_string()) {
                kind.oid = Builtin::TEXT_ARRAY.oid();
            }
        }
        Ok(columns)
    }

    /// Tries with or without TLS, and then the other way if `sslmode` allows it and that may help.
    async fn at(server: &Arc<Server>, url: &Url, host: &Host, replication: bool) -> Result<Self> {
        let (policy, mut failure) = (Policy::new(&server.settings, url, host)?, None);
        for encrypted in policy.attempts {
            let attempt = async {
                let (stream, end_point) = connect(server, host, encrypted.then_some(&policy)).await?;
                let (version, zone) = (String::new(), String::new());
                let mut login =
                    Self { stream, version, zone, pooled: false, process: 0, server: server.clone() };
                login.start(url, replication, end_point).await?;
                Ok::<_, Fault>(login)
            };
            let limit = url.connect_timeout;
            let fault = match timeout(limit, attempt).await.map_err(|_| server.silent(limit))? {
                Ok(login) => return Ok(login),
                Err(fault) => as_postgres_says(fault),
            };
            let by_rules = fault.state() == "28000";
            let error = Error::from(fault);
            match error.code() == codes::POSTGRES_TLS {
                true => failure = failure.or(Some(error)),
                false if by_rules => failure = Some(error),
                false => return Err(error),
            }
        }
        Err(failure.expect("a policy has an attempt"))
    }

    async fn start(&mut self, url: &Url, replication: bool, end_point: Option<Vec<u8>>) -> Result<(), Fault> {
        let mut parameters =
            vec![("user", &*url.user), ("database", &*url.database), ("client_encoding", "UTF8")];
        parameters.extend(url.options.as_deref().map(|options| ("options", options)));
        parameters.extend(replication.then_some(("replication", "database")));
        self.send(|out| frontend::startup_message(parameters, out)).await?;
        let mut request = self.expect(b'R').await?;
        let method = request.try_get_u32().map_err(malformed)?;
        let offers_binding =
            request.split(|byte| *byte == 0).any(|name| name == SCRAM_SHA_256_PLUS.as_bytes());
        let end_point = end_point.filter(|_| url.binding != Binding::Disable);
        let is_bound = method == 10 && offers_binding && end_point.is_some();
        if url.binding == Binding::Require && !is_bound {
            let error = Error::bad_input(
                codes::POSTGRES_TLS,
                "`url` requires channel binding, which this login lacks",
            )
            .help("it needs TLS, `scram-sha-256` in pg_hba.conf, and a certificate signed with RSA or ECDSA");
            return Err(error.into());
        }
        match method {
            0 => {}
            3 => {
                let password = self.server.password(url)?;
                self.send(|out| frontend::password_message(&password, out)).await?;
            }
            5 => {
                let salt = request.try_get_u32().map_err(malformed)?.to_be_bytes();
                let hash = md5_hash(url.user.as_bytes(), &self.server.password(url)?, salt);
                self.send(|out| frontend::password_message(hash.as_bytes(), out)).await?;
            }
            10 => {
                let (name, binding) = match end_point {
                    Some(data) if is_bound => {
                        (SCRAM_SHA_256_PLUS, ChannelBinding::tls_server_end_point(data))
                    }
                    Some(_) => (SCRAM_SHA_256, ChannelBinding::unrequested()),
                    None => (SCRAM_SHA_256, ChannelBinding::unsupported()),
                };
                let mut scram = ScramSha256::new(&self.server.password(url)?, binding);
                self.send(|out| frontend::sasl_initial_response(name, scram.message(), out)).await?;
                scram.update(self.expect(b'R').await?.get(4..).unwrap_or_default()).map_err(malformed)?;
                self.send(|out| frontend::sasl_response(scram.message(), out)).await?;
                scram.finish(self.expect(b'R').await?.get(4..).unwrap_or_default()).map_err(malformed)?;
            }
            _ => {
                return Err(malformed(
                    "it requires an authentication method other than password or certificate",
                )
                .into());
            }
        }
        for mut key in self.response(b'K').await? {
            self.process = key.try_get_u32().map_err(malformed)?;
        }
        Ok(())
    }

    async fn inspected(mut self, wanted: Wanted) -> Result<Self> {
        let facts = <[String; 5]>::try_from(self.values(FACTS).await?);
        let [process, version, zone, standby, read_only] =
            facts.map_err(|_| malformed("a row is missing"))?;
        self.version = version.split(' ').next().unwrap_or_default().to_owned();
        if version.split('.').next().and_then(|major| major.parse::<u32>().ok()).is_some_and(|v| v < OLDEST) {
            return Err(Error::bad_input(
                codes::POSTGRES_VERSION,
                format!("the server is PostgreSQL {}", self.version),
            )
            .help("use version 13 or newer"));
        }
        (self.pooled, self.zone) = (process != self.process.to_string(), zone);
        match wanted {
            Wanted::Any => Ok(self),
            Wanted::ReadOnly(wanted) if wanted == (read_only == "on") => Ok(self),
            Wanted::Standby(wanted) if wanted == (standby == "t") => Ok(self),
            _ => Err(unreachable(
                &self.server.place,
                "no server is of the kind that `target_session_attrs` names",
            )),
        }
    }

    /// The values of all rows of a query, in one list.
    pub(crate) async fn values(&mut self, query: &str) -> Result<Vec<String>> {
        self.send(|out| frontend::query(query, out)).await?;
        let mut values = Vec::new();
        for mut row in self.response(b'D').await? {
            for _ in 0..row.try_get_u16().map_err(malformed)? {
                let length = usize::try_from(row.try_get_i32().map_err(malformed)?).unwrap_or(0);
                values.push(String::from_utf8_lossy(&row.split_to(length.min(row.len()))).into_owned());
            }
        }
        Ok(values)
    }

    /// The messages with this tag, up to the one that says that the server is ready.
    async fn response(&mut self, wanted: u8) -> Result<Vec<Bytes>, Fault> {
        let (server, mut bodies) = (self.server.clone(), Vec::new());
        loop {
            match server.answer(self.next()).await?? {
                (b'Z', _) => return Ok(bodies),
                (tag, body) if tag == wanted => bodies.push(body),
                _ => {}
            }
        }
    }

    /// The next message, which must have this tag. Notices are skipped.
    async fn expect(&mut self, wanted: u8) -> Result<Bytes, Fault> {
        loop {
            match self.next().await? {
                (b'N', _) => {}
                (tag, body) if tag == wanted => return Ok(body),
                _ => return Err(malformed("the login has an unexpected message").into()),
            }
        }
    }

    async fn next(&mut self) -> Result<(u8, Bytes), Fault> {
        let (mut head, place) = ([0; 5], &self.server.place);
        self.stream.read_exact(&mut head).await.map_err(|error| unreachable(place, error))?;
        let [tag, length @ ..] = head;
        let length =
            (u32::from_be_bytes(length) as usize).checked_sub(4).filter(|bytes| *bytes <= MESSAGE_BYTES);
        let mut body = vec![0; length.ok_or_else(|| malformed("a message has an invalid length"))?];
        self.stream.read_exact(&mut body).await.map_err(|error| unreachable(place, error))?;
        if tag == b'E' { Err(Fault::of_message(&body, place)) } else { Ok((tag, body.into())) }
    }

    async fn send(&mut self, write: impl FnOnce(&mut BytesMut) -> io::Result<()>) -> Result<()> {
        let mut message = BytesMut::new();
        write(&mut message).map_err(malformed)?;
        let sent = self.stream.write_all(&message).await.and(self.stream.flush().await);
        sent.map_err(|error| unreachable(&self.server.place, error))
    }
}

/// PgBouncer gives all its refusals the SQLSTATE of a broken connection, which would be retried.
fn as_postgres_says(mut fault: Fault) -> Fault {
    if let Fault::Server(refusal) = &mut fault
        && refusal.state == "08P01"
    {
        if refusal.reason.contains("authentication failed") {
            refusal.state = "28P01".to_owned();
        } else if ["startup parameter", "SSL required", "no such "]
            .iter()
            .any(|words| refusal.reason.contains(words))
        {
            refusal.state = "28000".to_owned();
        }
    }
    fault
}

/// A socket, encrypted if there is a policy, and its data for channel binding.
async fn connect(
    server: &Server,
    host: &Host,
    policy: Option<&Policy>,
) -> Result<(Box<dyn Stream>, Option<Vec<u8>>)> {
    let failed = |error: io::Error| unreachable(&server.place, error);
    if host.is_socket() {
        let socket = UnixStream::connect(format!("{}/.s.PGSQL.{}", host.name, host.port)).await;
        return Ok((Box::new(socket.map_err(failed)?), None));
    }
    let target = host.address.map_or_else(|| host.name.clone(), |address| address.to_string());
    let mut socket = TcpStream::connect((target, host.port)).await.map_err(failed)?;
    let keepalive =
        socket2::TcpKeepalive::new().with_time(Duration::from_secs(30)).with_interval(Duration::from_secs(5));
    socket2::SockRef::from(&socket)
        .set_tcp_keepalive(&keepalive)
        .and(socket.set_nodelay(true))
        .map_err(failed)?;
    let Some(policy) = policy else { return Ok((Box::new(socket), None)) };
    let (config, mut request) = (policy.client_config()?, BytesMut::new());
    frontend::ssl_request(&mut request);
    socket.write_all(&request).await.map_err(failed)?;
    if socket.read_u8().await.map_err(failed)? != b'S' {
        return Err(tls::not_offered());
    }
    let name = ServerName::try_from(host.name.clone()).map_err(tls::failed)?;
    let stream = tokio_rustls::TlsConnector::from(Arc::new(config)).connect(name, socket).await;
    let stream = stream.map_err(|error| {
        if error.kind() == io::ErrorKind::InvalidData { tls::failed(error) } else { failed(error) }
    })?;
    let binding = stream.get_ref().1.peer_certificates().and_then(|chain| end_point(chain.first()?));
    Ok((Box::new(stream), binding))
}
