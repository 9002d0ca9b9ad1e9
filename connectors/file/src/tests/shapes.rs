//! Files from people, spreadsheets and other programs give the same rows as a clean file, or a clear error.

use std::path::Path;

use conveyor_formats::TextFormat;
use conveyor_model::plan::Mode;
use conveyor_model::source::{DiscoverRequest, Read, SourceConnector};
use conveyor_model::{Error, Positions, Result};
use serde_json::{Value, json};

use super::{open_declared, text};
use crate::FileSourceConnector;

/// Rows as NDJSON, and the codes of rejected records.
async fn read(config: &Value) -> Result<(String, Vec<String>)> {
    let mut source = open_declared(config, Mode::Job, Positions::new(), false, Vec::new()).await?;
    let (mut rows, mut rejected) = (Vec::new(), Vec::new());
    loop {
        match source.read().await? {
            Read::Rows(found) => {
                let mut encoder = TextFormat::Ndjson.encoder(&found.batch.rows().schema())?;
                encoder.encode(found.batch.rows(), &mut rows)?;
                rejected.extend(found.rejected.into_iter().map(|r| r.error.code.to_string()));
            }
            Read::Idle => {}
            Read::End => return Ok((String::from_utf8(rows).expect("JSON is UTF-8"), rejected)),
        }
    }
}

/// A folder with these files.
fn folder(files: &[(&str, &[u8])]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().expect("a folder");
    for (name, bytes) in files {
        let path = dir.path().join(name);
        std::fs::create_dir_all(path.parent().expect("a file is in a folder")).expect("a folder");
        std::fs::write(path, bytes).expect("a file");
    }
    dir
}

async fn rows_of(dir: &Path, more: Value) -> Result<(String, Vec<String>)> {
    let mut config = json!({"path": text(dir)});
    let settings = more.as_object().expect("settings").clone();
    config.as_object_mut().expect("settings").extend(settings);
    read(&config).await
}

/// The rows of one file without settings, none of which is rejected.
async fn plain(name: &str, bytes: &[u8]) -> String {
    let dir = folder(&[(name, bytes)]);
    match rows_of(dir.path(), json!({})).await {
        Ok((rows, rejected)) if rejected.is_empty() => rows,
        other => format!("{other:?}"),
    }
}

#[tokio::test]
async fn a_table_is_read_however_it_was_saved() {
    let clean = "{\"id\":1,\"name\":\"Jürgen\",\"price\":1.5,\"day\":\"2024-12-31\"}\n\
                 {\"id\":2,\"name\":\"Bo, Co\",\"price\":null,\"day\":\"2024-01-02\"}\n";
    let csv = "id,name,price,day\n1,Jürgen,1.5,2024-12-31\n2,\"Bo, Co\",,2024-01-02\n";
    let german = "id;name;price;day\n1;Jürgen;1,5;31.12.2024\n2;Bo, Co;;02.01.2024\n";
    let wide = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
    let cases: Vec<(&str, Vec<u8>)> = vec![
        ("clean", csv.into()),
        ("byte order mark", format!("\u{feff}{csv}").into()),
        ("Windows' line ends", csv.replace('\n', "\r\n").into()),
        ("old Macs' line ends", csv.replace('\n', "\r").into()),
        ("empty rows", csv.replace("\n2", "\n\n  \n2").into()),
        ("delimiters at the ends of lines", csv.replace('\n', ",\n").into()),
        ("a title", format!("Prices 2024\n\n{csv}").into()),
        ("a title as spreadsheets save it", format!("Prices 2024,,,\n,,,\n{csv}").into()),
        ("semicolons, commas and points", german.into()),
        ("sep=", format!("sep=;\r\n{}", german.replace('\n', "\r\n")).into()),
        ("tabs", csv.replace("\"Bo, Co\"", "Bo; Co").replace(',', "\t").replace(';', ",").into()),
        ("UTF-16 with a mark", wide(&format!("\u{feff}{csv}"))),
        ("UTF-16 without one", wide(csv)),
        (
            "slashes in dates",
            csv.replace("2024-12-31", "12/31/2024").replace("2024-01-02", "1/2/2024").into(),
        ),
    ];
    for (name, bytes) in cases {
        assert_eq!(plain("t.csv", &bytes).await, clean, "{name}");
    }
}

#[tokio::test]
async fn what_cannot_be_known_is_asked() {
    let dir = folder(&[("t.csv", b"id,name\n1,J\xFCrgen\n2,Bo\n")]);
    let error = rows_of(dir.path(), json!({})).await.err().map(|e| e.to_string()).unwrap_or_default();
    assert!(error.contains("Jürgen") && error.contains("encoding: windows-1252"), "{error}");
    let (rows, _) = rows_of(dir.path(), json!({"encoding": "windows-1252"})).await.expect("rows");
    assert!(rows.starts_with("{\"id\":1,\"name\":\"Jürgen\"}"), "{rows}");
    let warnings = async |csv: &str| -> Result<Vec<String>, Error> {
        let dir = folder(&[("t.csv", csv.as_bytes())]);
        let request = DiscoverRequest {
            name: "s".into(),
            config: json!({"path": text(dir.path())}),
            declared: Vec::new(),
            mode: Mode::Job,
            keeps_other_fields: false,
            queried_tables: Vec::new(),
        };
        FileSourceConnector::default()
            .examine(&request, &Positions::new())
            .await
            .map(|examined| examined.warnings)
    };
    let found = warnings("id,day\n1,03/02/2024\n2,01/02/2024\n").await.expect("a schema").join("; ");
    assert!(found.contains("`03/02/2024`") && found.contains("dateOrder: dmy"), "{found}");
    let found = warnings("id,price\n1,1.5\n2,n/a\n3,2\n4,3\n").await.expect("a schema").join("; ");
    assert!(
        found.contains("`price` is text because record 2 has `n/a`") && found.contains("{price: float64}"),
        "{found}"
    );
}

#[tokio::test]
async fn values_with_line_ends_stay_whole_wherever_the_file_is_cut() {
    let mut csv = String::from("id,note,x\n");
    let mut wanted = String::new();
    for id in 0..400 {
        let note = match id % 4 {
            0 => format!("two\nlines, {id}, and\n\"more\""),
            1 => "a,b\n1,2,3\n4,5,6".to_owned(),
            _ => format!("plain {id}"),
        };
        csv += &format!("{id},\"{}\",{id}\n", note.replace('"', "\"\""));
        wanted += &format!("{}\n", json!({"id": id, "note": note, "x": id}));
    }
    let dir = folder(&[("t.csv", csv.as_bytes())]);
    for range in [50, 777, 5_000, 1 << 20] {
        let (rows, rejected) = rows_of(dir.path(), json!({"rangeBytes": range})).await.expect("rows");
        assert_eq!(rejected, Vec::<String>::new(), "{range}");
        let mut rows: Vec<&str> = rows.lines().collect();
        rows.sort_by_key(|row| row.split([':', ',']).nth(1).and_then(|id| id.parse::<u32>().ok()));
        assert_eq!(rows.join("\n") + "\n", wanted, "{range}");
    }
}

#[tokio::test]
async fn a_quote_left_open_costs_its_line_alone() {
    let dir = folder(&[("t.csv", b"id,name\n1,\"open\n2,\"b\"\n3,c\n")]);
    let (rows, rejected) = rows_of(dir.path(), json!({})).await.expect("rows");
    assert_eq!(rows, "{\"id\":2,\"name\":\"b\"}\n{\"id\":3,\"name\":\"c\"}\n");
    assert_eq!(rejected, ["csv-quote"]);
}

#[tokio::test]
async fn json_is_read_as_lines_an_array_or_spread() {
    let clean = "{\"id\":1,\"x\":\"a\"}\n{\"id\":2,\"x\":\"b\"}\n";
    for text in [
        clean,
        "[{\"id\":1,\"x\":\"a\"},{\"id\":2,\"x\":\"b\"}]",
        "[\n  {\n    \"id\": 1,\n    \"x\": \"a\"\n  },\n  {\n    \"id\": 2, \"x\": \"b\"\n  }\n]\n",
        "{\n  \"id\": 1,\n  \"x\": \"a\"\n}\n{\n  \"id\": 2,\n  \"x\": \"b\"\n}\n",
    ] {
        assert_eq!(plain("t.json", text.as_bytes()).await, clean, "{text}");
    }
}

#[tokio::test]
async fn files_need_not_have_the_same_columns() {
    let dir = folder(&[
        ("a.csv", b"id,name\n1,a\n"),
        ("b.csv", b"Name,ID\nb,2\n"),
        ("c.csv", b"id,city\n3,Oslo\n"),
        ("d.csv", b"id,name\n4.5,\n"),
    ]);
    let (rows, rejected) = rows_of(dir.path(), json!({})).await.expect("rows");
    assert_eq!(
        rows,
        "{\"id\":1.0,\"name\":\"a\",\"city\":null}\n{\"id\":2.0,\"name\":\"b\",\"city\":null}\n\
         {\"id\":3.0,\"name\":null,\"city\":\"Oslo\"}\n{\"id\":4.5,\"name\":null,\"city\":null}\n"
    );
    assert_eq!(rejected, Vec::<String>::new());
}

#[tokio::test]
async fn a_key_behind_the_first_megabytes_is_a_column() {
    let mut text: String =
        (0..60_000).map(|id| format!("{{\"id\":{id},\"pad\":\"{}\"}}\n", "x".repeat(40))).collect();
    text += "{\"id\":60000,\"late\":true}\n";
    let rows = plain("t.ndjson", text.as_bytes()).await;
    assert!(
        rows.ends_with("{\"id\":60000,\"pad\":null,\"late\":true}\n"),
        "{}",
        &rows[rows.len().saturating_sub(200)..]
    );
}

#[tokio::test]
async fn folders_hold_columns() {
    let dir = folder(&[
        ("t/origin=JFK/year=2023/a.csv", b"id\n1\n"),
        ("t/origin=N%2FA/year=2024/a.csv", b"id\n2\n"),
        ("t/origin=__HIVE_DEFAULT_PARTITION__/year=2024/a.csv", b"id\n3\n"),
    ]);
    let (rows, _) = rows_of(&dir.path().join("t"), json!({})).await.expect("rows");
    let mut rows: Vec<&str> = rows.lines().collect();
    rows.sort_unstable();
    assert_eq!(
        rows,
        [
            "{\"id\":1,\"origin\":\"JFK\",\"year\":2023}",
            "{\"id\":2,\"origin\":\"N/A\",\"year\":2024}",
            "{\"id\":3,\"origin\":null,\"year\":2024}",
        ]
    );
    let (rows, _) = rows_of(&dir.path().join("t"), json!({"folderColumns": false})).await.expect("rows");
    assert!(rows.starts_with("{\"id\":1}\n"), "{rows}");
}

#[tokio::test]
async fn a_column_may_stand_in_the_folder_and_in_the_file() {
    let dir = folder(&[("k=1/a.csv", b"k,v\n1,x\n"), ("k=2/a.csv", b"v,k\ny,2\n")]);
    let (rows, rejected) = rows_of(dir.path(), json!({})).await.expect("rows");
    assert_eq!((rows.as_str(), rejected.len()), ("{\"k\":1,\"v\":\"x\"}\n{\"k\":2,\"v\":\"y\"}\n", 0));
}

#[tokio::test]
async fn comments_above_the_header_are_no_names() {
    for above in ["# Source: NOAA, May, 2024\n", "# made by a, b\n#\n"] {
        assert_eq!(
            plain("a.csv", format!("{above}name,n\nada,1\nbob,2\n").as_bytes()).await,
            "{\"name\":\"ada\",\"n\":1}\n{\"name\":\"bob\",\"n\":2}\n",
            "{above}"
        );
    }
    assert_eq!(plain("a.csv", b"# name,zip\nada,N1\nbob,53111\n").await.lines().count(), 2);
    assert_eq!(plain("a.csv", b"# of days,name\n1,ada\n").await, "{\"# of days\":1,\"name\":\"ada\"}\n");
}

#[tokio::test]
async fn times_that_no_unit_holds_are_text() {
    let rows = plain("a.csv", b"t\n2024-01-01 00:00:00.0000001\n9999-12-31 00:00:00\n").await;
    assert_eq!(rows, "{\"t\":\"2024-01-01 00:00:00.0000001\"}\n{\"t\":\"9999-12-31 00:00:00\"}\n");
}

#[tokio::test]
async fn an_archive_is_named_before_a_format_is_asked_for() {
    assert!(plain("a.csv.zip", b"PK\x03\x04").await.contains("unpack it"));
    assert!(plain("a.xlsx", b"PK\x03\x04").await.contains("save the sheet as CSV"));
}

#[tokio::test]
async fn a_folder_has_no_markers_in_it() {
    let dir = folder(&[
        ("t/part-1.csv", b"id\n1\n"),
        ("t/_SUCCESS", b""),
        ("t/_committed_7", b"{}"),
        ("t/.part-1.csv.crc", b"x"),
        ("t/_year=2024/a.csv", b"id\n2\n"),
    ]);
    let wanted = "{\"id\":2,\"_year\":2024}\n{\"id\":1,\"_year\":null}\n";
    for path in ["t", "t/**"] {
        let (rows, _) = rows_of(&dir.path().join(path), json!({})).await.expect("rows");
        assert_eq!(rows, wanted, "{path}");
    }
    let (rows, _) = rows_of(&dir.path().join("t/*"), json!({})).await.expect("rows");
    assert_eq!(rows, "{\"id\":1}\n");
}

#[tokio::test]
async fn names_with_any_letters_are_found() {
    for name in ["Größe", "a~b", "50%", "x#y", "a b", "{c}", "d^e"] {
        let dir = folder(&[(&format!("{name}/1.csv"), b"id\n1\n")]);
        let path = dir.path().join(name.replace('[', "[[]")).join("*.csv");
        assert_eq!(rows_of(&path, json!({})).await.expect(name).0, "{\"id\":1}\n", "{name}");
    }
}

#[tokio::test]
async fn arrow_streams_are_read_like_files() {
    let rows = super::rows(0, 25);
    let mut stream = Vec::new();
    let mut writer = arrow_ipc::writer::StreamWriter::try_new(&mut stream, &rows.schema()).expect("a stream");
    for part in [rows.slice(0, 10), rows.slice(10, 15)] {
        writer.write(&part).expect("rows");
    }
    writer.finish().expect("an end");
    drop(writer);
    let dir = folder(&[("t.arrows", &stream)]);
    let case = conveyor_connector_sdk::conformance::SourceCase::new(
        std::sync::Arc::new(FileSourceConnector::default()),
        json!({"path": text(dir.path())}),
    );
    conveyor_connector_sdk::conformance::check_source(&case.expect_rows(25).predicates(super::predicates()))
        .await;
    let twice = plain("t.arrows", &stream.repeat(2)).await;
    assert!(twice.contains("data after the end"), "{twice}");
}
