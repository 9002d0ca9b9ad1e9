//! Renames staged objects to their final names. Idempotent.

use std::collections::BTreeSet;

use conveyor_model::manifest::StagedRef;
use conveyor_model::{Error, Result};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;

use super::target::Target;
use crate::codes;

/// Concurrent renames: with `partitionBy` an epoch may have thousands of objects.
const AT_ONCE: usize = 16;

/// Gives staged objects their final names, durably.
/// Fails with `Corrupt` if an object is neither staged nor published.
pub(crate) async fn publish(target: &Target, staged: &[StagedRef]) -> Result<()> {
    let folders: BTreeSet<&str> = staged
        .iter()
        .map(|object| object.publish.rsplit_once('/').map_or("", |(folder, _)| folder))
        .collect();
    target.make(&folders).await?;
    let mut renames = FuturesUnordered::new();
    for object in staged {
        renames.push(publish_one(target, object));
        if renames.len() >= AT_ONCE {
            renames.next().await.transpose()?;
        }
    }
    while renames.next().await.transpose()?.is_some() {}
    let mut synced = FuturesUnordered::new();
    for folder in folders {
        synced.push(target.sync(folder));
        if synced.len() >= AT_ONCE {
            synced.next().await.transpose()?;
        }
    }
    while synced.next().await.transpose()?.is_some() {}
    fail::fail_point!("file-publish-after-folder-sync");
    Ok(())
}

async fn publish_one(target: &Target, object: &StagedRef) -> Result<()> {
    fail::fail_point!("file-publish-before-rename");
    if !target.rename(&object.staged, &object.publish, object.bytes).await?
        && !is_published(target, &object.publish).await?
    {
        return Err(Error::corrupt(
            codes::STAGED_OBJECT_LOST,
            format!("a committed object of {} rows is neither staged nor published", object.rows),
        )
        .in_split(target.display(&object.staged))
        .help("restore it from a backup, or reset the pipeline to write its output again"));
    }
    fail::fail_point!("file-publish-after-rename");
    Ok(())
}

/// Whether an object exists under its final name.
pub(crate) async fn is_published(target: &Target, name: &str) -> Result<bool> {
    Ok(target.exists(name).await? || target.exists_encoded(name).await?)
}
