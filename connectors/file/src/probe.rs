//! Probes a location: whether files exist and are readable, and whether a folder is writable. Leaves nothing.

use std::fs::OpenOptions;
use std::hash::{BuildHasher as _, RandomState};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use conveyor_model::connector::Probe;
use conveyor_model::secret::Secrets;
use conveyor_model::{Error, Kind, Result};
use conveyor_objects::Folder;
use conveyor_objects::files::aside;

use crate::base::config::SourceConfig;
use crate::base::listing::is_pattern;
use crate::base::store::{StoreOptions, locate};
use crate::codes;

/// Checks that a source's watched folders exist, when they have no files yet.
///
/// # Errors
/// `folder-not-found`, or the store's error.
pub(crate) async fn watched(config: &SourceConfig, secrets: &dyn Secrets) -> Result<()> {
    if let Some(notifications) = &config.notifications {
        conveyor_objects::sqs::Queue::new(&notifications.sqs, &config.store, None)?.attributes().await?;
    }
    for (pattern, location) in config.patterns()?.iter().zip(config.locations(secrets)?) {
        let Some(path) = location.local_path() else { continue };
        let fixed = path.components().take_while(|part| !is_pattern(&part.as_os_str().to_string_lossy()));
        let fixed: PathBuf = fixed.collect();
        // A path without wildcards may be a file that does not exist yet.
        let folder =
            if fixed == path && !pattern.ends_with('/') { fixed.parent().unwrap_or(&fixed) } else { &fixed };
        if !folder.is_dir() {
            return Err(Error::bad_input(codes::FOLDER_NOT_FOUND, "the folder to watch does not exist")
                .in_split(folder.display())
                .help("create it, or correct `path`"));
        }
    }
    Ok(())
}

/// Tries to write to and list a folder. The sink creates a missing one, so its nearest ancestor is tried.
///
/// # Errors
/// What is missing, and where.
pub(crate) async fn writable(folder: &str, store: &StoreOptions, secrets: &dyn Secrets) -> Result<Probe> {
    let location = locate(folder, store, secrets)?;
    if let Some(path) = location.local_path() {
        return local(path).await;
    }
    let target = Folder::new(location)?;
    let url = target.display("");
    let name = format!("_conveyor/{}", probe_name());
    let refused = |error: Error| {
        let help = "check the bucket's name and the credentials: a sink needs permission to list, write, read and delete";
        if error.kind() == Kind::Unavailable { error } else { error.help(help) }
    };
    target.put_new(&name, b"probe".to_vec()).await.map_err(refused)?;
    let read = async {
        target.names("_conveyor").await?;
        target.read(&name).await
    };
    let read = read.await;
    target.delete(&name).await.map_err(refused)?;
    read.map_err(refused)?;
    Ok(Probe::of([format!("{url} may be listed, written, read and cleaned up")]))
}

async fn local(path: PathBuf) -> Result<Probe> {
    let (there, tried) = aside(path.clone(), |path| {
        let there = path.ancestors().find(|folder| folder.exists()).unwrap_or(Path::new("/")).to_owned();
        let tried = try_folder(&there);
        Ok((there, tried))
    })
    .await?;
    let Err(error) = tried else {
        let seen = match there == path {
            true => format!("{} may be listed and written", path.display()),
            false => format!("{} can be created in {}", path.display(), there.display()),
        };
        return Ok(Probe::of([seen]));
    };
    let (code, why, help) = match error.kind() {
        ErrorKind::NotADirectory => (
            codes::TARGET_NOT_FOLDER,
            "a file exists where the sink's folder should be",
            "move it away, or give the sink another `path`",
        ),
        ErrorKind::StorageFull => (
            codes::DISK_FULL,
            "the disk of the sink is full",
            "free some space, or give the sink another `path`",
        ),
        _ => (
            codes::TARGET_NOT_WRITABLE,
            "the sink cannot write here",
            "give this user permission to list and write the folder, or give the sink another `path`",
        ),
    };
    Err(Error::bad_input(code, why).in_split(there.display()).because(error).help(help))
}

/// A unique name, since other sinks and processes may probe the same place concurrently.
fn probe_name() -> String {
    format!("probe-{:016x}", RandomState::new().hash_one(std::process::id()))
}

/// Lists a folder, then creates and deletes a file in it.
fn try_folder(folder: &Path) -> std::io::Result<()> {
    std::fs::read_dir(folder)?.next().transpose()?;
    let file = folder.join(format!("_conveyor-{}", probe_name()));
    OpenOptions::new().write(true).create_new(true).open(&file)?;
    std::fs::remove_file(file)
}

#[cfg(test)]
mod tests {
    use conveyor_connector_sdk::settings::ConnectorSettings as _;
    use conveyor_objects::EnvSecrets;

    use super::*;

    async fn write(path: &Path) -> Result<Probe> {
        writable(&path.display().to_string(), &StoreOptions::default(), &EnvSecrets).await
    }

    #[test]
    fn many_sinks_try_one_folder_at_once() {
        let folder = tempfile::tempdir().unwrap();
        std::thread::scope(|threads| {
            for _ in 0..8 {
                threads.spawn(|| (0..500).for_each(|_| try_folder(folder.path()).unwrap()));
            }
        });
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
    }

    #[tokio::test]
    async fn a_try_leaves_nothing_behind() {
        let folder = tempfile::tempdir().unwrap();
        let seen = write(folder.path()).await.unwrap().seen;
        assert!(seen[0].ends_with("may be listed and written"), "{seen:?}");
        let seen = write(&folder.path().join("new/deep")).await.unwrap().seen;
        assert!(seen[0].contains("can be created in"), "{seen:?}");
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
    }

    #[tokio::test]
    async fn what_is_missing_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("file");
        std::fs::write(&file, "x").unwrap();
        let error = write(&file.join("out")).await.unwrap_err();
        assert_eq!(error.code(), "target-not-folder");
        assert!(error.to_string().contains(&file.display().to_string()), "{error}");
        let watched = async |path: PathBuf| {
            let config = serde_json::json!({"path": path.display().to_string()});
            super::watched(&SourceConfig::from_config(&config).unwrap(), &EnvSecrets).await
        };
        assert_eq!(watched(folder.path().join("in/*.csv")).await.unwrap_err().code(), "folder-not-found");
        for there in ["*.csv", "later.csv", "file"] {
            watched(folder.path().join(there)).await.unwrap();
        }
    }
}
