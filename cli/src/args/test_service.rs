//! Options of `test-service`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args as ClapArgs;

use super::{Format, parse_duration};

/// `test-service`.
#[derive(Debug, ClapArgs)]
pub(crate) struct TestServiceArgs {
    /// `host:port` of the running service.
    #[arg(value_name = "ADDR")]
    pub address: String,
    /// Rows to send, or the key columns for a lookup: NDJSON, or CSV in a `.csv` file. The first 32 are used. By default eight
    /// rows of `id`, `name` and `value`.
    #[arg(long, value_name = "FILE")]
    pub input: Option<PathBuf>,
    /// A setting of the service, as under `config` in a manifest. May be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_setting)]
    pub set: Vec<(String, String)>,
    /// Also runs the checks that change something: it writes to a sink, acknowledges rows to a source, and runs an effect.
    #[arg(long)]
    pub write: bool,
    /// Deadline of each call.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_duration)]
    pub timeout: Duration,
    /// Connects with TLS.
    #[arg(long)]
    pub tls: bool,
    /// Connects with TLS, and trusts these CA certificates instead of the system's.
    #[arg(long, value_name = "FILE")]
    pub service_ca: Option<PathBuf>,
    /// File of a bearer token to send.
    #[arg(long, value_name = "FILE")]
    pub service_token: Option<PathBuf>,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    pub output: Format,
}

fn parse_setting(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("write it as KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}
