//! `context`: manages a user's named clusters.

use std::path::PathBuf;

use conveyor_model::Error;
use serde_json::json;

use crate::args::{ClusterArgs, ContextCommand, Format, Global};
use crate::cluster::{Client, Contexts, Target};
use crate::codes;
use crate::manifests::Failure;
use crate::output::{self, talk};

/// Lists, selects, creates and deletes contexts.
pub(super) fn run(global: &Global, command: &ContextCommand) -> Result<(), Failure> {
    let changes = !matches!(command, ContextCommand::Ls { .. });
    let _alone = changes.then(Contexts::lock).transpose()?;
    let mut all = Contexts::load()?;
    match command {
        ContextCommand::Ls { output } => return list(&all, *output),
        ContextCommand::Use { name } => {
            if !all.contexts.contains_key(name) {
                return Err(unknown(&all, name).into());
            }
            all.current = Some(name.clone());
        }
        ContextCommand::Set { name, cluster } => {
            let absolute =
                |path: &std::path::PathBuf| std::path::absolute(path).unwrap_or_else(|_| path.clone());
            let target = Target {
                endpoints: cluster.endpoint.clone(),
                ca: cluster.ca.as_ref().map(absolute),
                token_file: cluster.token_file.as_ref().map(absolute),
            };
            // Reject a context from which no client can be built.
            Client::new(&target)?;
            if !global.quiet {
                talk(describe(name, &target, cluster));
            }
            all.contexts.insert(name.clone(), target);
            all.current.get_or_insert_with(|| name.clone());
        }
        ContextCommand::Delete { name } => {
            if all.contexts.remove(name).is_none() {
                return Err(unknown(&all, name).into());
            }
            all.current = all.current.filter(|current| current != name);
        }
    }
    all.save()?;
    Ok(())
}

/// Describes a context, noting the values that came from the environment rather than the command line.
fn describe(name: &str, target: &Target, given: &ClusterArgs) -> String {
    let whence = |flag: &str, variable: &str| {
        if given.flags.has(flag) { String::new() } else { format!(" (from {variable})") }
    };
    let file = |kept: &Option<PathBuf>, flag: &str, variable: &str| match kept {
        Some(kept) => format!("{}{}", kept.display(), whence(flag, variable)),
        None => "none".to_owned(),
    };
    format!(
        "{name}: {}{}, authority {}, token file {}",
        target.endpoints.join(","),
        whence("endpoint", "CONVEYOR_ENDPOINT"),
        file(&target.ca, "ca", "CONVEYOR_CA"),
        file(&target.token_file, "token_file", "CONVEYOR_TOKEN_FILE")
    )
}

fn list(all: &Contexts, format: Format) -> Result<(), Failure> {
    if format != Format::Text {
        let documents = all.contexts.iter().map(|(name, target)| {
            json!({
                "name": name,
                "current": all.current.as_ref() == Some(name),
                "endpoints": target.endpoints,
                "ca": target.ca,
                "tokenFile": target.token_file,
            })
        });
        output::documents(documents.collect(), format)?;
        return Ok(());
    }
    let rows = all.contexts.iter().map(|(name, target)| {
        let mark = if all.current.as_ref() == Some(name) { "*" } else { "" };
        [mark.to_owned(), name.clone(), target.endpoints.join(",")]
    });
    output::table(&["", "NAME", "ENDPOINTS"], rows)?;
    Ok(())
}

fn unknown(all: &Contexts, name: &str) -> Error {
    let known: Vec<_> = all.contexts.keys().cloned().collect();
    Error::bad_input(codes::UNKNOWN_CONTEXT, format!("there is no context {name}"))
        .help(format!("there are: {}", known.join(", ")))
}
