//! The checks of `conveyorctl test-service`.
//!
//! Rows go through the same adapters as in a pipeline. What those hide, such as message sizes and ledgers, is checked with direct calls.

mod compare;
mod lookup;
mod plain;
mod sample;
mod sink;
mod source;
mod transform;
mod wire;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::RecordBatch;
use arrow::datatypes::{FieldRef, Schema, SchemaRef};
use conveyor_formats::columnar::canonical_schema;
use conveyor_model::{Clock, Error, PipelineId, Result};
use serde::Serialize;
use serde_json::{Value, json};

use crate::adapter::Adapter;
use crate::contract::{self, Base64, Description, Stage, action};
use crate::failure::Failure;
use crate::flight::encode::wire_schema;
use crate::pool::Lease;
use crate::settings::{Config, Grpc, Protocol, invalid};
use crate::{Service, codes};

/// The name of the stage in all calls.
const STAGE: &str = "test";

/// What to test, and how.
#[derive(Debug, Clone)]
pub struct Options {
    /// `host:port` of the service.
    pub address: String,
    /// The service's own settings.
    pub config: BTreeMap<String, String>,
    /// A file of rows to send, or of keys for a lookup.
    pub input: Option<PathBuf>,
    /// Deadline of each call.
    pub timeout: Duration,
    /// Whether to run the checks that change something: writing to a sink, acknowledging to a source, running an effect.
    pub write: bool,
    /// Whether to connect with TLS.
    pub tls: bool,
    /// CA certificates to trust instead of the system's. It implies `tls`.
    pub ca: Option<PathBuf>,
    /// File of a bearer token.
    pub token_file: Option<PathBuf>,
}

/// The results for one service.
#[derive(Debug, Clone, Serialize)]
pub struct Report {
    /// As given.
    pub address: String,
    /// What the service calls itself; empty if it does not say.
    pub name: String,
    /// `source`, `transform`, `lookup`, `sink` or `effect`; empty if it is none of them.
    pub kind: String,
    /// `flight` or `plain`.
    pub protocol: &'static str,
    /// Whether no check has failed.
    pub ok: bool,
    /// In the order in which they ran. Those that depend on a failed one are left out.
    pub checks: Vec<Check>,
}

/// The result of one check.
#[derive(Debug, Clone, Serialize)]
pub struct Check {
    /// Its stable name.
    pub name: &'static str,
    /// How it ended.
    pub result: Verdict,
    /// What was seen; after a failure, also what to change.
    pub message: String,
}

/// How a check ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// The service keeps this part of the contract.
    Passed,
    /// It does not.
    Failed,
    /// The check could not run, or shows nothing.
    Skipped,
}

/// Tests a service. `announce` is told of each change to the outside before it is made.
///
/// # Errors
/// `Unavailable` if the service cannot be reached or is not healthy; `BadInput` if the options do not fit it.
pub async fn test(options: &Options, clock: Arc<dyn Clock>, announce: fn(&str)) -> Result<Report> {
    let settings = settings(options);
    let service = Service::new(Config::parse::<Grpc>(&settings)?);
    let sample = options.input.as_deref().map(sample::read).transpose()?;
    let pipeline = PipelineId::new("test-service", format!("run-{}", clock.wall_us()));
    let mut suite = Suite {
        lease: service.pool.pick().await?,
        stage: service.stage(&pipeline, STAGE)?,
        protocol: Protocol::Flight,
        description: Description::default(),
        checks: parking_lot::Mutex::default(),
        write: options.write,
        service,
        settings,
        pipeline,
        sample,
        clock,
        announce,
    };
    if suite.describe().await? {
        suite.check_settings()?;
        match suite.description.kind.as_str() {
            "transform" => transform::check(&suite).await,
            "lookup" => lookup::check(&suite).await,
            "source" => source::check(&suite).await,
            "sink" => sink::check(&suite).await,
            _ => suite.check_effect().await,
        };
    }
    let Suite { description, protocol, checks, .. } = suite;
    let checks = checks.into_inner();
    Ok(Report {
        address: options.address.clone(),
        name: description.name,
        kind: description.kind,
        protocol: protocol.word(),
        ok: checks.iter().all(|check| check.result != Verdict::Failed),
        checks,
    })
}

/// The settings of `grpc` that the options stand for.
fn settings(options: &Options) -> Value {
    let timeout = u64::try_from(options.timeout.as_millis()).unwrap_or(u64::MAX);
    let mut settings = json!({"endpoint": options.address, "config": options.config, "timeout": timeout});
    if let Some(ca) = &options.ca {
        settings["tls"] = json!({"caCert": ca.to_string_lossy()});
    } else if options.tls {
        settings["tls"] = json!({});
    }
    if let Some(file) = &options.token_file {
        settings["token"] = json!({"secret": {"file": file.to_string_lossy()}});
    }
    settings
}

/// Why a check did not pass.
#[derive(Debug)]
enum Miss {
    Failed(String),
    Skipped(String),
}

impl From<Error> for Miss {
    fn from(error: Error) -> Self {
        let cause = error.cause_text().map(|cause| format!(": {cause}")).unwrap_or_default();
        // The advice for these errors is to run this test.
        let advises_test =
            matches!(error.code(), codes::SERVICE_ANSWER_INVALID | codes::SERVICE_UNIMPLEMENTED);
        let help = error.help_text().filter(|_| !advises_test);
        let help = help.map(|help| format!("; {help}")).unwrap_or_default();
        Self::Failed(format!("{}{cause}{help}", error.message()))
    }
}

impl From<Failure> for Miss {
    fn from(failure: Failure) -> Self {
        Error::from(failure).into()
    }
}

impl From<arrow::error::ArrowError> for Miss {
    fn from(error: arrow::error::ArrowError) -> Self {
        Self::Failed(error.to_string())
    }
}

/// A check's finding if it passes.
type Seen<T = String> = Result<T, Miss>;

fn fail<T>(why: impl Into<String>) -> Seen<T> {
    Err(Miss::Failed(why.into()))
}

fn skip<T>(why: impl Into<String>) -> Seen<T> {
    Err(Miss::Skipped(why.into()))
}

/// One test of one service. The functions that run its checks return `None` when the remaining ones cannot run.
struct Suite {
    service: Service,
    /// For direct calls.
    lease: Lease,
    settings: Value,
    /// New for each test, so that a sink has no ledger for it.
    pipeline: PipelineId,
    stage: Stage,
    protocol: Protocol,
    /// Of a plain service, only the kind.
    description: Description,
    sample: Option<RecordBatch>,
    write: bool,
    clock: Arc<dyn Clock>,
    announce: fn(&str),
    checks: parking_lot::Mutex<Vec<Check>>,
}

impl Suite {
    /// Records a check whose result later ones need.
    fn keep<T>(&self, name: &'static str, seen: Seen<(T, String)>) -> Option<T> {
        let (kept, result, message) = match seen {
            Ok((kept, message)) => (Some(kept), Verdict::Passed, message),
            Err(Miss::Failed(message)) => (None, Verdict::Failed, message),
            Err(Miss::Skipped(message)) => (None, Verdict::Skipped, message),
        };
        self.checks.lock().push(Check { name, result, message });
        kept
    }

    fn record(&self, name: &'static str, seen: Seen) -> Option<()> {
        self.keep(name, seen.map(|message| ((), message)))
    }

    fn adapter(&self) -> &'static dyn Adapter {
        self.protocol.adapter()
    }

    fn is_flight(&self) -> bool {
        self.protocol == Protocol::Flight
    }

    /// The rows for a transform or sink.
    fn rows(&self) -> RecordBatch {
        self.sample.clone().unwrap_or_else(sample::built_in)
    }

    /// Adds that a failure may only mean that the built-in rows do not suit the service.
    fn with_input_hint<T>(&self, seen: Seen<T>) -> Seen<T> {
        match seen {
            Err(Miss::Failed(why)) if self.sample.is_none() => fail(format!(
                "{why}\nThe rows were made up. If the service needs others, give them with --input FILE."
            )),
            other => other,
        }
    }

    /// Announces a change to the outside, or skips the check if none is allowed.
    fn about_to(&self, what: &str) -> Seen<()> {
        if !self.write {
            return skip(format!("add --write to {what}"));
        }
        (self.announce)(&format!("about to {what}, as the pipeline {}", self.pipeline));
        Ok(())
    }

    /// Finds the protocol and the kind. Returns whether the description is valid.
    async fn describe(&mut self) -> Result<bool> {
        let request = json!({"contract": contract::VERSION, "memberOfALaterVersion": true});
        let seen = match wire::query(&self.lease, action::DESCRIBE, &request).await {
            Ok(description) => {
                self.description = description;
                check_description(&self.description)
            }
            Err(failure) if failure.is_unimplemented() => self.describe_plain().await,
            Err(Failure::Failed(error)) => return Err(error),
            Err(failure) => Err(failure.into()),
        };
        Ok(self.record("describe", seen).is_some())
    }

    async fn describe_plain(&mut self) -> Seen {
        let Some(kind) = plain::kind(self).await? else {
            return fail(
                "it implements neither the Flight action `conveyor.describe` nor one of the plain gRPC services",
            );
        };
        self.protocol = Protocol::Plain;
        self.description.kind = kind.to_owned();
        Ok(format!("a plain gRPC {kind}"))
    }

    fn check_settings(&self) -> Result<()> {
        let (known, given) = (&self.description.settings, &self.stage.config);
        if let Some(missing) = known.iter().find(|it| it.required && !given.contains_key(&it.name)) {
            return Err(invalid(format!("{} needs the setting `{}`", self.service, missing.name))
                .help(format!("add --set {}=VALUE", missing.name)));
        }
        let names: Vec<_> = known.iter().map(|setting| setting.name.as_str()).collect();
        match given.keys().find(|name| !names.is_empty() && !names.contains(&name.as_str())) {
            Some(unknown) => Err(invalid(format!("{} has no setting `{unknown}`", self.service))
                .help(format!("its settings are: {}", names.join(", ")))),
            None => Ok(()),
        }
    }

    /// The description for this stage and, for a transform or sink, this input.
    async fn describe_stage(&self, input: Option<&SchemaRef>) -> Seen<Description> {
        let request = contract::DescribeRequest {
            contract: contract::VERSION,
            stage: Some(self.stage.clone()),
            input_schema: input.map(|schema| Base64::of_schema(&wire_schema(schema))),
        };
        let description = wire::query(&self.lease, action::DESCRIBE, &request).await?;
        check_description(&description)?;
        Ok(description)
    }

    async fn check_effect(&self) -> Option<()> {
        let seen = async {
            self.about_to("run the effect")?;
            match wire::act(&self.lease, action::RUN, &self.stage).await {
                Ok(()) => Ok("it ran to its end".to_owned()),
                Err(Failure::Lost(error)) if error.code() == codes::SERVICE_TIMEOUT => {
                    Ok("it ran until it was cancelled".to_owned())
                }
                Err(failure) => Err(failure.into()),
            }
        };
        self.record("run", seen.await)
    }
}

fn check_description(description: &Description) -> Seen {
    const KINDS: [&str; 5] = ["source", "transform", "lookup", "sink", "effect"];
    let Description { contract: version, name, kind, splits, .. } = description;
    if *version != contract::VERSION {
        return fail(format!(
            "`contract` is {version}, but this program speaks version {}",
            contract::VERSION
        ));
    }
    if !KINDS.contains(&kind.as_str()) {
        return fail(format!("`kind` is `{kind}`; it must be one of {}", KINDS.join(", ")));
    }
    if name.is_empty() {
        return fail("`name` is missing; sidecars and manifests find a service by it");
    }
    if splits.iter().collect::<std::collections::BTreeSet<_>>().len() < splits.len() {
        return fail("`splits` has a name twice");
    }
    output_schema(description)?;
    Ok(format!("the {kind} `{name}`, contract {version}"))
}

fn output_schema(description: &Description) -> Seen<Option<SchemaRef>> {
    match description.output_schema.as_ref().filter(|bytes| !bytes.0.is_empty()).map(Base64::schema) {
        None => Ok(None),
        Some(Ok(schema)) => Ok(Some(Arc::new(Schema::new(declared(&schema)?)))),
        Some(Err(error)) => fail(format!("`outputSchema` is not an Arrow IPC schema message: {error}")),
    }
}

/// A service's columns as a manifest would declare them.
fn declared(schema: &Schema) -> Seen<Vec<FieldRef>> {
    Ok(canonical_schema(schema)?
        .fields()
        .iter()
        .filter(|field| field.name() != contract::ROW)
        .cloned()
        .collect())
}
