//! `schema ls`, `register` and `diff`: a cluster's named schemas.

use std::path::PathBuf;

use conveyor_api::client::Typed;
use conveyor_api::schemas::{SchemaBody, SchemaVersion};
use conveyor_model::connector::Registry;
use conveyor_model::{Error, Result};
use conveyor_planner::schemas::{Column, Compatibility, Draft, changes, conflicts};
use serde_json::{Value, json};

use crate::args::{Format, Global, SchemaCommand};
use crate::cluster::Client;
use crate::codes;
use crate::manifests::{self, Failure};
use crate::output::{self, talk};

/// Runs a subcommand.
pub(super) async fn run(global: &Global, command: SchemaCommand, registry: &Registry) -> Result<(), Failure> {
    match command {
        SchemaCommand::Ls { name, cluster, output: format } => {
            let client = super::client(&cluster)?;
            let all = match name {
                Some(name) => client.schema_versions(&name).await?,
                None => client.schemas().await?,
            };
            list(all, format)?;
        }
        SchemaCommand::Register { files, named, cluster, validate_only, output: format } => {
            let drafts = read(&[files, named].concat(), None, registry)?;
            let says = format == Format::Text && !global.quiet;
            let done = register(&super::client(&cluster)?, &drafts, validate_only, says).await?;
            if format != Format::Text {
                output::documents(done, format)?;
            }
        }
        SchemaCommand::Diff { name, from, to, file, cluster, output: format } => {
            let drafts = file.map(|file| read(&[file], Some(&name), registry)).transpose()?;
            let all = super::client(&cluster)?.schema_versions(&name).await?;
            let (before, new) = match drafts.into_iter().flatten().next() {
                Some(draft) => (0, draft.alone()?.columns),
                None => {
                    let new = pick(&all, &name, to.unwrap_or(0))?;
                    (new.version.max(2) - 1, columns(new))
                }
            };
            diff(&columns(pick(&all, &name, from.unwrap_or(before))?), &new, format)?;
        }
    }
    Ok(())
}

/// Registers schemas, all of which are checked first, and returns the routers' answers. With `says`, reports each.
async fn register(client: &Client, drafts: &[Draft], validate_only: bool, says: bool) -> Result<Vec<Value>> {
    let mut checked = Vec::new();
    for draft in drafts {
        let body = Typed::<SchemaBody>::parse(json!(draft))?.value;
        checked.push((client.register_schema(&body, true).await?, body));
    }
    let mut all = Vec::new();
    for (mut done, body) in checked {
        if done.created && !validate_only {
            done = client.register_schema(&body, false).await?;
        }
        let SchemaVersion { name, version, active, .. } = &done.schema;
        let what = match (done.created, *active) {
            (true, _) if validate_only => format!("version {version} (nothing was changed)"),
            (true, _) => format!("version {version}"),
            (false, true) => format!("unchanged, version {version}"),
            (false, false) => format!("unchanged, version {version}; a newer version stays active"),
        };
        if says {
            talk(format_args!("schema {name}: {what}"));
        }
        all.push(done.json);
    }
    Ok(all)
}

/// The Schema documents of manifests, or the one with this name. There must be one.
fn read(files: &[PathBuf], name: Option<&String>, registry: &Registry) -> Result<Vec<Draft>, Failure> {
    let mut drafts = manifests::schemas(files, registry)?;
    drafts.retain(|draft| name.is_none_or(|name| *name == draft.name));
    if drafts.is_empty() {
        let which = name.map_or_else(String::new, |name| format!(" named `{name}`"));
        return Err(Error::bad_input(
            codes::UNKNOWN_SCHEMA,
            format!("the manifests contain no Schema{which}"),
        )
        .help("give the file or folder that contains it with -f")
        .into());
    }
    Ok(drafts)
}

fn list(all: Vec<Typed<SchemaVersion>>, format: Format) -> Result<()> {
    if format != Format::Text {
        return output::documents(all.into_iter().map(|one| one.json).collect(), format);
    }
    let rows = all.iter().map(|one| {
        let version = format!("{}{}", one.version, if one.active { " (active)" } else { "" });
        [one.name.clone(), version, one.compatibility.clone(), one.columns.len().to_string()]
    });
    output::table(&["SCHEMA", "VERSION", "COMPATIBILITY", "COLUMNS"], rows)
}

/// A version by its number; 0 is the active one.
fn pick<'a>(all: &'a [Typed<SchemaVersion>], name: &str, version: u64) -> Result<&'a SchemaVersion> {
    let found = all.iter().rev().find(|one| version == 0 || one.version == version);
    found.map(|one| &one.value).ok_or_else(|| {
        Error::bad_input(codes::UNKNOWN_SCHEMA, format!("the schema `{name}` has no version {version}"))
            .help(format!("`conveyorctl schema ls {name}` lists its versions"))
    })
}

fn columns(version: &SchemaVersion) -> Vec<Column> {
    let all = version.columns.iter().cloned();
    all.map(|one| Column { name: one.name, type_name: one.type_name, optional: one.optional }).collect()
}

fn diff(old: &[Column], new: &[Column], format: Format) -> Result<()> {
    let changed = changes(old, new);
    let [backward, forward] =
        [Compatibility::Backward, Compatibility::Forward].map(|mode| conflicts(old, new, mode));
    if format != Format::Text {
        let verdict = |reasons: &[String]| json!({"compatible": reasons.is_empty(), "reasons": reasons});
        let all = json!({"changes": changed, "backward": verdict(&backward), "forward": verdict(&forward)});
        return if format == Format::Json {
            output::json(&all)
        } else {
            output::documents(vec![all], format)
        };
    }
    if changed.is_empty() {
        return output::line("no column differs");
    }
    changed.iter().try_for_each(|change| output::line(&change.to_string()))?;
    for (direction, reasons) in [("backward", backward), ("forward", forward)] {
        output::line(&format!("{direction}: {}compatible", if reasons.is_empty() { "" } else { "not " }))?;
        reasons.iter().try_for_each(|reason| output::line(&format!("  {reason}")))?;
    }
    Ok(())
}
