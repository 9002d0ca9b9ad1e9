//! A file sink's target folder, with access to its objects through the source's readers.

use std::fs::File;

use conveyor_model::Result;

pub(crate) use conveyor_objects::Folder as Target;
pub(crate) use conveyor_objects::files::aside;

use crate::base::config::by_output_name;
use crate::base::listing::SourceFile;
use crate::base::ranges::Remote;
use crate::base::store::store_error;

/// Whether a sink with this path writes a single file.
pub(crate) fn is_one_file(path: &str) -> bool {
    by_output_name(path).0.is_some() && !path.ends_with('/')
}

/// A part written by this sink.
#[allow(clippy::large_enum_variant, reason = "one exists at a time")]
pub(crate) enum PartReader {
    /// On the local file system.
    File(File),
    /// From an object store.
    Remote(Remote),
}

/// Opens an object to read its rows.
/// Fails if it is missing or unreadable.
pub(crate) async fn part(target: &Target, name: &str) -> Result<PartReader> {
    match target {
        Target::Local(root) => aside(root.join(name), |path| File::open(path)).await.map(PartReader::File),
        Target::Remote(..) => {
            let file = file(target, name).await?;
            Ok(PartReader::Remote(Remote::new(file, tokio::runtime::Handle::current())))
        }
    }
}

/// An object as sources see it.
/// Fails if it is missing.
pub(crate) async fn file(target: &Target, name: &str) -> Result<SourceFile> {
    use object_store::ObjectStoreExt as _;

    let (store, path) = target.place(name)?;
    let meta = store.objects.head(&path).await.map_err(|e| store_error(e, &target.display(name)))?;
    Ok(SourceFile::listed(&store, meta))
}
