//! Deletes or checks many files, and syncs many folders, with several requests at once.

use std::collections::BTreeSet;

use conveyor_model::Result;
use futures::{StreamExt, TryStreamExt, stream};

use crate::codes;
use crate::write::target::Target;

/// Concurrent renames or deletions.
pub(super) const AT_ONCE: usize = 16;

pub(super) fn folders_of<'a>(paths: impl Iterator<Item = &'a String>) -> BTreeSet<&'a str> {
    paths.map(|path| path.rsplit_once('/').map_or("", |(folder, _)| folder)).collect()
}

/// Makes the names in these folders durable. A folder may be missing.
pub(super) async fn sync(target: &Target, folders: BTreeSet<&str>) -> Result<()> {
    let one = |folder| async move {
        target
            .sync(folder)
            .await
            .or_else(|error| if error.code() == codes::FILE_NOT_FOUND { Ok(()) } else { Err(error) })
    };
    stream::iter(folders.into_iter().map(Ok)).try_for_each_concurrent(AT_ONCE, one).await
}

pub(super) async fn delete(target: &Target, paths: &[String]) -> Result<()> {
    stream::iter(paths.iter().map(Ok))
        .try_for_each_concurrent(AT_ONCE, |path| async move {
            fail::fail_point!("file-clean-before-delete");
            target.delete(path).await?;
            fail::fail_point!("file-clean-after-delete");
            Ok(())
        })
        .await
}

/// Those of the files that exist, but lack the size that was recorded when they were published.
pub(super) async fn edited(target: &Target, recorded: Vec<(String, Option<u64>)>) -> Result<Vec<String>> {
    let one = |(path, bytes): (String, Option<u64>)| async move {
        match target.size(&path).await {
            Ok(size) => Ok((Some(size) != bytes).then_some(path)),
            Err(error) if error.code() == codes::FILE_NOT_FOUND => Ok(None),
            Err(error) => Err(error),
        }
    };
    let found: Vec<_> = stream::iter(recorded).map(one).buffer_unordered(AT_ONCE).try_collect().await?;
    Ok(found.into_iter().flatten().collect())
}
