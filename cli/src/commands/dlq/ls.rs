//! `dlq ls`: how many rows have failed, and how many of them still wait for a replay.

use conveyor_control::letters::{Count, count};
use conveyor_model::connector::Registry;
use conveyor_model::{Result, Watermark};
use serde_json::json;

use crate::args::{DlqArgs, Format};
use crate::letters::{PassedOver, places_with};
use crate::output::{self, or_dash, talk};

/// Lists the dead letters of all locations.
pub(super) async fn run(args: &DlqArgs, registry: &Registry) -> Result<()> {
    let passed = PassedOver::default();
    let all = count(&places_with(args, &passed, registry).await?.0).await?;
    if let Some(path) = args.path.as_ref().filter(|_| all.is_empty()) {
        talk(format_args!("there are no such dead letters at {path}"));
    }
    match args.output {
        Format::Text => table(&all)?,
        format => output::documents(all.iter().map(document).collect(), format)?,
    }
    passed.end()
}

fn table(all: &[Count]) -> Result<()> {
    let mut table = comfy_table::Table::new();
    table.load_style(comfy_table::presets::NOTHING);
    // Usually all dead letters are from one log, and its id is not needed.
    let several = all.iter().any(|one| one.life != all[0].life);
    let columns = ["PIPELINE", "STEP", "CODE", "ROWS", "OPEN", "REPLAYED", "FIRST", "LAST", "LIFE"];
    table.set_header(&columns[..columns.len() - usize::from(!several)]);
    for Count { summary: s, progress, life } in all {
        let [first, last] = [s.first_us, s.last_us].map(|t| Watermark(t).to_string());
        let row = [
            s.pipeline.to_string(),
            s.operator_name.clone(),
            s.code.clone(),
            s.rows.to_string(),
            or_dash(progress.map(|(open, _)| open)),
            or_dash(progress.map(|(_, replayed)| replayed)),
            first,
            last,
            life.clone(),
        ];
        table.add_row(&row[..row.len() - usize::from(!several)]);
    }
    output::line(&table.to_string())
}

fn document(Count { summary: s, progress, .. }: &Count) -> serde_json::Value {
    json!({
        "namespace": s.pipeline.namespace,
        "pipeline": s.pipeline.name,
        "stepId": s.operator_id,
        "step": s.operator_name,
        "code": s.code,
        "rows": s.rows,
        "open": progress.map(|(open, _)| open),
        "replayed": progress.map(|(_, replayed)| replayed),
        "first": Watermark(s.first_us).to_string(),
        "last": Watermark(s.last_us).to_string(),
        "life": Some(&s.life).filter(|life| !life.is_empty()),
    })
}
