//! Concatenates several objects into one.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path as FsPath;

use crate::files::{make_folder, sync_folder};

/// The pieces of an object, in order.
#[derive(Default)]
pub struct Pieces {
    /// Leading bytes.
    pub head: Vec<u8>,
    /// An object with the existing content.
    pub base: Option<String>,
    /// A line feed must be inserted after the base.
    pub gap: bool,
    /// Objects with the new content.
    pub parts: Vec<String>,
    /// Approximate total size in bytes.
    pub size: u64,
}

impl Pieces {
    /// The objects in order, each with whether a line feed follows it.
    pub(crate) fn objects(&self) -> impl Iterator<Item = (&String, bool)> {
        self.base.iter().map(|b| (b, self.gap)).chain(self.parts.iter().map(|p| (p, false)))
    }
}

/// Durably concatenates pieces in a local folder.
pub(crate) fn join_local(folder: &FsPath, pieces: &Pieces, scratch: &FsPath, to: &FsPath) -> io::Result<()> {
    make_folder(scratch.parent().unwrap_or(scratch))?;
    match fs::remove_file(scratch) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(e),
        _ => {}
    }
    // A single part is already the whole file, so link it instead of copying.
    let linked = match pieces.objects().collect::<Vec<_>>()[..] {
        [(part, false)] if pieces.head.is_empty() => fs::hard_link(folder.join(part), scratch).is_ok(),
        _ => false,
    };
    if !linked {
        let mut out = File::options().write(true).create_new(true).open(scratch)?;
        out.write_all(&pieces.head)?;
        for (part, gap) in pieces.objects() {
            io::copy(&mut File::open(folder.join(part))?, &mut out)?;
            out.write_all(if gap { b"\n" } else { b"" })?;
        }
        out.sync_all()?;
    }
    fail::fail_point!("file-join-before-rename");
    fs::rename(scratch, to)?;
    fail::fail_point!("file-join-after-rename");
    sync_folder(to.parent().unwrap_or(to))
}
