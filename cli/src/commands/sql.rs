//! `sql`: runs a text as a script, with a temporary data directory.
//!
//! The run is a child process, so that this one removes the directory however the run ends.

use std::fs::File;
use std::io::{self, IsTerminal};
use std::path::Path;
use std::process::{Command, Stdio};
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

use crate::args::added::SqlArgs;
use crate::signals::Signals;
use crate::{codes, exit, output};

/// Most rows of a table on a terminal.
const SHOWN: usize = 100;

/// Returns the exit code.
pub(super) async fn run(mut args: SqlArgs, is_quiet: bool) -> Result<u8> {
    if args.text == "-" {
        args.text = crate::manifests::read_documents(&["-".into()])?.remove(0).text;
    }
    let mut signals = Signals::catch()?;
    let folder = tempfile::Builder::new().prefix("conveyor-sql-").tempdir().map_err(unwritable)?;
    let [printed, messages] = ["printed", "messages"].map(|name| folder.path().join(name));
    // The job is named after the file, and a job replaces its own files in a folder. So each text is a job of its own.
    let script = folder.path().join(format!("query-{:08x}.sql", fnv1a(&args.text) as u32));
    std::fs::write(&script, &args.text).map_err(unwritable)?;
    let mut command = own_command(&["run"], folder.path())?;
    command.arg(&script).stderr(File::create(&messages).map_err(unwritable)?);
    command.args(is_quiet.then_some("--quiet"));
    command.args(args.values.set.iter().map(|(name, value)| format!("--set={name}={value}")));
    command.args(args.values.value_files.iter().flat_map(|file| ["--values".as_ref(), file.as_os_str()]));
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
    let messages =
        std::fs::read_to_string(&messages).map_err(unwritable)?.replace(&*script.to_string_lossy(), "query");
    let has_dead_letters = show_messages(&messages, folder.path())?;
    if status.success() && has_dead_letters && !args.text.to_lowercase().contains("ignore_errors") {
        let error = Error::runtime(codes::ROWS_LEFT_OUT, "the result lacks the rows that failed")
            .help("accept that with `read_csv('…', ignore_errors = true)`, or save the text as a script and use `conveyorctl run`, which keeps them");
        return Ok(exit::report_in_lines(&error));
    }
    if status.success() && printed.metadata().is_ok_and(|file| file.len() > 0) {
        print(&printed, folder)?;
    }
    Ok(status.code().map_or(1, |code| code as u8))
}

/// Removes the folder first, since a closed pipe ends the program at once.
fn print(csv: &Path, folder: tempfile::TempDir) -> Result<()> {
    let (mut file, table) =
        (File::open(csv).map_err(unwritable)?, io::stdout().is_terminal().then(|| table(csv)));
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

fn own_command(words: &[&str], folder: &Path) -> Result<Command> {
    let mut command = Command::new(std::env::current_exe().map_err(unwritable)?);
    command
        .args(words)
        .arg("--data-dir")
        .arg(folder.join("data"))
        .arg(format!("--parent={}", std::process::id()));
    // These would make the run store its checkpoints elsewhere, or listen on a port.
    for variable in
        ["CONVEYOR_STORE", "CONVEYOR_STORE_SETTINGS", "CONVEYOR_CONFIG", "FLIGHT_ADDRESS", "METRICS_ADDRESS"]
    {
        command.env_remove(variable);
    }
    Ok(command)
}

/// Prints the warnings and errors of the run, with its first dead letters in place of the advice to look at them. Returns whether it has any.
fn show_messages(messages: &str, folder: &Path) -> Result<bool> {
    const ADVICE: &str = "`conveyorctl dlq show";
    let has_dead_letters = messages.contains(ADVICE);
    if has_dead_letters {
        own_command(&["dlq", "show", "--limit=3"], folder)?
            .stdout(io::stderr())
            .stderr(Stdio::null())
            .status()
            .map_err(unwritable)?;
    }
    let mut is_summary = false;
    for line in messages.replace(&format!("{ADVICE}` lists the rows: fix them"), "Fix the rows").lines() {
        is_summary = line.starts_with("pipeline ")
            || is_summary && !line.starts_with("error") && !line.starts_with("warning");
        match line.split_once(&format!(": {ADVICE}")) {
            Some((count, _)) if is_summary => output::talk(count.trim()),
            _ if is_summary => {}
            _ => output::talk(line),
        }
    }
    Ok(has_dead_letters)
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
    let (mut table, mut count) = (Table::new(), 0);
    table
        .load_preset(presets::UTF8_FULL_CONDENSED)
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
