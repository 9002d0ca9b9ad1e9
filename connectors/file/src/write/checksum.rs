//! Checksums of output that is not visible yet. They are part of its name, which earlier releases treat as opaque.

use conveyor_model::{Error, Result};
use crc32fast::Hasher;

use super::target::Target;
use crate::codes;

const MARK: &str = "-crc";
/// Bytes that are read at a time.
const READ_BYTES: usize = 4 << 20;

/// A name with the CRC-32 of the content before its extension.
pub(super) fn named(name: &str, sum: u32) -> String {
    let (stem, extension) = name.rsplit_once('.').expect("staged objects and parts have an extension");
    format!("{stem}{MARK}{sum:08x}.{extension}")
}

/// The checksum in a name, if it has one.
pub(crate) fn stated(name: &str) -> Option<u32> {
    let (_, rest) = name.rsplit_once(MARK).filter(|(_, rest)| !rest.contains('/'))?;
    u32::from_str_radix(rest.get(..8)?, 16).ok()
}

/// Compares an object with the checksum in its name, if it has one and still exists.
/// Fails with `Corrupt` if they differ.
pub(crate) async fn verify(target: &Target, name: &str) -> Result<()> {
    let Some(stated) = stated(name) else { return Ok(()) };
    match sum(target, name).await {
        Ok(found) if found == stated => Ok(()),
        Ok(_) => {
            let why = "committed output has changed since it was written: its checksum does not match";
            Err(Error::corrupt(codes::STAGED_OBJECT_DAMAGED, why)
                .in_split(target.display(name))
                .help("restore it from a backup, or reset the pipeline to write its output again"))
        }
        Err(error) if target.exists(name).await? => Err(error),
        Err(_) => Ok(()),
    }
}

async fn sum(target: &Target, name: &str) -> Result<u32> {
    let (mut crc, size) = (Hasher::new(), target.size(name).await?);
    for start in (0..size).step_by(READ_BYTES) {
        crc.update(&target.read_range(name, start, READ_BYTES.min((size - start) as usize)).await?);
    }
    Ok(crc.finalize())
}
