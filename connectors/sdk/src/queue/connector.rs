//! The connectors that a [`Subscription`] and a [`Destination`] become.

use std::marker::PhantomData;
use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_model::connector::{Abilities, Probe};
use conveyor_model::dataset::Dataset;
use conveyor_model::plan::Mode;
use conveyor_model::sink::{Committer, Product, Sink, SinkContext, SinkRequest, Staging};
use conveyor_model::source::{
    DiscoverRequest, EarlierInput, Examined, Rereader, SavedRecords, Source, SourceContext, Survival,
    no_dry_run,
};
use conveyor_model::typed::{InputInfo, OutputInfo, TargetInfo, TypedSink, TypedSource};
use conveyor_model::{Error, Positions, Result};
use serde_json::Value;

use super::broker::{Destination, Guarantee, Subscription};
use super::{sink, source};
use crate::codes;
use crate::plain::NoLedger;

fn identity(Dataset { namespace, name }: Dataset) -> String {
    format!("{namespace}/{name}")
}

/// The queue that the settings of a source or a sink name, for lineage.
pub fn datasets<S: Subscription, D: Destination>(config: &Value) -> Vec<Dataset> {
    Vec::from_iter(
        S::from_config(config)
            .map(|source| source.dataset())
            .or_else(|_| D::from_config(config).map(|sink| sink.dataset())),
    )
}

/// Declares the columns of a sample. If reading removes the messages, a field that the sample lacks would be lost, so the error only suggests them.
async fn with_inferred(
    settings: &impl Subscription,
    request: &DiscoverRequest,
    error: Error,
) -> Result<DiscoverRequest> {
    let Some(schema) = settings.parts().1.infer(&settings.sample().await?)? else { return Err(error) };
    if settings.guarantee() != Guarantee::Position {
        let columns = schema.fields().iter().map(|field| {
            format!("{:?}: {:?}", field.name(), conveyor_model::types::type_name(field.data_type()))
        });
        return Err(error.help(format!(
            "the first messages fit `schema: {{{}}}`; add it to the source, or set `format: raw`",
            Vec::from_iter(columns).join(", ")
        )));
    }
    Ok(DiscoverRequest { declared: [&schema.fields()[..], &request.declared].concat(), ..request.clone() })
}

/// Declares the columns of a sample too, unless sampling would count as a delivery.
async fn with_sampled(settings: &impl Subscription, request: &DiscoverRequest) -> Result<DiscoverRequest> {
    let sample =
        if settings.guarantee() == Guarantee::Position { settings.sample().await? } else { Vec::new() };
    let inferred = settings.parts().1.infer(&sample).ok().flatten();
    let inferred = inferred.iter().flat_map(|schema| schema.fields().iter().cloned());
    Ok(DiscoverRequest { declared: inferred.chain(request.declared.clone()).collect(), ..request.clone() })
}

/// The source with the settings `S`.
pub struct QueueSource<S>(PhantomData<S>);

impl<S> Default for QueueSource<S> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

#[async_trait]
impl<S: Subscription> TypedSource for QueueSource<S> {
    type Settings = S;

    async fn discover(&self, settings: &S, request: &DiscoverRequest, _: &Positions) -> Result<Examined> {
        let (queue, format, flow) = settings.parts();
        let (mut notes, mut warnings) = (Vec::new(), Vec::new());
        match settings.guarantee() {
            Guarantee::Position => {
                notes.push("exactly once: it is read by position, and no message is removed".to_owned())
            }
            Guarantee::ExactlyOnce => notes.push(
                "exactly once while it is the only consumer: redeliveries are recognized by their ids"
                    .to_owned(),
            ),
            Guarantee::AtLeastOnce(why) => warnings.push(format!("messages are read at least once: {why}")),
        }
        if settings.guarantee() != Guarantee::Position {
            notes.push(format!(
                "messages are acknowledged after their checkpoint, up to {} each time",
                flow.max_unacknowledged
            ));
        }
        notes.extend(settings.notes());
        if let Some(outside) = format.outside_of_messages().filter(|_| request.keeps_other_fields) {
            let schema = format.columns(queue, &with_sampled(settings, request).await?).await?;
            return Ok(Examined {
                warnings,
                ..Examined::new(request, schema, notes).of_messages(request, outside)
            });
        }
        let schema = match format.columns(queue, request).await {
            Err(error) if error.code() == codes::SCHEMA_NEEDED => {
                let request = with_inferred(settings, request, error).await?;
                notes.push("the columns are inferred from the first messages".to_owned());
                format.columns(queue, &request).await?
            }
            other => other?,
        };
        Ok(Examined { warnings, ..Examined::new(request, schema, notes) })
    }

    async fn open(&self, _: S, _: SourceContext) -> Result<Box<dyn Source>> {
        Err(Error::bad_input(codes::QUEUE_UPGRADE, "a queue cannot be read while processes of 0.2 run")
            .help("finish the upgrade"))
    }

    async fn open_keyed(
        &self,
        settings: S,
        context: SourceContext,
        saved: SavedRecords,
    ) -> Result<Box<dyn Source>> {
        source::open(settings, context, &saved).await
    }

    async fn open_read_only(&self, settings: S, context: SourceContext) -> Result<Box<dyn Source>> {
        if settings.guarantee() != Guarantee::Position {
            return Err(no_dry_run(&context, "the queue would count each message as delivered"));
        }
        source::open(settings, SourceContext { mode: Mode::Job, ..context }, &SavedRecords::default()).await
    }

    fn positions_after_edit(&self, before: &Value, after: &Value) -> Survival {
        match (S::from_config(before), S::from_config(after)) {
            (Ok(before), Ok(after)) => after.after_edit(&before),
            _ => Survival::Whole,
        }
    }

    fn input(&self, settings: &S) -> InputInfo {
        InputInfo { identity: Some(identity(settings.dataset()).into()), ..InputInfo::default() }
    }

    fn reads_product(&self, settings: &S, product: &str) -> bool {
        identity(settings.dataset()) == product
    }

    async fn find_missing_input(
        &self,
        config: S,
        _: &SourceContext,
        _: &EarlierInput,
    ) -> Result<Option<String>> {
        config.removed_messages().await
    }

    fn is_rereadable(&self, settings: &S) -> bool {
        settings.starts_with_all()
    }

    async fn test_connection(&self, settings: &S, _: &DiscoverRequest) -> Result<Probe> {
        settings.check().await.map(Probe::of)
    }

    fn replay_decoder(&self, settings: S, context: &SourceContext, _: &str) -> Result<Box<dyn Rereader>> {
        let (queue, format, _) = settings.parts();
        let decoder = format.decoder(queue, context)?;
        Ok(decoder)
    }
}

/// The sink with the settings `D`. It delivers at least once.
pub struct QueueSink<D>(PhantomData<D>);

impl<D> Default for QueueSink<D> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

#[async_trait]
impl<D: Destination> TypedSink for QueueSink<D> {
    type Settings = D;

    fn declare_abilities(&self, abilities: &mut Abilities) {
        abilities.writes_messages = |config| D::from_config(config).ok()?.parts().1.message_sink();
    }

    fn routes_by(&self) -> Option<&'static str> {
        Some("keyColumn")
    }

    fn check_schema(&self, settings: D, schema: &SchemaRef, _: Mode) -> Result<()> {
        let (queue, format, _) = settings.parts();
        format.encoder(queue, schema).map(drop)
    }

    fn target_info(&self, settings: D) -> TargetInfo {
        TargetInfo {
            identity: Some(identity(settings.dataset()).into()),
            description: Some(settings.parts().0.to_owned()),
            serial: true,
            ..TargetInfo::default()
        }
    }

    fn output_info(&self, settings: D, _: &SchemaRef, _: Mode) -> OutputInfo {
        OutputInfo {
            product: Some(Product { name: identity(settings.dataset()), only: false }),
            ..OutputInfo::default()
        }
    }

    async fn test_connection(&self, settings: D, _: &SinkRequest) -> Result<Probe> {
        settings.connect().await.map(|_| Probe::of([format!("`{}` is reachable", settings.parts().0)]))
    }

    async fn open(&self, settings: D, context: SinkContext, _: Arc<dyn Staging>) -> Result<Box<dyn Sink>> {
        Ok(Box::new(sink::Writer::open(settings, &context).await?))
    }

    async fn committer(&self, _: D, _: SinkContext, _: Arc<dyn Staging>) -> Result<Box<dyn Committer>> {
        Ok(Box::new(NoLedger::default()))
    }
}
