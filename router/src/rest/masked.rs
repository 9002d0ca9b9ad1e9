//! Hides from viewers what may be a credential in the URLs of manifests and plans. Operators need the text to edit it.

use axum::body::to_bytes;
use axum::extract::Request;
use axum::http::header::CONTENT_LENGTH;
use axum::middleware::Next;
use axum::response::Response;
use conveyor_model::{Error, nested};
use conveyor_net::{Access, Principal};
use serde_json::Value;

use super::problem::Problem;
use crate::codes;

pub(super) async fn for_viewers(request: Request, next: Next) -> Result<Response, Problem> {
    let may_edit = request.extensions().get::<Principal>().is_some_and(|who| who.access > Access::Viewer);
    if may_edit || !has_settings(request.uri().path()) {
        return Ok(next.run(request).await);
    }
    let (mut head, body) = next.run(request).await.into_parts();
    let mut bytes = to_bytes(body, usize::MAX)
        .await
        .map_err(|e| Error::runtime(codes::NOT_JSON, "the answer cannot be read").because(e))?;
    if let Ok(mut json) = nested::from_json::<Value>(&bytes)
        && mask(&mut json)
    {
        bytes = nested::to_json("answer", &json)?.into();
        head.headers.remove(CONTENT_LENGTH);
    }
    Ok(Response::from_parts(head, bytes.into()))
}

fn has_settings(path: &str) -> bool {
    matches!(
        path.split('/').skip(2).collect::<Vec<_>>()[..],
        ["pipelines", _, _]
            | ["pipelines", _, _, "manifest" | "plan" | "diff" | "removals" | "trash"]
            | ["objects" | "sources" | "transforms" | "lookups" | "sinks", ..]
    )
}

/// Returns whether anything has changed.
fn mask(json: &mut Value) -> bool {
    let (mut pending, mut changed) = (vec![json], false);
    while let Some(value) = pending.pop() {
        match value {
            Value::Array(items) => pending.extend(items),
            Value::Object(members) => pending.extend(members.values_mut()),
            Value::String(text) => {
                let masked = text.split('\n').map(conveyor_planner::mask_urls).collect::<Vec<_>>().join("\n");
                changed |= masked != *text;
                *text = masked;
            }
            _ => {}
        }
    }
    changed
}
