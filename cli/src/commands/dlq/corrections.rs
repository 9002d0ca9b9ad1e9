//! `dlq corrections`: lists the corrections of dead letters, and undoes those of rebuilds.

use conveyor_control::letters::LetterLocation;
use conveyor_model::connector::Registry;
use conveyor_model::{Error, PipelineId, Result, Watermark};
use conveyor_store::dlq::{CorrectionKind, RecordedCorrection};
use serde_json::json;

use crate::args::Format;
use crate::args::dlq::CorrectionsArgs;
use crate::codes;
use crate::letters::{PassedOver, places_with};
use crate::output::{self, talk};

struct Listed<'a> {
    place: &'a LetterLocation,
    pipeline: PipelineId,
    correction: RecordedCorrection,
}

pub(crate) async fn run(args: &CorrectionsArgs, registry: &Registry) -> Result<()> {
    let passed = PassedOver::default();
    let (places, _) = places_with(&args.dlq, &passed, registry).await?;
    let mut all = Vec::new();
    for place in &places {
        let is_wanted = |id: &PipelineId| {
            place.pipeline.as_ref().is_none_or(|own| own == id)
                && place.namespace.as_ref().is_none_or(|own| *own == id.namespace)
        };
        for pipeline in place.reader.corrected_pipelines().await?.into_iter().filter(is_wanted) {
            let own = place.reader.list_corrections(&pipeline).await?;
            all.extend(own.into_iter().map(|correction| Listed {
                place,
                pipeline: pipeline.clone(),
                correction,
            }));
        }
    }
    match (&args.undo, args.dlq.output) {
        (Some(id), _) => undo(&all, id).await?,
        (None, Format::Text) => table(&all)?,
        (None, format) => output::documents(all.iter().map(document).collect(), format)?,
    }
    passed.end()
}

async fn undo(all: &[Listed<'_>], id: &str) -> Result<()> {
    let Some(Listed { place, pipeline, correction }) = all.iter().find(|one| one.correction.id() == id)
    else {
        return Err(Error::bad_input(codes::UNKNOWN_CORRECTION, format!("there is no correction `{id}`"))
            .help("`conveyorctl dlq corrections` lists them"));
    };
    if correction.kind == CorrectionKind::Replayed {
        let why = format!(
            "the {} rows of this correction are in the output, and the pipeline does not replace it",
            correction.rows
        );
        return Err(Error::bad_input(codes::CORRECTION_PUBLISHED, why)
            .in_pipeline(pipeline)
            .help("correct those rows in the target, or read the input again with `--reset`, after which they are dead letters again"));
    }
    place.reader.undo_correction(pipeline, correction).await?;
    talk(format_args!(
        "{pipeline}: undone; the next run reads those {} rows as its input has them",
        correction.rows
    ));
    Ok(())
}

fn change(correction: &RecordedCorrection) -> &str {
    let without_sql = if correction.kind == CorrectionKind::Purged { "purged" } else { "edited by hand" };
    correction.note.sql.as_deref().unwrap_or(without_sql)
}

fn table(all: &[Listed<'_>]) -> Result<()> {
    let mut table = comfy_table::Table::new();
    table.load_style(comfy_table::presets::NOTHING);
    table.set_header(["ID", "PIPELINE", "TIME", "BY", "ROWS", "APPLIES", "CORRECTION"]);
    for Listed { pipeline, correction, .. } in all {
        table.add_row([
            correction.id(),
            pipeline.to_string(),
            Watermark(correction.note.at_us).to_string(),
            correction.note.by.clone(),
            correction.rows.to_string(),
            if correction.kind == CorrectionKind::Replayed { "once" } else { "in each run" }.to_owned(),
            change(correction).replace(char::is_control, " "),
        ]);
    }
    output::line(&table.to_string())
}

fn document(Listed { pipeline, correction, .. }: &Listed<'_>) -> serde_json::Value {
    json!({
        "id": correction.id(),
        "namespace": pipeline.namespace,
        "pipeline": pipeline.name,
        "at": Watermark(correction.note.at_us).to_string(),
        "by": correction.note.by,
        "rows": correction.rows,
        "correction": change(correction),
        "appliesAgain": correction.kind != CorrectionKind::Replayed,
    })
}
