//! A snapshot's list of manifests.

use conveyor_data_files::avro::by_id::{self, Datum, list, optional, record, required};
use serde_json::Value as Json;

use super::metadata::Snapshot;

/// Indices of [`Manifest::files`] and [`Manifest::rows`].
pub(crate) const ADDED: usize = 0;
pub(crate) const EXISTING: usize = 1;
pub(crate) const DELETED: usize = 2;

#[derive(Debug, Clone)]
pub(crate) struct Manifest {
    pub(crate) path: String,
    pub(crate) bytes: i64,
    pub(crate) spec: i32,
    pub(crate) has_deletes: bool,
    pub(crate) sequence: i64,
    pub(crate) min_sequence: i64,
    /// The snapshot that added it.
    pub(crate) snapshot: i64,
    /// Version 1 may lack these counts.
    pub(crate) files: [Option<i64>; 3],
    pub(crate) rows: [Option<i64>; 3],
    /// The range of each partition field, as it is stored.
    pub(crate) partitions: Datum,
    pub(crate) first_row_id: Option<i64>,
}

impl Manifest {
    pub(crate) fn is_empty(&self) -> bool {
        self.files[ADDED] == Some(0) && self.files[EXISTING] == Some(0)
    }

    fn parse(record: &Datum) -> Option<Self> {
        let long = |id| record.get(id).long();
        Some(Self {
            path: record.get(500).text()?,
            bytes: long(501)?,
            spec: long(502)? as i32,
            has_deletes: long(517) == Some(1),
            sequence: long(515).unwrap_or(0),
            min_sequence: long(516).unwrap_or(0),
            snapshot: long(503)?,
            files: [504, 505, 506].map(long),
            rows: [512, 513, 514].map(long),
            partitions: record.get(507).clone(),
            first_row_id: long(520),
        })
    }

    fn record(&self) -> Datum {
        let mut fields = vec![
            (500, self.path.as_str().into()),
            (501, self.bytes.into()),
            (502, i64::from(self.spec).into()),
            (517, i64::from(self.has_deletes).into()),
            (515, self.sequence.into()),
            (516, self.min_sequence.into()),
            (503, self.snapshot.into()),
            (507, self.partitions.clone()),
            (520, self.first_row_id.into()),
        ];
        fields
            .extend((504..).zip(self.files.map(Datum::from)).chain((512..).zip(self.rows.map(Datum::from))));
        Datum::Record(fields)
    }
}

pub(crate) fn read(file: &[u8]) -> Option<Vec<Manifest>> {
    by_id::read(file, Manifest::parse)
}

pub(crate) fn write(version: u8, snapshot: &Snapshot, manifests: &[Manifest]) -> Option<Vec<u8>> {
    let mut metadata = vec![
        ("format-version", version.to_string()),
        ("snapshot-id", snapshot.snapshot_id.to_string()),
        ("parent-snapshot-id", Json::from(snapshot.parent_snapshot_id).to_string()),
        ("sequence-number", snapshot.sequence_number.to_string()),
    ];
    metadata.extend(snapshot.first_row_id.map(|id| ("first-row-id", id.to_string())));
    by_id::write(&schema(version), &metadata, manifests.iter().map(Manifest::record))
}

fn schema(version: u8) -> Json {
    let range = vec![
        required(509, "contains_null", "boolean"),
        optional(518, "contains_nan", "boolean"),
        optional(510, "lower_bound", "bytes"),
        optional(511, "upper_bound", "bytes"),
    ];
    let mut fields = vec![
        required(500, "manifest_path", "string"),
        required(501, "manifest_length", "long"),
        required(502, "partition_spec_id", "int"),
        required(517, "content", "int"),
        required(515, "sequence_number", "long"),
        required(516, "min_sequence_number", "long"),
        required(503, "added_snapshot_id", "long"),
        required(504, "added_files_count", "int"),
        required(505, "existing_files_count", "int"),
        required(506, "deleted_files_count", "int"),
        required(512, "added_rows_count", "long"),
        required(513, "existing_rows_count", "long"),
        required(514, "deleted_rows_count", "long"),
        optional(507, "partitions", list(508, record("r508", range))),
        optional(519, "key_metadata", "bytes"),
    ];
    fields.extend((version >= 3).then(|| optional(520, "first_row_id", "long")));
    record("manifest_file", fields)
}
