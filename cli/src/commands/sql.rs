//! `sql`: runs a text as a script, with a temporary data directory.
//!
//! The run is a child process, so that this one removes the directory however the run ends.
//! The child reports to the user itself. This process holds back its rows until it has exited with success.

pub(super) mod job;

use std::fs::File;
use std::io::{self, IsTerminal};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::AsArray;
use arrow::csv::ReaderBuilder;
use arrow::csv::reader::Format;
use arrow::datatypes::{DataType, Field, Schema};
use arrow::error::ArrowError;
use comfy_table::{Cell, CellAlignment, ContentArrangement, Table, presets};
use conveyor_model::hash::fnv1a;
use conveyor_model::{Error, Result};

use crate::args::{Global, SqlArgs, Values};
use crate::signals::Signals;
use crate::{codes, events, output};

/// Most rows of a table on a terminal.
const SHOWN: usize = 100;

/// Returns the exit code.
pub(super) async fn run(global: &Global, mut args: SqlArgs) -> Result<u8> {
    if args.text == "-" {
        args.text = crate::manifests::read_documents(&["-".into()])?.remove(0).text;
    }
    let mut signals = Signals::catch()?;
    let folder = tempfile::Builder::new().prefix("conveyor-sql-").tempdir().map_err(unwritable)?;
    let printed = folder.path().join("printed");
    // The job is named after the file, and a job replaces its own files in a folder. So each text is a job of its own.
    let script = folder.path().join(format!("query-{:08x}.sql", fnv1a(&args.text) as u32));
    std::fs::write(&script, &args.text).map_err(unwritable)?;
    let mut command = child_command(global, &script, &args.values)?;
    // A run that fails may have printed a total that lacks rows.
    command.stdout(File::create(&printed).map_err(unwritable)?);
    let mut child = command.spawn().map_err(unwritable)?;
    let status = loop {
        if let Some(status) = child.try_wait().map_err(unwritable)? {
            break status;
        }
        if tokio::time::timeout(Duration::from_millis(5), signals.next()).await.is_ok() {
            child.kill().map_err(unwritable)?;
        }
    };
    if status.success() && printed.metadata().is_ok_and(|file| file.len() > 0) {
        print(&printed, folder)?;
    }
    Ok(status.code().map_or(1, |code| code as u8))
}

/// Removes the folder first, since a closed pipe ends the program at once.
fn print(csv: &Path, folder: tempfile::TempDir) -> Result<()> {
    let mut file = File::open(csv).map_err(unwritable)?;
    let table = io::stdout().is_terminal().then(|| table(csv));
    drop(folder);
    let Some(table) = table else { return output::raw(|out| io::copy(&mut file, out).map(drop)) };
    output::line(&table.map_err(|why| {
        Error::runtime(codes::SHOW_ROWS, "the result cannot be shown as a table")
            .because(why)
            .help("pipe it to get CSV")
    })?)
}

fn unwritable(why: io::Error) -> Error {
    Error::runtime(codes::FOLDER_UNWRITABLE, "the query cannot be run in a temporary folder")
        .because(why)
        .help("set TMPDIR to a folder with free space")
}

/// The command that calls [`job::run`] in a child process.
fn child_command(global: &Global, script: &Path, values: &Values) -> Result<Command> {
    let mut command = Command::new(std::env::current_exe().map_err(unwritable)?);
    command.args(["sql", "-", "--saved-as"]).arg(script);
    command.arg(format!("--parent={}", std::process::id()));
    command.args(global.quiet.then_some("--quiet"));
    command.args(global.no_color.then_some("--no-color"));
    command.args(events::is_on().then_some("--events"));
    command.args(values.set.iter().map(|(name, value)| format!("--set={name}={value}")));
    for file in &values.value_files {
        command.arg("--values").arg(file);
    }
    Ok(command)
}

/// The first rows of a CSV file, and their number.
fn table(csv: &Path) -> Result<String, ArrowError> {
    let (found, _) = Format::default().with_header(true).infer_schema(File::open(csv)?, Some(0))?;
    let schema = Schema::new(Vec::from_iter(
        found.fields().iter().map(|field| Field::new(field.name(), DataType::Utf8, true)),
    ));
    let cell = |text: &str| {
        let side = if text.parse::<f64>().is_ok() { CellAlignment::Right } else { CellAlignment::Left };
        Cell::new(text.replace(|next: char| next.is_control() && next != '\n', " ")).set_alignment(side)
    };
    let mut table = Table::new();
    let mut count = 0;
    table
        .load_style(presets::UTF8_FULL_CONDENSED)
        .set_content_arrangement(ContentArrangement::Dynamic)
        .set_header(schema.fields().iter().map(|field| cell(field.name())));
    // A narrower table would break its values into single letters.
    if table.width().is_none_or(|width| usize::from(width) < 8 * schema.fields().len()) {
        table.set_content_arrangement(ContentArrangement::Disabled);
    }
    for rows in ReaderBuilder::new(Arc::new(schema)).with_header(true).build(File::open(csv)?)? {
        let rows = rows?;
        for row in 0..rows.num_rows().min(SHOWN.saturating_sub(count)) {
            table.add_row(rows.columns().iter().map(|column| cell(column.as_string::<i32>().value(row))));
        }
        count += rows.num_rows();
    }
    Ok(match count {
        1 => format!("{table}\n1 row"),
        ..=SHOWN => format!("{table}\n{count} rows"),
        _ => format!("{table}\n{SHOWN} of {count} rows; a pipe gets all of them"),
    })
}
