//! `dlq ls|show|query|export|purge|corrections`; `dlq replay` is in `replay`.

mod corrections;
mod export;
mod ls;

use std::io::{BufRead, IsTerminal, Write};

use arrow::array::{Array, AsArray, RecordBatch};
use arrow::datatypes::{Int64Type, TimestampMicrosecondType};
use arrow::util::display::array_value_to_string;
use conveyor_api::repair::ExportFormat;
use conveyor_control::letters::lines::Lines;
use conveyor_control::letters::{self, Condition, FieldDecoder, LetterLocation, Purge};
use conveyor_control::replay::{Repair, SqlCorrection};
use conveyor_model::connector::Registry;
use conveyor_model::plan::Plan;
use conveyor_model::types::type_name;
use conveyor_model::{Error, Result, Watermark};
use conveyor_store::DeadLetterReader;
use conveyor_store::dlq::schema;
use futures::StreamExt;

use crate::args::{DataDir, DlqArgs, DlqCommand, Format, Global, Lives};
use crate::codes;
use crate::letters::{PassedOver, places_with};
use crate::manifests::Failure;
use crate::node::Node;
use crate::output::{self, Rows, talk};
use crate::replay::LetterChoice;

/// Default number of dead letters shown as text.
const DEFAULT_LIMIT: usize = 20;

/// Memory limit for a query, in bytes.
const QUERY_MEMORY: usize = 256 << 20;

/// Runs a `dlq` subcommand.
pub(super) async fn run(
    global: &Global,
    command: DlqCommand,
    correct: &[String],
    registry: &Registry,
) -> Result<(), Failure> {
    match command {
        DlqCommand::Ls(args) => Ok(ls::run(&args, registry).await?),
        DlqCommand::Show { dlq, filter, all, limit } => {
            Ok(show(&dlq, registry, filter.as_deref(), all, limit, global.quiet).await?)
        }
        DlqCommand::Query { sql, csv, dlq } if csv.is_chosen => Ok(query_as_csv(&dlq, registry, &sql).await?),
        DlqCommand::Query { sql, dlq, .. } => Ok(query(&dlq, registry, &sql).await?),
        DlqCommand::Export(args) => Ok(export::run(&args, registry).await?),
        DlqCommand::Corrections(args) => Ok(corrections::run(&args, registry).await?),
        DlqCommand::Purge { dlq, filter, yes } => Ok(purge(&dlq, registry, filter.as_deref(), yes).await?),
        DlqCommand::Replay { files, data, cluster, life, filter, from, apart, dry_run } => {
            let corrections = match from {
                Some(file) => Some(export::read_edited(&file, registry).await?),
                None => None,
            };
            let wanted =
                LetterChoice { filter: filter.as_deref(), life: life.as_ref(), corrections, apart, dry_run };
            let mut repair = Repair::default();
            repair.correction = (!correct.is_empty()).then(|| SqlCorrection::parse(correct)).transpose()?;
            repair.by = ["SUDO_USER", "USER", "LOGNAME"]
                .into_iter()
                .find_map(|name| std::env::var(name).ok())
                .unwrap_or_else(|| "conveyorctl".to_owned());
            super::replay::run(global, &files, &data, &cluster, &wanted, &repair, registry).await
        }
    }
}

async fn show(
    args: &DlqArgs,
    registry: &Registry,
    filter: Option<&str>,
    all: bool,
    limit: Option<usize>,
    quiet: bool,
) -> Result<()> {
    let most = limit.unwrap_or(if args.output == Format::Text { DEFAULT_LIMIT } else { usize::MAX });
    let (mut shown, mut lines, passed) = (Rows::new(args.output), Lines::default(), PassedOver::default());
    let (places, decoder) = places_with(args, &passed, registry).await?;
    let condition = Condition::with_fields(filter, &decoder, &places).await?;
    let print = |picked: RecordBatch| match args.output {
        Format::Text => (0..picked.num_rows()).try_for_each(|row| {
            output::line(
                &(format_letter(&picked, row, &mut lines) + &format_fields(&picked.slice(row, 1), &decoder)),
            )
        }),
        _ => shown.write(&picked),
    };
    let more = letters::select(&places, &condition, all, most, print).await?;
    if args.output != Format::Text {
        shown.finish(RecordBatch::new_empty(schema::schema()))?;
    }
    if more && !quiet {
        talk(format_args!(
            "showing the first {most}, and there are more: `--limit` sets how many are shown, `dlq ls` counts \
             them"
        ));
    }
    passed.end()
}

/// Shows the first dead letters of a plan on standard error. The data directory must have had no other run.
pub(super) async fn show_first(most: usize, data: &DataDir, plan: &Plan, registry: &Registry) -> Result<()> {
    let places = [LetterLocation {
        pipeline: Some(plan.pipeline.clone()),
        namespace: None,
        lives: Lives::All,
        reader: DeadLetterReader::open_existing(&Node::dlq_place(data, plan)?)?,
        own: None,
    }];
    let decoder = FieldDecoder::new(std::slice::from_ref(plan), registry);
    let condition = Condition::with_fields(None, &decoder, &places).await?;
    let mut lines = Lines::default();
    let print = |picked: RecordBatch| {
        for row in 0..picked.num_rows() {
            talk(format_letter(&picked, row, &mut lines) + &format_fields(&picked.slice(row, 1), &decoder));
        }
        Ok(())
    };
    letters::select(&places, &condition, true, most, print).await?;
    Ok(())
}

/// One dead letter as a few lines.
fn format_letter(letters: &RecordBatch, row: usize, lines: &mut Lines) -> String {
    let text = |name: &str| {
        let column = letters.column_by_name(name).and_then(|c| c.as_string_view_opt());
        column.filter(|c| c.is_valid(row)).map(|c| c.value(row).to_string()).unwrap_or_default()
    };
    let number = |name: &str| {
        let column = letters.column_by_name(name).and_then(|c| c.as_primitive_opt::<Int64Type>());
        column.filter(|c| c.is_valid(row)).map_or("-".to_string(), |c| c.value(row).to_string())
    };
    let at = letters
        .column_by_name(schema::FAILED_AT)
        .and_then(|c| c.as_primitive_opt::<TimestampMicrosecondType>());
    let at = at.map_or(String::new(), |c| Watermark(c.value(row)).to_string());
    let raw = letters.column_by_name(schema::RAW).and_then(|c| c.as_binary_opt::<i32>());
    let raw = raw.filter(|c| c.is_valid(row)).map(|c| strip_header_lines(c.value(row)));
    let (split, position) = (text(schema::SPLIT), number(schema::POSITION));
    let line = position.parse().ok().and_then(|at| lines.of(&split, at, raw));
    let place = match line {
        Some(line) => format!("line {line}"),
        None => format!("{position}.{}", number(schema::ROW_INDEX)),
    };
    let whole = match raw {
        Some(raw) => String::from_utf8_lossy(raw).into_owned(),
        None => text(schema::ROW_JSON),
    };
    let column = match text(schema::COLUMN_NAME) {
        name if name.is_empty() => name,
        name => format!(" (column {name})"),
    };
    format!(
        "{at} {} {} [{}] {}{column}\n  {} in {split} at {place}, epoch {}, attempt {}\n  {whole}\n",
        text(schema::PIPELINE_ID),
        text(schema::OPERATOR_NAME),
        text(schema::CODE),
        text(schema::MESSAGE),
        text(schema::SOURCE),
        number(schema::EPOCH),
        number(schema::ATTEMPTS),
    )
}

/// A line for each field of one dead letter. `>` marks the one that has failed.
fn format_fields(letter: &RecordBatch, decoder: &FieldDecoder) -> String {
    // Its content is shown in any case.
    let Ok(row) = decoder.rows(letter) else { return String::new() };
    let (fields, blamed) =
        (row.schema_ref().fields(), letter[schema::COLUMN_NAME].as_string_view().iter().next().flatten());
    let width = fields.iter().map(|field| field.name().chars().count()).max().unwrap_or(0);
    let lines = fields.iter().zip(row.columns()).map(|(field, column)| {
        let value = match array_value_to_string(column, 0).unwrap_or_else(|error| error.to_string()) {
            _ if column.logical_null_count() > 0 => "null".to_owned(),
            text if field.data_type().is_string() => format!("{text:?}"),
            text => text,
        };
        let mark = if blamed == Some(field.name()) { '>' } else { ' ' };
        format!(
            "  {mark} {:width$}  {:9}  {}\n",
            field.name(),
            type_name(field.data_type()),
            conveyor_model::text::truncated(&value, 200)
        )
    });
    lines.collect()
}

/// Strips a record's dialect prefix lines, each of which starts with a byte order mark.
fn strip_header_lines(mut raw: &[u8]) -> &[u8] {
    while raw.starts_with("\u{feff}".as_bytes())
        && let Some(end) = raw.iter().position(|byte| *byte == b'\n')
    {
        raw = &raw[end + 1..];
    }
    raw
}

async fn query(args: &DlqArgs, registry: &Registry, sql: &str) -> Result<()> {
    let passed = PassedOver::default();
    let (places, decoder) = places_with(args, &passed, registry).await?;
    let (found, mut batches) = letters::query_with_fields(places, decoder, sql, QUERY_MEMORY).await?;
    let mut shown = Rows::new(args.output);
    while let Some(batch) = batches.next().await.transpose()? {
        shown.write(&batch)?;
    }
    shown.finish(RecordBatch::new_empty(found))?;
    passed.end()
}

async fn query_as_csv(args: &DlqArgs, registry: &Registry, sql: &str) -> Result<()> {
    let passed = PassedOver::default();
    let (places, decoder) = places_with(args, &passed, registry).await?;
    let rows = letters::query_with_fields(places, decoder, sql, QUERY_MEMORY).await?;
    let mut pieces = letters::export(rows, ExportFormat::Csv, false)?;
    while let Some(piece) = pieces.next().await.transpose()? {
        output::raw(|out| out.write_all(&piece))?;
    }
    passed.end()
}

async fn purge(args: &DlqArgs, registry: &Registry, filter: Option<&str>, yes: bool) -> Result<()> {
    let passed = PassedOver::default();
    let (places, decoder) = places_with(args, &passed, registry).await?;
    let condition = Condition::with_fields(filter, &decoder, &places).await?;
    let purge = Purge::find(&places, &condition).await?;
    let found = purge.rows;
    if found == 0 {
        talk("no dead letter to purge");
        return passed.end();
    }
    if !yes && !confirmed(found, purge.files.len())? {
        talk("nothing was purged");
        return Ok(());
    }
    purge.run().await?;
    talk(format_args!("{found} dead letters purged"));
    passed.end()
}

/// Asks for confirmation, which is only possible on a terminal.
fn confirmed(rows: u64, files: usize) -> Result<bool> {
    if !std::io::stdin().is_terminal() {
        return Err(Error::bad_input(
            codes::NOT_CONFIRMED,
            format!("{rows} dead letters in {files} files would be deleted permanently"),
        )
        .help("pass --yes"));
    }
    let mut terminal = std::io::stderr();
    let question = format!("permanently delete {rows} dead letters in {files} files? [y/N] ");
    let asked = terminal.write_all(question.as_bytes()).and_then(|()| terminal.flush()).and_then(|()| {
        let mut answer = String::new();
        std::io::stdin().lock().read_line(&mut answer).map(|_| answer)
    });
    let answer = asked.map_err(|e| Error::runtime(codes::STDIN, "the answer cannot be read").because(e))?;
    Ok(matches!(answer.trim(), "y" | "Y" | "yes"))
}
