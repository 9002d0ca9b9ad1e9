//! A lock on a single output file that several sinks append to.
//!
//! Appending rebuilds the file from its previous content, which would drop concurrent appends. The lock
//! outlives its process: only the sink that took it knows the previous content and can release it.

use std::time::Duration;

use conveyor_model::dead_letter::REPLAY;
use conveyor_model::{Error, Result};

use crate::codes;
use crate::write::layout::Layout;
use crate::write::target::Target;

/// Polling interval while another sink holds the lock.
const LOOK: Duration = Duration::from_millis(100);
/// Polls before giving up, a minute in total.
const LOOKS: u32 = 600;

/// Waits for the lock on a file. Returns false if `owner` already held it, from a process that was stopped.
/// Fails with `Unavailable` if another sink does not release the lock.
pub(crate) async fn take(target: &Target, file: &str, owner: &str) -> Result<bool> {
    let turn = Layout::turn(file);
    let mut holder = String::new();
    for _ in 0..LOOKS {
        if target.put_new(&turn, owner.as_bytes().to_vec()).await? {
            return Ok(true);
        }
        holder = self::holder(target, &turn).await?.unwrap_or(holder);
        if holder == owner {
            return Ok(false);
        }
        tokio::time::sleep(LOOK).await;
    }
    let message = format!("the sink `{holder}` started appending to the file and has not finished");
    let again = match holder.contains(REPLAY) {
        true => {
            "replay its pipeline's dead letters again in the same way (`conveyorctl dlq replay` or the API), which finishes the append"
        }
        false => "start its pipeline again, so that it finishes",
    };
    Err(Error::unavailable(codes::TARGET_BUSY, message).in_split(target.display(file)).help(format!(
        "{again}, then this one: no row is lost. If it will never run again, delete {}",
        target.display(&turn)
    )))
}

/// Releases the lock if `owner` holds it.
pub(crate) async fn end(target: &Target, file: &str, owner: &str) -> Result<()> {
    if is_held(target, file, owner).await? { target.delete(&Layout::turn(file)).await } else { Ok(()) }
}

/// Whether `owner` holds the lock.
pub(crate) async fn is_held(target: &Target, file: &str, owner: &str) -> Result<bool> {
    Ok(holder(target, &Layout::turn(file)).await?.as_deref() == Some(owner))
}

async fn holder(target: &Target, turn: &str) -> Result<Option<String>> {
    match target.read(turn).await {
        Ok(owner) => Ok(Some(String::from_utf8_lossy(&owner).into_owned())),
        Err(e) if e.code() == codes::FILE_NOT_FOUND => Ok(None),
        Err(e) => Err(e),
    }
}

#[cfg(test)]
mod tests {
    use conveyor_model::Kind;
    use std::sync::Arc;

    use conveyor_objects::EnvSecrets;
    use object_store::memory::InMemory;
    use object_store::path::Path;

    use super::*;
    use crate::base::store::{Store, StoreOptions, locate};

    #[tokio::test(start_paused = true)]
    async fn only_its_own_sink_goes_on_with_a_turn() {
        let dir = tempfile::tempdir().unwrap();
        let place = locate(dir.path().to_str().unwrap(), &StoreOptions::default(), &EnvSecrets).unwrap();
        let objects = Arc::new(InMemory::new());
        let store = Store::new(objects, "s3://b");
        for target in [Target::new(place).unwrap(), Target::Remote(store, Path::from("out"))] {
            check(target).await;
        }
    }

    async fn check(target: Target) {
        assert!(take(&target, "x.csv", "a").await.unwrap());
        assert!(!take(&target, "x.csv", "a").await.unwrap());
        assert!(take(&target, "y.csv", "b").await.unwrap(), "another file");
        end(&target, "x.csv", "b").await.unwrap();
        let error = take(&target, "x.csv", "b").await.unwrap_err();
        assert_eq!((error.code(), error.kind()), ("target-busy", Kind::Unavailable));
        assert!(error.to_string().contains("`a`") && error.to_string().contains("turn-"), "{error}");
        end(&target, "x.csv", "a").await.unwrap();
        assert!(take(&target, "x.csv", "b").await.unwrap());
    }
}
