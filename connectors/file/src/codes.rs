//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_data_files::codes::{PARTITION_FAILED, PARTITION_VALUE};
pub(crate) use conveyor_model::codes::*;

/// The Avro file has a recursive type, which no column can hold. (input)
pub(crate) const AVRO_RECURSIVE: &str = "avro-recursive";
/// A CSV file lacks a column that the pipeline uses. Correct the file, or list the column in `optionalColumns`. (input)
pub(crate) const COLUMN_MISSING: &str = "column-missing";
/// The format does not support this compression. Change `compression` or `format`. (input)
pub(crate) const COMPRESSION_NOT_POSSIBLE: &str = "compression-not-possible";
/// A CSV record with line breaks exceeds 256 KiB. Set `multiline: true`. (input)
pub(crate) const CSV_LONG_RECORD: &str = "csv-long-record";
/// A decoder did not consume the end of its input. (failed)
pub(crate) const DECODER_STUCK: &str = "decoder-stuck";
/// The file is in a Delta table whose log does not list it as current. (input)
pub(crate) const DELTA_TABLE: &str = "delta-table";
/// A file disappeared before it was fully read. Put it back, or reset the pipeline. (input)
pub(crate) const FILE_VANISHED: &str = "file-vanished";
/// State from version 0.2.0 does not show which files were read. Check the suggested `readBefore`. (input)
pub(crate) const FILES_UNCLEAR: &str = "files-unclear";
/// Columns from folder names cannot be combined with the file's rows. (failed)
pub(crate) const FOLDER_COLUMNS: &str = "folder-columns";
/// The folder to watch does not exist. Create it, or correct `path`. (input)
pub(crate) const FOLDER_NOT_FOUND: &str = "folder-not-found";
/// The folder is a Hudi table whose files may hold replaced or deleted rows. (input)
pub(crate) const HUDI_TABLE: &str = "hudi-table";
/// The folder is an Iceberg table whose files may differ from its current content. (input)
pub(crate) const ICEBERG_TABLE: &str = "iceberg-table";
/// The Arrow file has another byte order. Rewrite it on this machine. (input)
pub(crate) const IPC_ENDIANNESS: &str = "ipc-endianness";
/// An entry of the target's ledger cannot be read. (corrupt)
pub(crate) const LEDGER_UNREADABLE: &str = "ledger-unreadable";
/// A ledger entry cannot be written. (failed)
pub(crate) const LEDGER_UNWRITABLE: &str = "ledger-unwritable";
/// A lookup row cannot be read. Correct it, or declare another column type. (input)
pub(crate) const LOOKUP_ROW: &str = "lookup-row";
/// Rows in a part of the output file were rejected. (failed)
pub(crate) const PART_REFUSED: &str = "part-refused";
/// A part of the single output file is unreadable. Move it away, or write to another path. (failed)
pub(crate) const PART_UNREADABLE: &str = "part-unreadable";
/// `partitionBy` names a column that is not a scalar. (input)
pub(crate) const PARTITION_NESTED: &str = "partition-nested";
/// The sink accepted a row that its format cannot hold. (failed)
pub(crate) const PARTITION_REFUSED: &str = "partition-refused";
/// `partitionBy` names a column twice. (input)
pub(crate) const PARTITION_TWICE: &str = "partition-twice";
/// No file or folder is named. Set `path`. (input)
pub(crate) const PATH_MISSING: &str = "path-missing";
/// Columns cannot be selected. (failed)
pub(crate) const PROJECT_FAILED: &str = "project-failed";
/// A text record was read as another format. (failed)
pub(crate) const RECORD_NOT_TEXT: &str = "record-not-text";
/// A binary file was treated as text. (failed)
pub(crate) const SHAPE_OF_NO_TEXT: &str = "shape-of-no-text";
/// `path` names one file, but `partitionBy` writes many. Name a folder. (input)
pub(crate) const SINGLE_FILE_PARTITIONS: &str = "single-file-partitions";
/// `path` names one file, which a stream would never finish. Name a folder. (input)
pub(crate) const SINGLE_FILE_STREAMING: &str = "single-file-streaming";
/// An earlier write failed, so rows of this epoch may be missing. (unavailable)
pub(crate) const SINK_BROKEN: &str = "sink-broken";
/// A file sink lost track of an open file. (failed)
pub(crate) const SINK_LOST_FILE: &str = "sink-lost-file";
/// A partly read file can no longer be read in ranges. Restore the earlier settings, or reset the pipeline. (input)
pub(crate) const SPLIT_LAYOUT_CHANGED: &str = "split-layout-changed";
/// Committed output fails its checksum. Restore it, or reset the pipeline. (corrupt)
pub(crate) const STAGED_OBJECT_DAMAGED: &str = "staged-object-damaged";
/// Committed output is neither staged nor published. Restore it, or reset the pipeline. (corrupt)
pub(crate) const STAGED_OBJECT_LOST: &str = "staged-object-lost";
/// The row's table cannot be written to its folder. (row)
pub(crate) const TABLE_FOLDER: &str = "table-folder";
/// Another sink has not finished appending to the file. Let its pipeline or replay finish first. (unavailable)
pub(crate) const TARGET_BUSY: &str = "target-busy";
/// The file to append to has other columns. Match them, or change `path`. (input)
pub(crate) const TARGET_COLUMNS: &str = "target-columns";
/// A file is where the sink's folder should be. Move it, or change `path`. (input)
pub(crate) const TARGET_NOT_FOLDER: &str = "target-not-folder";
/// The sink cannot write to its folder. Grant permission, or change `path`. (input)
pub(crate) const TARGET_NOT_WRITABLE: &str = "target-not-writable";
/// A column has another type in the folder's existing files. Cast it, or write elsewhere. (input)
pub(crate) const TARGET_TYPES: &str = "target-types";
/// The wildcard pattern is malformed. (input)
pub(crate) const WILDCARD_INVALID: &str = "wildcard-invalid";
/// An HTTP server cannot list files for wildcards. Name every file. (input)
pub(crate) const WILDCARD_OVER_HTTP: &str = "wildcard-over-http";
