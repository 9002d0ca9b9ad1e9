//! What happens to a busy input folder: backlogs of small files, retention, compression, renames and a new disk.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::Result;
use flate2::Compression;
use flate2::write::GzEncoder;

use super::outputs::files;

/// Writes each line into a file of its own. The names have no order.
pub(super) fn backlog(root: &Path, lines: &str) -> Result<()> {
    for line in lines.split_inclusive('\n') {
        let name = format!("{:016x}.ndjson", conveyor_model::hash::fnv1a(line).rotate_left(17));
        fs::write(root.join("in").join(name), line)?;
    }
    Ok(())
}

/// About `percent` of the input files, spread over all names. At least one is not among them.
pub(super) fn share(root: &Path, percent: usize) -> Result<Vec<PathBuf>> {
    let all = files(&root.join("in"), false)?.into_iter().enumerate().skip(1);
    Ok(all.filter(|(at, _)| at * 37 % 100 < percent).map(|(_, file)| file).collect())
}

/// Renames a file to `to`, with the extension that it has.
pub(super) fn rename(file: &Path, to: &Path) -> Result<()> {
    Ok(fs::rename(file, to.with_extension(if is_compressed(file) { "ndjson.gz" } else { "ndjson" }))?)
}

/// As `gzip FILE` does.
pub(super) fn compress(file: &Path) -> Result<()> {
    if is_compressed(file) {
        return Ok(());
    }
    let mut packed = GzEncoder::new(File::create(file.with_extension("ndjson.gz"))?, Compression::fast());
    std::io::copy(&mut File::open(file)?, &mut packed)?;
    packed.finish()?.set_modified(file.metadata()?.modified()?)?;
    Ok(fs::remove_file(file)?)
}

/// Replaces the folder by a copy, as `cp -a` makes it or, without `dates`, `cp -r`.
pub(super) fn copy_to_new_disk(root: &Path, dates: bool) -> Result<()> {
    let (folder, copy) = (root.join("in"), root.join("copy"));
    fs::create_dir(&copy)?;
    for file in files(&folder, false)? {
        let to = copy.join(file.strip_prefix(&folder)?);
        fs::copy(&file, &to)?;
        if dates {
            File::open(to)?.set_modified(file.metadata()?.modified()?)?;
        }
    }
    fs::remove_dir_all(&folder)?;
    Ok(fs::rename(copy, folder)?)
}

fn is_compressed(file: &Path) -> bool {
    file.extension().is_some_and(|extension| extension == "gz")
}
