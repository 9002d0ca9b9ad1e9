//! `backup create|list|restore`: the control state of a cluster in a directory or an object store.

use conveyor_api::client::Typed;
use conveyor_api::status::Restored;
use conveyor_model::{Error, PipelineId, Result, Watermark};
use conveyor_router::control::backup::Backup;
use conveyor_store::Backups;
use serde::Serialize;
use serde_json::json;

use crate::args::{BackupCommand, ClusterArgs, Format, Global, NAMESPACE, pipeline_id};
use crate::codes;
use crate::manifests::Failure;
use crate::output::{self, or_dash, talk};

/// Creates, lists or restores.
pub(super) async fn run(global: &Global, command: &BackupCommand) -> Result<(), Failure> {
    match command {
        BackupCommand::Create { place, cluster, name, output } => {
            create(global, &place.location, cluster, name.as_deref(), *output).await
        }
        BackupCommand::List { place, output } => list(&place.location, *output).await,
        BackupCommand::Restore { name, place, cluster, except, only, validate_only, output } => {
            let (except, only) = (pipeline_ids(except)?, pipeline_ids(only)?);
            let done =
                restore(global, &place.location, name, cluster, &only, &except, *validate_only).await?;
            if *output != Format::Text {
                output::documents(vec![done.json], *output)?;
            } else if !global.quiet {
                let what =
                    if *validate_only { "can be restored, and nothing was changed" } else { "restored" };
                talk(format_args!("{what}: {} pipelines of {name}", done.pipelines.len()));
                if !except.is_empty() {
                    let left_out = done.left_out.join(", ");
                    talk(format_args!(
                        "left out: {left_out}; `--only` restores them later, or `apply` begins them again"
                    ));
                }
            }
            Ok(())
        }
    }
}

/// Parses the values of `--only` or `--except`.
fn pipeline_ids(names: &[String]) -> Result<Vec<PipelineId>> {
    let ids: Vec<_> = names.iter().map(|name| pipeline_id(name, NAMESPACE)).collect();
    let plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '/';
    if let Some(wrong) = ids.iter().map(ToString::to_string).find(|id| !id.chars().all(plain)) {
        let why = format!("`{}` is not a valid pipeline name", wrong.escape_debug());
        return Err(Error::bad_input(codes::NAME_INVALID, why).help("write `name` or `namespace/name`"));
    }
    Ok(ids)
}

async fn create(
    global: &Global,
    location: &str,
    cluster: &ClusterArgs,
    name: Option<&str>,
    format: Format,
) -> Result<(), Failure> {
    let backup = Backup::read(super::client(cluster)?.backup().await?)?;
    let name = name.map_or_else(|| name_of(&backup), str::to_owned);
    let bytes = serde_json::to_vec(&backup)
        .map_err(|e| Error::runtime(codes::NOT_JSON, "a backup cannot be written as JSON").because(e))?;
    let size = bytes.len();
    let backups = Backups::create(location)?;
    backups.write(&name, bytes.into()).await?;
    if format != Format::Text {
        output::documents(vec![json!(Row::new(name, size as u64, Ok(&backup)))], format)?;
    } else if !global.quiet {
        talk(format_args!(
            "{name}: {} pipelines, {size} bytes, in {}",
            backup.pipeline_count(),
            backups.place(&name)
        ));
    }
    Ok(())
}

/// `conveyor-20260101T120000.000Z`: names sort chronologically.
fn name_of(backup: &Backup) -> String {
    let time = Watermark(backup.taken_at_us).to_string().replace(['-', ':'], "");
    format!("{}-{time}", backup.cluster)
}

/// A backup in a list. Of a damaged one, only name, size and problem are known.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Row {
    name: String,
    bytes: u64,
    cluster: Option<String>,
    taken_at_us: Option<i64>,
    pipelines: Option<usize>,
    problem: Option<&'static str>,
}

impl Row {
    fn new(name: String, bytes: u64, backup: Result<&Backup, &Error>) -> Self {
        let (cluster, taken_at_us) = backup.ok().map(|b| (b.cluster.clone(), b.taken_at_us)).unzip();
        let (pipelines, problem) = (backup.ok().map(Backup::pipeline_count), backup.err().map(Error::code));
        Self { name, bytes, cluster, taken_at_us, pipelines, problem }
    }
}

async fn list(location: &str, format: Format) -> Result<(), Failure> {
    let place = Backups::open(location)?;
    let mut rows = Vec::new();
    for (name, bytes) in place.list().await? {
        let read = match place.read(&name).await {
            Ok(found) => Backup::parse(&found),
            Err(error) => Err(error),
        };
        rows.push(Row::new(name, bytes, read.as_ref()));
    }
    if format != Format::Text {
        output::documents(rows.iter().map(|row| json!(row)).collect(), format)?;
        return Ok(());
    }
    let rows = rows.into_iter().map(|r| {
        let (taken, state) = (r.taken_at_us.map(Watermark), r.problem.unwrap_or("whole"));
        [
            r.name,
            or_dash(r.cluster),
            or_dash(taken),
            or_dash(r.pipelines),
            r.bytes.to_string(),
            state.to_owned(),
        ]
    });
    output::table(&["NAME", "CLUSTER", "TAKEN", "PIPELINES", "BYTES", "STATE"], rows)?;
    Ok(())
}

/// Sends a complete backup to the cluster, and waits until it is restored.
async fn restore(
    global: &Global,
    location: &str,
    name: &str,
    cluster: &ClusterArgs,
    only: &[PipelineId],
    except: &[PipelineId],
    validate_only: bool,
) -> Result<Typed<Restored>, Failure> {
    let client = super::client(cluster)?;
    let bytes = Backups::open(location)?.read(name).await?;
    let backup = Backup::parse(&bytes).map_err(|e| e.in_split(name))?;
    let document = serde_json::to_value(&backup)
        .map_err(|e| Error::runtime(codes::NOT_JSON, "a backup cannot be written as JSON").because(e))?;
    loop {
        match client.restore(&document, only, except, validate_only).await {
            // The restore outlasts a request. Repeating the request keeps waiting.
            Err(error) if error.code() == codes::RESTORE_GOES_ON => {
                if !global.quiet {
                    talk(format_args!("{}", error.message()));
                }
            }
            done => return Ok(done?),
        }
    }
}
