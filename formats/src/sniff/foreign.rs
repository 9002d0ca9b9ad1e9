//! Detects files that are not text, whatever their name, and would be read as empty or garbage rows.

use conveyor_model::{Error, Result};

use crate::codes;

/// Magic bytes, the kind of file that they indicate, and a suggested fix.
const KINDS: [(&[u8], &str, &str); 14] = [
    (b"\x1F\x8B", "compressed with gzip", "set `compression: gzip`, or name it `.gz`"),
    (b"\x28\xB5\x2F\xFD", "compressed with zstd", "set `compression: zstd`, or name it `.zst`"),
    (b"BZh91AY&SY", "compressed with bzip2", "name it `.bz2`"),
    (b"\xFD7zXZ", "compressed with xz", "name it `.xz`"),
    (b"PK\x03\x04", "a zip archive or an Excel workbook", "unpack it, or save the sheet as CSV"),
    (b"\xD0\xCF\x11\xE0", "an Excel workbook", "save the sheet as CSV"),
    (b"PAR1\x15", "Parquet", "set `format: parquet`"),
    (b"ARROW1\0", "an Arrow file", "set `format: ipc`"),
    (b"Obj\x01", "Avro", "set `format: avro`"),
    (b"%PDF-", "a PDF document", "export its table as CSV"),
    (b"SQLite format 3\0", "an SQLite database", "export the table as CSV"),
    (b"<html", "a web page", "export its table as CSV"),
    (b"<!doctype", "a web page", "export its table as CSV"),
    (b"<?xml", "XML", "write it as NDJSON or CSV"),
];

/// The suggested fix for a file whose extension indicates an unsupported format.
pub fn help_for_extension(name: &str) -> Option<&'static str> {
    match name.rsplit_once('.')?.1.to_ascii_lowercase().as_str() {
        "zip" | "7z" | "rar" | "tar" | "tgz" | "bz2" | "xz" => {
            Some("unpack it, or compress it with gzip or zstd")
        }
        "xlsx" | "xls" | "xlsm" | "ods" | "numbers" => Some("save the sheet as CSV"),
        _ => None,
    }
}

/// Rejects such a file by its first bytes. Plain `lines` may be a web page.
///
/// # Errors
/// `file-format`, with the kind of file and a suggested fix.
pub fn check_text(sample: &[u8], lines: bool) -> Result<()> {
    let text = sample.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(sample).trim_ascii_start();
    let begins = |with: &[u8]| match with {
        [b'<', ..] => !lines && text.get(..with.len()).is_some_and(|head| head.eq_ignore_ascii_case(with)),
        _ => sample.starts_with(with),
    };
    if !lines && is_drawn(text) {
        return Err(Error::bad_input(
            codes::FILE_FORMAT,
            "the file is a table formatted for display, with lines between its cells",
        )
        .help("write it as CSV, as with `psql --csv`, `mysql --batch` or `sqlite3 -csv`"));
    }
    let Some((_, what, help)) = KINDS.iter().find(|(with, ..)| begins(with)) else { return Ok(()) };
    Err(Error::bad_input(codes::FILE_FORMAT, format!("the file is not text: it is {what}")).help(*help))
}

/// Whether a ruled line is drawn above or below the column names.
fn is_drawn(text: &[u8]) -> bool {
    let drawn = |line: &[u8]| {
        let line = line.trim_ascii();
        line.iter().all(|b| matches!(b, b'-' | b'+' | b'|' | b'=' | b':' | b' '))
            && line.windows(2).any(|pair| pair == b"--" || pair == b"==")
            && line.iter().any(|b| matches!(b, b'+' | b'|'))
    };
    super::split_lines(text).take(2).any(drawn)
}

/// Detects compression from a file's first bytes: `gzip` or `zstd`.
pub fn packed(sample: &[u8]) -> Option<&'static str> {
    match sample {
        [0x1F, 0x8B, 8, ..] => Some("gzip"),
        [0x28, 0xB5, 0x2F, 0xFD, ..] => Some("zstd"),
        _ => None,
    }
}

/// The actual kind of a file that is not in the columnar format its name implies, and a suggested fix.
pub fn kind_of(sample: &[u8]) -> Option<(String, String)> {
    if let Some((_, what, help)) = KINDS.iter().find(|(with, ..)| with[0] != b'<' && sample.starts_with(with))
    {
        return Some(((*what).to_owned(), (*help).to_owned()));
    }
    let text = sample.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(sample);
    let text = match std::str::from_utf8(text) {
        Ok(text) => text,
        // The sample may end within a character.
        Err(e) if e.error_len().is_none() => std::str::from_utf8(&text[..e.valid_up_to()]).ok()?,
        Err(_) => return None,
    };
    let plain = text.chars().all(|c| !c.is_control() || matches!(c, '\n' | '\r' | '\t'));
    let format = if text.trim_start().starts_with(['{', '[']) { "ndjson" } else { "csv" };
    (plain && !text.is_empty())
        .then(|| ("text".to_owned(), format!("set `format: {format}`, or name it `.{format}`")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_no_text_is_named() {
        for (begin, word) in [
            (&b"PK\x03\x04\x14"[..], "Excel"),
            (b"\x1F\x8B\x08", "compression: gzip"),
            (b"\n<!DOCTYPE html>", "web page"),
            (b"PAR1\x15", "format: parquet"),
            (b" id | x \n----+---\n  1 | 2 \n", "psql --csv"),
            (b"+----+\n| id |\n+----+\n", "mysql --batch"),
            (b"| id | x |\n|----|---|\n", "formatted for display"),
        ] {
            assert!(check_text(begin, false).is_err_and(|e| e.to_string().contains(word)), "{word}");
        }
        for text in ["a|b\n-|-\n", "id,name\n", "PKW\n", "<a>,b\n", "PAR1,PAR2\n", "", "{\"a\":1}\n"] {
            assert!(check_text(text.as_bytes(), false).is_ok(), "{text}");
        }
        assert!(check_text(b"<html>\n", true).is_ok());
        assert_eq!(kind_of(b"id,name\n1,a\n").map(|(what, _)| what).as_deref(), Some("text"));
        assert!(kind_of(b"{\"a\":1}\n").is_some_and(|(_, help)| help.contains("format: ndjson")));
        assert!(kind_of(b"PK\x03\x04").is_some_and(|(what, _)| what.contains("Excel")));
        assert_eq!(kind_of(b"\x01\x02"), None);
    }
}
