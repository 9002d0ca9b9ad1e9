//! Manifests: the data files or delete files of one partition spec.

use std::collections::BTreeMap;

use conveyor_data_files::avro::by_id::{self, Datum, list, optional, record, required};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::manifest_list::{ADDED, DELETED, EXISTING, Manifest};
use super::metadata::Metadata;
use super::types::Type;
use super::value::{Value, avro_type};

/// The reserved ids of the columns of a position delete file.
pub(crate) const FILE_PATH: i32 = i32::MAX - 101;
pub(crate) const POSITION: i32 = i32::MAX - 102;

/// Each map of counts, with its id and that of its keys. The id of its values follows that.
const COUNTS: [(&str, i32, i32); 4] = [
    ("column_sizes", 108, 117),
    ("value_counts", 109, 119),
    ("null_value_counts", 110, 121),
    ("nan_value_counts", 137, 138),
];
const BOUNDS: [(&str, i32, i32); 2] = [("lower_bounds", 125, 126), ("upper_bounds", 128, 129)];

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Content {
    #[default]
    Data,
    PositionDeletes,
    EqualityDeletes,
}

/// The sink's staged rows store this form.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct DataFile {
    pub(crate) content: Content,
    pub(crate) path: String,
    pub(crate) format: String,
    pub(crate) spec: i32,
    pub(crate) partition: Vec<Value>,
    pub(crate) rows: i64,
    pub(crate) bytes: i64,
    /// By field id: bytes, values, nulls and NaNs.
    pub(crate) counts: [BTreeMap<i32, i64>; 4],
    /// By field id: the lower and the upper bound.
    pub(crate) bounds: [BTreeMap<i32, Vec<u8>>; 2],
    pub(crate) split_offsets: Vec<i64>,
    pub(crate) equality_ids: Vec<i64>,
    pub(crate) sort_order: Option<i64>,
    pub(crate) first_row_id: Option<i64>,
    /// The only data file whose rows it deletes.
    pub(crate) referenced: Option<String>,
    /// The offset and length of a deletion vector in its file.
    pub(crate) vector: Option<(i64, i64)>,
}

#[derive(Debug, Clone)]
pub(crate) struct Entry {
    /// [`ADDED`], [`EXISTING`] or [`DELETED`].
    pub(crate) status: usize,
    pub(crate) snapshot: i64,
    pub(crate) sequence: i64,
    pub(crate) file_sequence: Option<i64>,
    pub(crate) file: DataFile,
}

impl Entry {
    /// Of a file that no snapshot has yet.
    pub(crate) fn unlisted(file: &DataFile) -> Self {
        Self { status: ADDED, snapshot: 0, sequence: 0, file_sequence: None, file: file.clone() }
    }
}

impl DataFile {
    /// The one data file that a file of position deletes applies to, if that is known.
    pub(crate) fn only_target(&self) -> Option<&str> {
        let [lower, upper] = self.bounds.each_ref().map(|bounds| bounds.get(&FILE_PATH));
        self.referenced.as_deref().or_else(|| std::str::from_utf8(lower.filter(|_| lower == upper)?).ok())
    }

    /// Deletion vectors can share a file.
    pub(crate) fn id(&self) -> (&str, Option<i64>) {
        (&self.path, self.vector.map(|(offset, _)| offset))
    }

    /// `None` also if it is encrypted.
    fn parse(record: &Datum, spec: i32, partition: &[(i32, Type)]) -> Option<Self> {
        fn pairs<T>(map: &Datum, key: i32, value: impl Fn(&Datum) -> Option<T>) -> BTreeMap<i32, T> {
            let pair = |pair: &Datum| Some((pair.get(key).long()? as i32, value(pair.get(key + 1))?));
            map.items().iter().filter_map(pair).collect()
        }
        let long = |id| record.get(id).long();
        let longs = |id| record.get(id).items().iter().filter_map(Datum::long).collect();
        let values = partition.iter().map(|(id, kind)| Value::from_avro(record.get(102).get(*id), kind));
        let contents = [Content::Data, Content::PositionDeletes, Content::EqualityDeletes];
        let file = Self {
            content: *contents.get(long(134).unwrap_or(0) as usize)?,
            path: record.get(100).text()?,
            format: record.get(101).text()?,
            spec,
            partition: values.collect::<Option<_>>()?,
            rows: long(103)?,
            bytes: long(104)?,
            counts: COUNTS.map(|(_, id, key)| pairs(record.get(id), key, Datum::long)),
            bounds: BOUNDS
                .map(|(_, id, key)| pairs(record.get(id), key, |bound| Some(bound.bytes()?.to_vec()))),
            split_offsets: longs(132),
            equality_ids: longs(135),
            sort_order: long(140),
            first_row_id: long(142),
            referenced: record.get(143).text(),
            vector: long(144).zip(long(145)),
        };
        record.get(131).bytes().is_none().then_some(file)
    }

    fn record(&self, partition: &[(i32, Type)]) -> Datum {
        fn pairs<T>(map: &BTreeMap<i32, T>, key: i32, value: impl Fn(&T) -> Datum) -> Datum {
            let pair = |(id, one): (&i32, &T)| {
                Datum::Record(vec![(key, i64::from(*id).into()), (key + 1, value(one))])
            };
            Datum::Array(map.iter().map(pair).collect())
        }
        let longs =
            |all: &[i64]| all.first().map(|_| Datum::Array(all.iter().copied().map(Datum::Long).collect()));
        let values =
            partition.iter().zip(&self.partition).map(|((id, kind), value)| (*id, value.to_avro(kind)));
        let mut fields = vec![
            (134, (self.content as i64).into()),
            (100, self.path.as_str().into()),
            (101, self.format.as_str().into()),
            (102, Datum::Record(values.collect())),
            (103, self.rows.into()),
            (104, self.bytes.into()),
            (132, longs(&self.split_offsets).into()),
            (135, longs(&self.equality_ids).into()),
            (140, self.sort_order.into()),
            (142, self.first_row_id.into()),
            (143, self.referenced.as_deref().into()),
            (144, self.vector.map(|(offset, _)| offset).into()),
            (145, self.vector.map(|(_, length)| length).into()),
        ];
        let counts = COUNTS.iter().zip(&self.counts);
        fields.extend(counts.map(|((_, id, key), map)| (*id, pairs(map, *key, |count| Datum::Long(*count)))));
        let bounds = BOUNDS.iter().zip(&self.bounds);
        fields.extend(
            bounds.map(|((_, id, key), map)| (*id, pairs(map, *key, |bound| Datum::Bytes(bound.clone())))),
        );
        Datum::Record(fields)
    }
}

/// The entries of live files, with what they inherit from their manifest.
pub(crate) fn read(file: &[u8], manifest: &Manifest, table: &Metadata) -> Option<Vec<Entry>> {
    table.spec(manifest.spec)?;
    let types = table.partition_types(manifest.spec).into_iter();
    let partition = Vec::from_iter(types.map(|(field, kind)| (field.field_id, kind.unwrap_or(Type::Binary))));
    let mut next_row_id = manifest.first_row_id;
    let mut entries = by_id::read(file, |record| {
        let status = *[EXISTING, ADDED, DELETED].get(record.get(0).long()? as usize)?;
        let mut file = DataFile::parse(record.get(2), manifest.spec, &partition)?;
        if status != DELETED && file.first_row_id.is_none() {
            file.first_row_id = next_row_id;
            next_row_id = next_row_id.map(|id| id + file.rows);
        }
        Some(Entry {
            status,
            snapshot: record.get(1).long().unwrap_or(manifest.snapshot),
            sequence: record.get(3).long().unwrap_or(manifest.sequence),
            file_sequence: record.get(4).long().or((status == ADDED).then_some(manifest.sequence)),
            file,
        })
    })?;
    entries.retain(|entry| entry.status != DELETED);
    Some(entries)
}

/// The bytes of a manifest that a snapshot adds, and its line in the list. The entries must share their spec, and be all data or
/// all deletes. `None` if a type of the spec is unknown.
pub(crate) fn write(
    path: String,
    entries: &[Entry],
    snapshot: i64,
    sequence: i64,
    table: &Metadata,
) -> Option<(Vec<u8>, Manifest)> {
    let (spec, has_deletes) = (entries.first()?.file.spec, entries[0].file.content != Content::Data);
    let (mut partition, mut fields) = (Vec::new(), Vec::new());
    for (field, kind) in table.partition_types(spec) {
        fields.push(optional(
            field.field_id,
            &avro_name(&field.name),
            avro_type(kind.as_ref()?, field.field_id),
        ));
        partition.push((field.field_id, kind?));
    }
    let metadata = [
        ("schema", json!(table.schema()).to_string()),
        ("schema-id", table.current_schema_id.to_string()),
        ("partition-spec", json!(table.spec(spec)?.fields).to_string()),
        ("partition-spec-id", spec.to_string()),
        ("format-version", table.format_version.to_string()),
        ("content", if has_deletes { "deletes" } else { "data" }.to_owned()),
    ];
    let records = entries.iter().map(|entry| {
        Datum::Record(vec![
            (0, [1, 0, 2][entry.status].into()),
            (1, entry.snapshot.into()),
            (3, entry.sequence.into()),
            (4, entry.file_sequence.into()),
            (2, entry.file.record(&partition)),
        ])
    });
    let bytes = by_id::write(&schema(table.format_version, fields), &metadata, records)?;
    let with = |status| entries.iter().filter(move |entry| entry.status == status);
    let ranges = partition.iter().enumerate().map(|(at, (_, kind))| range(entries, at, kind));
    let manifest = Manifest {
        path,
        bytes: bytes.len() as i64,
        spec,
        has_deletes,
        sequence,
        min_sequence: with(ADDED).chain(with(EXISTING)).map(|entry| entry.sequence).min().unwrap_or(sequence),
        snapshot,
        files: [ADDED, EXISTING, DELETED].map(|status| Some(with(status).count() as i64)),
        rows: [ADDED, EXISTING, DELETED].map(|status| Some(with(status).map(|entry| entry.file.rows).sum())),
        partitions: Datum::Array(ranges.collect()),
        first_row_id: None,
    };
    Some((bytes, manifest))
}

/// Summarizes one partition field.
fn range(entries: &[Entry], at: usize, kind: &Type) -> Datum {
    let values = || entries.iter().map(|entry| &entry.file.partition[at]);
    let ordered = || values().filter(|value| **value != Value::Null && !value.is_nan());
    let bound = |value: Option<&Value>| value.map(|value| Datum::Bytes(value.to_bytes(kind))).into();
    Datum::Record(vec![
        (509, Datum::Bool(values().any(|value| *value == Value::Null))),
        (518, Datum::Bool(values().any(Value::is_nan))),
        (510, bound(ordered().min())),
        (511, bound(ordered().max())),
    ])
}

/// Avro's names have only ASCII letters, digits and `_`, and no digit first.
fn avro_name(name: &str) -> String {
    let letter = |(at, letter): (usize, char)| match letter {
        '0'..='9' if at == 0 => format!("_{letter}"),
        'a'..='z' | 'A'..='Z' | '0'..='9' | '_' => letter.into(),
        _ => format!("_x{:X}", u32::from(letter)),
    };
    name.char_indices().map(letter).collect()
}

fn schema(version: u8, partition: Vec<Json>) -> Json {
    let map = |(name, id, key): (&str, i32, i32), kind: &str| {
        let pair = record(
            &format!("k{key}_v{}", key + 1),
            vec![required(key, "key", "int"), required(key + 1, "value", kind)],
        );
        optional(id, name, json!({"type": "array", "items": pair, "logicalType": "map"}))
    };
    let mut file = vec![
        required(134, "content", "int"),
        required(100, "file_path", "string"),
        required(101, "file_format", "string"),
        required(102, "partition", record("r102", partition)),
        required(103, "record_count", "long"),
        required(104, "file_size_in_bytes", "long"),
    ];
    file.extend(
        COUNTS.map(|counts| map(counts, "long")).into_iter().chain(BOUNDS.map(|bounds| map(bounds, "bytes"))),
    );
    file.extend([
        optional(131, "key_metadata", "bytes"),
        optional(132, "split_offsets", list(133, "long")),
        optional(135, "equality_ids", list(136, "int")),
        optional(140, "sort_order_id", "int"),
        optional(143, "referenced_data_file", "string"),
    ]);
    let third = [(142, "first_row_id"), (144, "content_offset"), (145, "content_size_in_bytes")];
    file.extend(third.into_iter().filter(|_| version >= 3).map(|(id, name)| optional(id, name, "long")));
    let entry = vec![
        required(0, "status", "int"),
        optional(1, "snapshot_id", "long"),
        optional(3, "sequence_number", "long"),
        optional(4, "file_sequence_number", "long"),
        required(2, "data_file", record("r2", file)),
    ];
    record("manifest_entry", entry)
}
