//! `ListFlights`, `GetFlightInfo` and `GetSchema`: edges that can be watched and sources that can be fed, by name.

use arrow_flight::{FlightDescriptor, FlightEndpoint, FlightInfo, Ticket};
use arrow_schema::SchemaRef;
use async_trait::async_trait;
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::{Error, PipelineId, Result};
use serde_json::json;

use super::{NamespaceCheck, Public, pipeline_of};
use crate::codes;

/// An edge or a `flight` source of a running pipeline.
#[derive(Debug, Clone, PartialEq)]
pub struct Flight {
    /// The pipeline.
    pub pipeline: PipelineId,
    /// Name of the edge or the source.
    pub name: String,
    /// Whether it is a source.
    pub source: bool,
    /// Schema of the rows.
    pub schema: SchemaRef,
    /// URIs (`grpc://host:port` or `grpc+tls://host:port`) of the processes where the edge starts, or of the
    /// source's subtasks in order. Empty while the pipeline is starting.
    pub at: Vec<String>,
}

/// Lists the flights of all processes.
#[async_trait]
pub trait Directory: Send + Sync {
    /// The flights of one or all running or starting pipelines.
    ///
    /// # Errors
    /// `Unavailable` if the lookup fails.
    async fn flights(&self, pipeline: Option<&PipelineId>) -> Result<Vec<Flight>>;
}

/// All flights that the caller may use, in order.
///
/// # Errors
/// Those of the directory, or if a schema cannot be written.
pub(crate) async fn list(public: &Public, allowed: &NamespaceCheck) -> Result<Vec<FlightInfo>> {
    let mut flights = public.directory.flights(None).await?;
    flights.retain(|flight| !flight.at.is_empty() && allowed.check(&flight.pipeline).is_ok());
    flights.cold_sort_by(|a, b| (&a.pipeline, a.source, &a.name).cmp(&(&b.pipeline, b.source, &b.name)));
    flights.iter().map(info_of).collect()
}

/// Resolves a descriptor's path: a pipeline, and an edge or source. If it names a producer, only the endpoint
/// that accepts that producer is returned.
/// Fails with `BadInput` if there is no such flight; `Unavailable` if it is starting; or the directory's error.
pub(crate) async fn describe(public: &Public, descriptor: &FlightDescriptor) -> Result<Flight> {
    let (pipeline, name, producer) = match &descriptor.path[..] {
        [pipeline, name] => (pipeline_of(pipeline), name, None),
        [pipeline, name, producer] => (pipeline_of(pipeline), name, Some(producer)),
        _ => {
            return Err(Error::bad_input(
                codes::DESCRIPTOR_UNREADABLE,
                "the descriptor names no edge and no source",
            )
            .help("its path is the pipeline, and the name of the edge or the source"));
        }
    };
    let flights = public.directory.flights(Some(&pipeline)).await?;
    let others: Vec<String> =
        flights.iter().filter(|f| f.pipeline == pipeline).map(|f| format!("`{}`", f.name)).collect();
    let found = flights.into_iter().find(|f| f.pipeline == pipeline && f.name == *name);
    let mut flight = found.ok_or_else(|| {
        let what = format!("no pipeline {pipeline} with an edge or a `flight` source `{name}` is running");
        let error = Error::bad_input(codes::FLIGHT_UNKNOWN, what);
        match others.is_empty() {
            true => error.help("ListFlights lists what is available"),
            false => error.help(format!("it has {}", others.join(", "))),
        }
    })?;
    if flight.at.is_empty() {
        let what = format!(
            "the pipeline {pipeline} is not running, so `{name}` is unavailable: it is about to start, paused or \
             failed"
        );
        return Err(Error::unavailable(codes::FLIGHT_STARTS, what).help("ask again once it runs"));
    }
    if let Some(producer) = producer.filter(|_| flight.source) {
        let subtasks = u32::try_from(flight.at.len()).unwrap_or(u32::MAX);
        let subtask = public.ingest.subtask_of(producer, subtasks);
        flight.at = vec![flight.at.swap_remove(subtask as usize)];
    }
    Ok(flight)
}

impl Flight {
    /// The schema shown to clients.
    pub(crate) fn public_schema(&self) -> SchemaRef {
        if self.source { self.schema.clone() } else { super::view::shown(&self.schema) }
    }

    /// What a client needs to watch an edge, or to feed a source.
    pub(crate) fn info(&self) -> Result<FlightInfo> {
        info_of(self)
    }
}

fn info_of(flight: &Flight) -> Result<FlightInfo> {
    let pipeline = flight.pipeline.to_string();
    let mut info = FlightInfo::new()
        .try_with_schema(&flight.public_schema())
        .map_err(|e| {
            Error::runtime(codes::SCHEMA_UNSENT, "the schema of a flight cannot be written").because(e)
        })?
        .with_descriptor(FlightDescriptor::new_path(vec![pipeline.clone(), flight.name.clone()]))
        .with_app_metadata(json!({"kind": if flight.source { "source" } else { "edge" }}).to_string())
        .with_total_records(-1)
        .with_total_bytes(-1);
    // An edge's rows are the union of all its endpoints. A source cannot be read from.
    let ticket = json!({"pipeline": pipeline, "edge": flight.name}).to_string();
    for (nth, at) in flight.at.iter().enumerate() {
        if flight.at[..nth].contains(at) {
            continue;
        }
        let mut endpoint = FlightEndpoint::new().with_location(at);
        if !flight.source {
            endpoint = endpoint.with_ticket(Ticket::new(ticket.clone()));
        }
        info = info.with_endpoint(endpoint);
    }
    Ok(info)
}
