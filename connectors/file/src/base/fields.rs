//! What the settings of files are called and what they mean, for checks, help and the manual.

use conveyor_model::connector::fields::field;
use conveyor_model::connector::{FieldKind, FieldSpec, STORE_FIELDS};

use super::config::Format;

/// Settings that say how a store is reached.
pub(crate) fn store_fields() -> Vec<FieldSpec> {
    STORE_FIELDS.to_vec()
}

/// Settings that say what a file is.
pub(crate) fn format_fields() -> Vec<FieldSpec> {
    let mut fields = vec![
        field(
            "path",
            FieldKind::Path,
            None,
            "Local path or URL (file, s3, gs, az, https); `*`, `?`, `[..]` and `**` match, and a file called `data [1].csv` is found by its name \
             too; a folder means all files below.",
        ),
        field("paths", FieldKind::List(&FieldKind::Path), None, "Several paths, in addition to `path`."),
        field(
            "format",
            FieldKind::OneOf(Format::WORDS),
            None,
            "Format; by default told by the file's extension.",
        ),
        field(
            "compression",
            FieldKind::OneOf(&["auto", "none", "gzip", "zstd"]),
            Some("auto"),
            "Compression of text files; `auto` finds it by the first bytes.",
        ),
        field(
            "folderColumns",
            FieldKind::Bool,
            Some("true"),
            "Whether folders below `path` that are called `column=value` hold columns. Their values take the place of a file's own.",
        ),
    ];
    fields.extend(csv_fields());
    fields.extend(shape_fields());
    fields.extend([
        field(
            "decompressedLimit",
            FieldKind::Size,
            Some("1TiB"),
            "Most bytes that may come out of one compressed file.",
        ),
        field(
            "maxRatio",
            FieldKind::Integer { min: 1, max: i64::MAX },
            Some("500"),
            "Most bytes that may come out for each compressed one, beyond the first 64 MiB.",
        ),
    ]);
    fields
}

/// How the values of CSV are separated and quoted.
fn csv_fields() -> Vec<FieldSpec> {
    vec![
        field(
            "nullValues",
            FieldKind::List(&FieldKind::Text),
            Some("['\\N']"),
            "CSV fields that mean null, in addition to the empty one.",
        ),
        field(
            "header",
            FieldKind::Bool,
            Some("true"),
            "Whether the first line of a CSV file names the columns.",
        ),
        field(
            "delimiter",
            FieldKind::Text,
            Some(","),
            "Character between CSV fields; a tab for .tsv files. Semicolons, tabs and `sep=` are found by themselves.",
        ),
        field("quote", FieldKind::Text, Some("\""), "Character around CSV fields."),
        field(
            "escape",
            FieldKind::Text,
            None,
            "Character before a quote within a quoted CSV field, in addition to doubling it: `\\\\` for exports of MySQL and Hive.",
        ),
    ]
}

/// How people and spreadsheets have saved a text; most of it is found by itself.
fn shape_fields() -> Vec<FieldSpec> {
    vec![
        field(
            "skipLines",
            FieldKind::Integer { min: 0, max: 1_000_000 },
            Some("0"),
            "Lines of a CSV file before its header, such as a title; found by itself where it is plain.",
        ),
        field(
            "decimal",
            FieldKind::Text,
            Some("."),
            "Character before the fraction of CSV numbers; `,` is found by itself where it is plain.",
        ),
        field(
            "thousands",
            FieldKind::Text,
            None,
            "Character between thousands of CSV numbers: `,` `.` `'` or a blank; found by itself where a number tells.",
        ),
        field(
            "trim",
            FieldKind::Bool,
            Some("false"),
            "Whether blanks around CSV values do not count; found by itself where one follows each delimiter.",
        ),
        field(
            "dateOrder",
            FieldKind::OneOf(&["dmy", "mdy"]),
            None,
            "Which comes first in CSV dates such as 01/02/2024; found by itself where a date tells.",
        ),
        field(
            "encoding",
            FieldKind::Text,
            Some("utf-8"),
            "Encoding of text files: `windows-1252`, `utf-16le` and others; UTF-16 is found by itself.",
        ),
        field(
            "lineEnds",
            FieldKind::OneOf(&["lf", "cr"]),
            Some("lf"),
            "How lines of text end: `lf` takes \\n and \\r\\n, `cr` the \\r of old Macs; found by itself.",
        ),
        field(
            "multiline",
            FieldKind::Bool,
            None,
            "CSV: whether quoted fields may hold line ends. By default it is found out; `true` reads a file in one piece, `false` takes \
             each line for a record. NDJSON: `true` for objects that span lines or stand in an array.",
        ),
    ]
}

/// Settings that say how a file is read.
pub(crate) fn read_fields() -> Vec<FieldSpec> {
    vec![
        field(
            "maxRecordBytes",
            FieldKind::Size,
            Some("8MiB"),
            "Longest text record; a longer one is a dead letter with its first 64 KiB.",
        ),
        field(
            "rangeBytes",
            FieldKind::Size,
            Some("16MiB"),
            "Size of the pieces in which large files are read by several subtasks.",
        ),
        field(
            "pollInterval",
            FieldKind::Duration,
            Some("1s"),
            "Streaming: how often to look for new files or text.",
        ),
        field(
            "follow",
            FieldKind::Bool,
            Some("false"),
            "Streaming: text files grow, and what is appended is read.",
        ),
    ]
}
