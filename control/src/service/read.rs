//! The operations that only read: groups, SQL, taps.

use std::time::Duration;

use conveyor_api::repair::{Export, GroupsAnswer};
use conveyor_api::row_request::{MAX_ROWS, RowRequest};
use conveyor_api::rows::{DeadLetterFilter, DeadLetterGroup, Rows};
use conveyor_model::facts::with_dialect;
use conveyor_model::plan::Edge;
use conveyor_model::{Error, Life, PipelineId, Result};
use conveyor_store::DeadLetterReader;
use conveyor_store::dlq::Era;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::time::Instant;

use super::RowComponents;
use crate::answer::Table;
use crate::codes;
use crate::letters::{self, Condition, Count, FieldDecoder, History, LetterLocation, LetterTable, Lives};

/// Memory for the sorts and groups of a query.
const QUERY_BYTES: usize = 128 << 20;
/// Time that a tap waits for rows.
const TAP_WITHIN: Duration = Duration::from_secs(2);

/// The eras of the pipeline's own dead letters.
pub(super) fn own_eras(request: &RowRequest) -> Vec<Era> {
    Era::own(&Life { id: request.life.clone(), began: request.life_began }, request.forgotten)
}

/// A reader of all locations of the pipeline's dead letters.
pub(super) async fn reader(components: &RowComponents, request: &RowRequest) -> Result<DeadLetterReader> {
    let RowComponents { store, place, registry, .. } = components;
    let plan = store.get_plan(&request.plan).await?;
    let reader = DeadLetterReader::open_existing(conveyor_store::dlq::place(place, &plan)?)?;
    History::new(store, place, registry).extend(reader, &plan, &own_eras(request)).await
}

/// The pipeline's dead letters, without those of a namesake in another log.
pub(super) async fn places(components: &RowComponents, request: &RowRequest) -> Result<Vec<LetterLocation>> {
    let reader = reader(components, request).await?;
    let own = own_eras(request);
    let place = |era: &Era| LetterLocation {
        pipeline: Some(request.pipeline.clone()),
        namespace: None,
        lives: if era.life.is_empty() { Lives::Unnamed } else { Lives::Named(era.life.clone()) },
        reader: reader.clone(),
        own: Some(own.clone()),
    };
    Ok(own.iter().map(place).collect())
}

pub(super) async fn groups(components: &RowComponents, request: &RowRequest) -> Result<GroupsAnswer> {
    let places = places(components, request).await?;
    let group = |Count { summary, progress, .. }| {
        let (open, replayed) = progress.expect("the places have their eras");
        DeadLetterGroup {
            step_id: summary.operator_id,
            step: summary.operator_name,
            code: summary.code,
            open,
            replayed,
            first_us: summary.first_us,
            last_us: summary.last_us,
        }
    };
    let mut answer = GroupsAnswer::default();
    answer.items = letters::count(&places).await?.into_iter().map(group).collect();
    if let Some(place) = places.first() {
        answer.written_by_replays = written_by_replays(components, request, &place.reader).await?;
    }
    Ok(answer)
}

/// The rows that the replays since the last reset have written.
async fn written_by_replays(
    components: &RowComponents,
    request: &RowRequest,
    reader: &DeadLetterReader,
) -> Result<u64> {
    let (plan, of, mut rows) = (components.store.get_plan(&request.plan).await?, &request.pipeline, 0);
    let sinks = plan.sinks().filter(|(node, _)| !plan.inputs(node.id).any(Edge::carries_dead_letters));
    let sinks = Vec::from_iter(sinks.map(|(node, _)| &node.name));
    for era in own_eras(request) {
        for name in reader.replayed(of, &era).await?.replays {
            let Some((_, last)) = components.store.newest(&PipelineId::new(&of.namespace, name)).await?
            else {
                continue;
            };
            rows += sinks.iter().filter_map(|node| last.totals.get(*node)).map(|of| of.rows_out).sum::<u64>();
        }
    }
    Ok(rows)
}

/// The places, the compiled filter, and the decoder of the pipeline's rows.
pub(super) async fn selection(
    components: &RowComponents,
    request: &RowRequest,
    filter: &DeadLetterFilter,
) -> Result<(Vec<LetterLocation>, Condition, FieldDecoder)> {
    let decoder = FieldDecoder::new([&components.store.get_plan(&request.plan).await?], &components.registry);
    let places = places(components, request).await?;
    let condition = Condition::of_request(filter, &decoder, &places).await?;
    Ok((places, condition, decoder))
}

pub(super) async fn export(
    components: &RowComponents,
    request: &RowRequest,
    what: &Export,
) -> Result<BoxStream<'static, Result<Vec<u8>>>> {
    let (places, condition, decoder) = selection(components, request, &what.filter).await?;
    let table = LetterTable::open(places, condition, what.all).await?;
    let Some(sql) = &what.sql else {
        return letters::export(table.exported(decoder).await?, what.format, what.spreadsheet);
    };
    // Any name stands for this pipeline's table. A mistake is reported when the query is planned.
    let name = conveyor_expr::queried_table(sql)
        .unwrap_or_default()
        .pop()
        .unwrap_or_else(|| "dead_letters".to_owned());
    let (schema, rows) =
        letters::query_any(&name, table, decoder, sql, QUERY_BYTES, Some(usize::MAX)).await?;
    letters::export((schema, rows.map_err(as_bad_query).boxed()), what.format, what.spreadsheet)
}

pub(super) async fn query(components: &RowComponents, request: &RowRequest, sql: &str) -> Result<Rows> {
    let (places, _, decoder) = selection(components, request, &DeadLetterFilter::default()).await?;
    // One more row shows whether the answer is complete.
    let (schema, mut batches) =
        letters::run_query(places, decoder, sql, QUERY_BYTES, Some(MAX_ROWS + 1)).await?;
    let mut table = Table::new(&schema, MAX_ROWS);
    while batches.try_next().await.map_err(as_bad_query)?.is_some_and(|batch| table.add(&batch)) {}
    Ok(table.answer)
}

/// A query that fails on a value or needs too much memory would do so again, so it is not the server's fault.
fn as_bad_query(error: Error) -> Error {
    match error.code() {
        conveyor_expr::MEMORY_EXHAUSTED => Error::bad_input(error.code(), error.message())
            .help("group by fewer or shorter values, add a condition, or use `conveyorctl dlq query`"),
        conveyor_expr::QUERY_FAILED => Error::bad_input(error.code(), error.message())
            .because(error.cause_text().unwrap_or_default().chars().take(1000).collect::<String>())
            .help("exclude such values with a condition; TRY_CAST gives null where CAST fails"),
        _ => error,
    }
}

pub(super) async fn tap(
    components: &RowComponents,
    request: &RowRequest,
    link: &str,
    condition: Option<&str>,
    limit: usize,
) -> Result<Rows> {
    let id = &request.pipeline;
    let absent = || {
        Error::unavailable(codes::NOT_RUNNING, format!("the link `{link}` is not running"))
            .in_pipeline(id)
            .help("try again once the pipeline runs its current plan")
    };
    let metrics = (components.metrics)(id).ok_or_else(absent)?;
    let deadline = Instant::now() + TAP_WITHIN;
    let wanted = if condition.is_some() { MAX_ROWS } else { limit };
    let mut batches = metrics.sample(link, wanted, TAP_WITHIN).await.ok_or_else(absent)?;
    if let (Some(condition), Some(first)) = (condition, batches.first()) {
        let plan = components.store.get_plan(&request.plan).await?;
        let matching = crate::compile_predicate(&with_dialect(&first.schema(), &plan.facts), condition)?;
        loop {
            batches = batches.iter().map(&matching).collect::<Result<_>>()?;
            batches.retain(|batch| batch.num_rows() > 0);
            let left = deadline.saturating_duration_since(Instant::now());
            if !batches.is_empty() || left.is_zero() {
                break;
            }
            batches = metrics.sample(link, wanted, left).await.ok_or_else(absent)?;
        }
    }
    let Some(first) = batches.first() else { return Ok(Rows::default()) };
    let mut table = Table::new(&first.schema(), limit);
    for batch in &batches {
        table.add(batch);
    }
    Ok(table.answer)
}
