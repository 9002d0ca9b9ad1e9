//! Streams an export of dead letters, which a sidecar encodes.

use axum::body::Body;
use axum::extract::State;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::response::{IntoResponse as _, Response};
use conveyor_api::repair::{Export, ExportFormat};
use conveyor_api::row_request::RowOperation;
use conveyor_api::rows::DeadLetterFilter;
use conveyor_model::{Error, PipelineId};
use futures::{StreamExt as _, stream};
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::extract::{DeadLetterAccess, PathId, PipelinePath, QueryParams};
use super::problem::{Problem, RowErrors};
use crate::control::Control;

pub(super) fn routes() -> OpenApiRouter<Control> {
    OpenApiRouter::new().routes(routes!(export))
}

/// What to export.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default, deny_unknown_fields)]
struct ExportQuery {
    /// `csv` by default.
    #[param(required = false, inline)]
    format: ExportFormat,
    /// Those of this step.
    #[param(required = false, nullable = false)]
    step_id: Option<String>,
    /// Those with this code.
    #[param(required = false, nullable = false)]
    code: Option<String>,
    /// A condition in SQL over the columns of `dead_letters`.
    #[serde(rename = "where")]
    #[param(required = false, nullable = false)]
    condition: Option<String>,
    /// Includes those that do not await a replay.
    #[param(required = false)]
    all: bool,
    /// A SELECT over these dead letters, whose result is exported instead.
    #[param(required = false, nullable = false)]
    sql: Option<String>,
    /// In CSV, puts an apostrophe before text that a spreadsheet would take for a formula.
    #[param(required = false)]
    spreadsheet: bool,
}

/// Exports dead letters with the fields of their rows. Requires the dead-letter permission.
#[utoipa::path(get, path = "/v1/pipelines/{namespace}/{name}/dead-letters/export", tag = "repair",
    operation_id = "exportDeadLetters", params(PipelinePath, ExportQuery), security(("bearer" = [])),
    responses((status = 200, description = "The file. A later failure aborts the response",
        content(("text/csv"), ("application/x-ndjson"), ("application/vnd.apache.parquet"), ("application/vnd.apache.arrow.stream"))), RowErrors))]
async fn export(
    _: DeadLetterAccess,
    State(control): State<Control>,
    PathId(pipeline): PathId,
    QueryParams(query): QueryParams<ExportQuery>,
) -> Result<Response, Problem> {
    let (ExportQuery { format, step_id, code, condition, all, sql, spreadsheet }, mut what) =
        (query, Export::default());
    what.filter = DeadLetterFilter { step_id, code, condition };
    (what.format, what.all, what.sql, what.spreadsheet) = (format, all, sql, spreadsheet);
    let (media, ending) = match format {
        ExportFormat::Ndjson => ("application/x-ndjson", "ndjson"),
        ExportFormat::Parquet => ("application/vnd.apache.parquet", "parquet"),
        ExportFormat::Arrow => ("application/vnd.apache.arrow.stream", "arrows"),
        _ => ("text/csv; charset=utf-8", "csv"),
    };
    let file =
        format!("attachment; filename=\"{}-dead-letters.{ending}\"", super::grpc::encoded(&pipeline.name));
    let mut cursor = Cursor { control, pipeline, id: uuid::Uuid::new_v4().to_string(), next: Some(0) };
    let first = cursor.fetch(RowOperation::Export(cursor.id.clone(), what)).await?;
    let rest = stream::try_unfold(cursor, |mut cursor| async {
        let next @ Some(_) = cursor.next else { return Ok(None) };
        Ok::<_, Error>(Some((cursor.fetch(RowOperation::ExportPart(cursor.id.clone(), next)).await?, cursor)))
    });
    Ok((
        [(CONTENT_TYPE, media), (CONTENT_DISPOSITION, &file)],
        Body::from_stream(stream::iter([Ok(first)]).chain(rest)),
    )
        .into_response())
}

struct Cursor {
    control: Control,
    pipeline: PipelineId,
    id: String,
    /// `None` after the last part.
    next: Option<u64>,
}

impl Cursor {
    async fn fetch(&mut self, operation: RowOperation) -> Result<Vec<u8>, Error> {
        let mut part = self.control.rows(&self.pipeline, operation).await?;
        self.next = self.next.map(|next| next + 1).filter(|_| part.pop() != Some(0));
        Ok(part)
    }
}

impl Drop for Cursor {
    /// Ends an unfinished export. If that fails, it ends after a timeout.
    fn drop(&mut self) {
        if let (Some(_), Ok(runtime)) = (self.next, tokio::runtime::Handle::try_current()) {
            let (control, pipeline, close) = (
                self.control.clone(),
                self.pipeline.clone(),
                RowOperation::ExportPart(self.id.clone(), None),
            );
            runtime.spawn(async move { control.rows(&pipeline, close).await });
        }
    }
}
