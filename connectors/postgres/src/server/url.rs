//! Parses libpq's connection strings: URLs, and `key=value` pairs.
//!
//! Errors name parameters and never quote values, because the string may hold a password.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use conveyor_model::{Error, Result};

use crate::codes;
use crate::sql::joined;

/// Parameters that have no effect here, and that protect nothing.
const IGNORED: &str = "application_name fallback_application_name client_encoding keepalives keepalives_idle \
    keepalives_interval keepalives_count keepalives_retries tcp_user_timeout load_balance_hosts sslnegotiation \
    sslcompression krbsrvname gsslib gssdelegation max_protocol_version";
/// Parameters of libpq that must not be ignored.
const UNSUPPORTED: &str = "passfile service sslpassword sslcrl sslcrldir sslcertmode sslkeylogfile require_auth \
    requirepeer replication ssl_max_protocol_version min_protocol_version";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);

type Parameters = BTreeMap<String, String>;

/// A connection string.
pub(crate) struct Url {
    /// In the order in which they are tried; at least one.
    pub(super) hosts: Vec<Host>,
    pub(super) user: String,
    pub(super) database: String,
    pub(super) password: Option<String>,
    pub(super) options: Option<String>,
    pub(super) ssl_mode: Option<SslMode>,
    /// A file, or `system`.
    pub(super) root_cert: Option<String>,
    pub(super) cert: Option<String>,
    pub(super) key: Option<String>,
    pub(super) sni: bool,
    pub(super) binding: Binding,
    /// `target_session_attrs`. All hosts are tried for the first kind, then for the next.
    pub(super) wanted: &'static [Wanted],
    pub(super) connect_timeout: Duration,
}

/// One server.
pub(super) struct Host {
    /// A name, an address, or the folder of a Unix socket.
    pub(super) name: String,
    /// `hostaddr`: where to connect, instead of looking up the name.
    pub(super) address: Option<IpAddr>,
    pub(super) port: u16,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum SslMode {
    Disable,
    Allow,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

/// `channel_binding`.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Binding {
    Disable,
    Prefer,
    Require,
}

/// A kind of server.
#[derive(Clone, Copy)]
pub(super) enum Wanted {
    Any,
    ReadOnly(bool),
    Standby(bool),
}

const SSL_MODES: &[(&str, SslMode)] = &[
    ("disable", SslMode::Disable),
    ("allow", SslMode::Allow),
    ("prefer", SslMode::Prefer),
    ("require", SslMode::Require),
    ("verify-ca", SslMode::VerifyCa),
    ("verify-full", SslMode::VerifyFull),
];
const BINDINGS: &[(&str, Binding)] =
    &[("disable", Binding::Disable), ("prefer", Binding::Prefer), ("require", Binding::Require)];
const WANTED: &[(&str, &[Wanted])] = &[
    ("any", &[Wanted::Any]),
    ("read-write", &[Wanted::ReadOnly(false)]),
    ("read-only", &[Wanted::ReadOnly(true)]),
    ("primary", &[Wanted::Standby(false)]),
    ("standby", &[Wanted::Standby(true)]),
    ("prefer-standby", &[Wanted::Standby(true), Wanted::Any]),
];

impl Url {
    pub(super) fn parse(text: &str) -> Result<Self> {
        let rest = text.strip_prefix("postgres://").or_else(|| text.strip_prefix("postgresql://"));
        let mut given = rest.map_or_else(|| pairs(text), url_parameters)?;
        given.retain(|name, value| !value.is_empty() && !is_among(IGNORED, name));
        let given = &mut given;
        one_of(given, "gssencmode", &[("disable", ()), ("prefer", ())])?;
        one_of(given, "ssl_min_protocol_version", &[("TLSv1", ()), ("TLSv1.1", ()), ("TLSv1.2", ())])?;
        let jdbc = one_of(given, "ssl", &[("true", SslMode::Require)])?;
        let seconds = given.remove("connect_timeout").map(|text| text.trim().parse::<i32>()).transpose();
        let seconds = seconds.map_err(|_| bad("has a `connect_timeout` that is not a number"))?;
        let user = given.remove("user").unwrap_or_default();
        let url = Self {
            hosts: hosts(given)?,
            database: given.remove("dbname").unwrap_or_else(|| user.clone()),
            user,
            password: given.remove("password"),
            options: given.remove("options"),
            ssl_mode: one_of(given, "sslmode", SSL_MODES)?.or(jdbc),
            root_cert: given.remove("sslrootcert"),
            cert: given.remove("sslcert"),
            key: given.remove("sslkey"),
            sni: one_of(given, "sslsni", &[("0", false), ("1", true)])?.unwrap_or(true),
            binding: one_of(given, "channel_binding", BINDINGS)?.unwrap_or(Binding::Disable),
            wanted: one_of(given, "target_session_attrs", WANTED)?.unwrap_or(&[Wanted::Any]),
            connect_timeout: seconds
                .filter(|seconds| *seconds > 0)
                .map_or(CONNECT_TIMEOUT, |seconds| Duration::from_secs(seconds.unsigned_abs().into())),
        };
        match given.keys().next() {
            Some(name) => Err(unknown(name)),
            None if url.user.is_empty() => Err(bad("names no user")),
            None if url.cert.is_some() != url.key.is_some() => {
                Err(bad("has only one of `sslcert` and `sslkey`").help("give both, or neither"))
            }
            None => Ok(url),
        }
    }

    /// `host:port/database`, whatever the user, the spelling and the order of the hosts.
    pub(super) fn place(&self) -> String {
        let mut hosts: Vec<_> =
            self.hosts.iter().map(|host| format!("{}:{}", host.target(), host.port)).collect();
        hosts.sort();
        format!("{}/{}", joined(hosts, ","), self.database)
    }
}

impl Host {
    fn target(&self) -> String {
        match self.address {
            Some(address) => address.to_string(),
            None if self.name == "localhost" => "127.0.0.1".to_owned(),
            None => self.name.clone(),
        }
    }

    pub(super) fn is_socket(&self) -> bool {
        self.address.is_none() && self.name.starts_with('/')
    }

    pub(super) fn is_loopback(&self) -> bool {
        self.target().parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    }
}

/// The error for a connection string that cannot be used.
pub(super) fn bad(why: impl std::fmt::Display) -> Error {
    Error::bad_input(codes::POSTGRES_URL, format!("the setting `url` {why}")).help(
        "write `postgres://HOST:PORT/DATABASE?user=USER` or `host=HOST dbname=DATABASE user=USER`; in a URL, \
         special characters need percent-encoding",
    )
}

fn unknown(name: &str) -> Error {
    // Anything else may be part of a password that was not quoted.
    let is_name = name.bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b'_');
    match is_name {
        true if is_among(UNSUPPORTED, name) => {
            bad(format_args!("has the parameter `{name}`, which is not supported"))
        }
        true => bad(format_args!("has the unknown parameter `{name}`")),
        false => return bad("has an unknown parameter"),
    }
    .help("remove it: docs/systems/postgres.md lists the parameters")
}

fn is_among(names: &str, name: &str) -> bool {
    names.split(' ').any(|known| known == name)
}

fn one_of<T: Copy>(given: &mut Parameters, name: &str, values: &[(&str, T)]) -> Result<Option<T>> {
    let Some(text) = given.remove(name) else { return Ok(None) };
    let found = values.iter().find(|(known, _)| *known == text).map(|(_, value)| Some(*value));
    found.ok_or_else(|| {
        bad(format_args!("has a value of `{name}` that is not supported"))
            .help(format!("write one of: {}", joined(values.iter().map(|(known, _)| known), ", ")))
    })
}

fn hosts(given: &mut Parameters) -> Result<Vec<Host>> {
    let [names, addresses, ports] = ["host", "hostaddr", "port"]
        .map(|name| given.remove(name).map_or(Vec::new(), |all| all.split(',').map(str::to_owned).collect()));
    let count = names.len().max(addresses.len()).max(1);
    let fits = |list: &[String]| list.is_empty() || list.len() == count;
    if !(fits(&names) && fits(&addresses) && (fits(&ports) || ports.len() == 1)) {
        return Err(bad("has different numbers of hosts, addresses and ports"));
    }
    let item =
        |list: &[String], at: usize| list.get(at).or(list.first()).filter(|text| !text.is_empty()).cloned();
    let host = |at: usize| -> Result<Host> {
        let address = item(&addresses, at).map(|text| text.parse::<IpAddr>()).transpose();
        let port = item(&ports, at).map_or(Ok(5432), |text| text.trim().parse::<u16>());
        Ok(Host {
            name: item(&names, at).or(item(&addresses, at)).ok_or_else(|| bad("names no host"))?,
            address: address.map_err(|_| bad("has a `hostaddr` that is not an IP address"))?,
            port: port.map_err(|_| bad("has a port that is not a number up to 65535"))?,
        })
    };
    (0..count).map(host).collect()
}

/// Reads `user:password@host:port,host:port/database?name=value&name=value`. Every part is optional.
fn url_parameters(text: &str) -> Result<Parameters> {
    let (login, rest) = text.split_once('@').filter(|(login, _)| !login.contains('/')).unwrap_or(("", text));
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (servers, database) = rest.split_once('/').unwrap_or((rest, ""));
    let (mut names, mut ports) = (Vec::new(), Vec::new());
    for server in servers.split(',') {
        let (name, port) = match server.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            Some((address, rest)) => (address, rest.strip_prefix(':').unwrap_or(rest)),
            None => server.split_once(':').unwrap_or((server, "")),
        };
        names.push(name);
        ports.push(port);
    }
    let (names, ports) = (names.join(","), ports.join(","));
    let mut all = vec![
        ("user", user),
        ("password", password),
        ("host", &*names),
        ("port", &*ports),
        ("dbname", database),
    ];
    for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
        all.push(parameter.split_once('=').ok_or_else(|| bad("has a parameter without `=`"))?);
    }
    let decoded = |text: &str| {
        let plain = percent_encoding::percent_decode_str(text).decode_utf8().ok();
        plain
            .filter(|plain| !plain.contains('\0'))
            .map(String::from)
            .ok_or_else(|| bad("is not valid UTF-8 text"))
    };
    all.into_iter().map(|(name, value)| Ok((decoded(name)?, decoded(value)?))).collect()
}

/// Reads `name=value name = 'a value'`. A backslash escapes the next character.
fn pairs(text: &str) -> Result<Parameters> {
    let (mut given, mut rest) = (Parameters::new(), text.trim_start());
    while !rest.is_empty() {
        let pair = rest.split_once('=').map(|(name, after)| (name.trim_end(), after.trim_start()));
        let (name, after) = pair
            .filter(|(name, _)| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_'))
            .ok_or_else(|| bad("is neither a `postgres://` URL nor a list of `name=value`"))?;
        let in_quotes = after.starts_with('\'');
        let (mut letters, mut value) = (after[usize::from(in_quotes)..].chars(), String::new());
        loop {
            match letters.next() {
                Some('\\') => value.extend(letters.next()),
                Some('\'') if in_quotes => break,
                None if in_quotes => return Err(bad("has a quote that is not closed")),
                Some(letter) if in_quotes || !letter.is_whitespace() => value.push(letter),
                _ => break,
            }
        }
        given.insert(name.to_owned(), value);
        rest = letters.as_str().trim_start();
    }
    Ok(given)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_name_the_same_places() {
        for (text, place) in [
            ("postgresql://shop@localhost", "127.0.0.1:5432/shop"),
            ("postgres://u@b:1,[::1],a:3/my%20shop?gssencmode=disable&", "::1:5432,a:3,b:1/my shop"),
            ("postgres://ignored:1/x?host=a,b&port=7&user=u&dbname=shop", "a:7,b:7/shop"),
            ("postgres://u@%2Frun%2Fpg/shop", "/run/pg:5432/shop"),
            ("postgres://u@/shop?host=/run/pg&keepalives=1", "/run/pg:5432/shop"),
            (r" host = db hostaddr=10.0.0.7 user=u dbname='o\'s shop' port=''", "10.0.0.7:5432/o's shop"),
        ] {
            assert_eq!(Url::parse(text).unwrap().place(), place, "{text}");
        }
        let url = Url::parse("postgres://a%40b:p%2F:w?@db?options=-c%20x%3D1&ssl=true").unwrap();
        assert_eq!((&*url.user, url.password.as_deref()), ("a@b", Some("p/:w?")));
        assert_eq!((url.options.as_deref(), url.ssl_mode), (Some("-c x=1"), Some(SslMode::Require)));
    }

    #[test]
    fn errors_name_the_parameter_and_no_value() {
        for (text, words) in [
            ("postgres://u:s3cret@db?sslmod=require", "unknown parameter `sslmod`"),
            ("host=db user=u sslpassword=s3cret", "`sslpassword`, which is not supported"),
            ("host=db user=u gssencmode=require", "value of `gssencmode`"),
            ("host=db user=u sslmode=s3cret", "value of `sslmode`"),
            ("postgres://u:s3cret/x@db/shop", "port"),
            ("host=db user=u password=a s3cret=b", "an unknown parameter"),
            ("host=db user=u password='s3cret", "not closed"),
            ("host=a,b,c port=1,2 user=u", "different numbers"),
            ("mysql://u:s3cret@db?a=b", "neither"),
            ("user=u", "no host"),
            ("host=db", "no user"),
        ] {
            let error = Url::parse(text).err().unwrap().to_string();
            assert!(error.contains(words) && !error.contains("s3cret"), "{text}: {error}");
        }
    }
}
