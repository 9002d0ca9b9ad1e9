//! Deletion vectors, each in a Puffin file of its own.

use roaring::RoaringTreemap;
use serde_json::json;

const PUFFIN: &[u8] = b"PFA1";
const VECTOR: &[u8] = &[0xd1, 0xd3, 0x39, 0x64];
/// The reserved id of a row's position in its file.
const ROW_POSITION: i32 = i32::MAX - 2;

/// A file with the deleted rows of a data file, and the offset and length of the vector in it.
pub(crate) fn write(deleted: &RoaringTreemap, data_file: &str) -> (Vec<u8>, (i64, i64)) {
    let (mut vector, mut deleted) = (VECTOR.to_vec(), deleted.clone());
    deleted.optimize();
    deleted.serialize_into(&mut vector).expect("memory takes any bytes");
    let blob =
        [&(vector.len() as u32).to_be_bytes(), &vector[..], &crc32fast::hash(&vector).to_be_bytes()].concat();
    let footer = json!({"blobs": [{
        "type": "deletion-vector-v1", "fields": [ROW_POSITION], "snapshot-id": -1, "sequence-number": -1,
        "offset": PUFFIN.len(), "length": blob.len(),
        "properties": {"referenced-data-file": data_file, "cardinality": deleted.len().to_string()},
    }]})
    .to_string();
    let file =
        [PUFFIN, &blob, PUFFIN, footer.as_bytes(), &(footer.len() as u32).to_le_bytes(), &[0; 4], PUFFIN];
    (file.concat(), (PUFFIN.len() as i64, blob.len() as i64))
}

/// Reads the bytes at that offset; `None` if they are damaged.
pub(crate) fn read(blob: &[u8]) -> Option<RoaringTreemap> {
    let (vector, checksum) = blob.get(4..)?.split_last_chunk()?;
    (crc32fast::hash(vector) == u32::from_be_bytes(*checksum)).then_some(())?;
    RoaringTreemap::deserialize_from(vector.strip_prefix(VECTOR)?).ok()
}
