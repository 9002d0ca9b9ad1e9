//! A folder of files saved by different people and tools: each file's dialect is sniffed separately.

use std::io::Write as _;
use std::path::Path;

use conveyor_formats::{DecodeOptions, TextFormat};
use conveyor_model::plan::Mode;
use conveyor_model::source::{DiscoverRequest, Examined, Read, Source, SourceConnector};
use conveyor_model::{Positions, Result};
use serde_json::json;

use super::{context, text};
use crate::{FileSourceConnector, record_decoder};

async fn examine(dir: &Path, mode: Mode) -> Result<Examined> {
    let request = DiscoverRequest {
        name: "s".into(),
        config: json!({"path": text(dir)}),
        declared: Vec::new(),
        mode,
        keeps_other_fields: false,
        queried_tables: Vec::new(),
    };
    FileSourceConnector::default().examine(&request, &Positions::new()).await
}

/// Rows as NDJSON in their order, and the rejected records.
async fn all(mut source: Box<dyn Source>) -> Result<(String, Vec<(String, Vec<u8>)>)> {
    let (mut rows, mut rejected) = (Vec::new(), Vec::new());
    while let Read::Rows(found) = source.read().await? {
        let mut encoder = TextFormat::Ndjson.encoder(&found.batch.rows().schema())?;
        encoder.encode(found.batch.rows(), &mut rows)?;
        rejected.extend(found.rejected.into_iter().map(|r| (r.error.message.to_string(), r.bytes)));
    }
    Ok((String::from_utf8(rows).expect("JSON is UTF-8"), rejected))
}

fn write(dir: &Path, name: &str, bytes: impl AsRef<[u8]>) {
    std::fs::write(dir.join(name), bytes).expect("a file");
}

/// The same rows apart from their numbers, in various dialects.
fn ways() -> Vec<(&'static str, Vec<u8>)> {
    let plain = |id: u32| format!("id,name,price\n{id},\"Bo, Co\",1.5\n{},Jürgen,12.25\n", id + 1);
    let german = |id: u32| format!("id;name;price\n{id};Bo, Co;1,5\n{};Jürgen;12,25\n", id + 1);
    let wide = |text: String| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(plain(70).as_bytes()).expect("memory");
    vec![
        ("a.csv", plain(0).into()),
        ("b.csv", german(10).into()),
        ("c.csv", wide(german(20))),
        ("d.csv", format!("Prices of 2024\n\n{}", plain(30)).into()),
        ("e.csv", format!("sep=;\r\n{}", german(40).replace('\n', "\r\n")).into()),
        ("f.csv", plain(50).replace('\n', "\r").into()),
        ("g.csv", plain(60).replace('"', "'").into()),
        ("h.csv", gzip.finish().expect("memory")),
        ("h2.csv.gz", plain(75).into()),
        ("i.csv", german(80).replace(';', "\t").into()),
        ("j.csv", format!("\u{feff}{}", plain(90).replace("id,name,price", "ID, Name ,PRICE")).into()),
    ]
}

/// The first number in each of these files.
const IDS: [u32; 11] = [0, 10, 20, 30, 40, 50, 60, 70, 75, 80, 90];

fn wanted(ids: impl Iterator<Item = u32>) -> String {
    ids.map(|id| {
        format!(
            "{{\"id\":{id},\"name\":\"Bo, Co\",\"price\":1.5}}\n{{\"id\":{},\"name\":\"Jürgen\",\"price\":12.25}}\n",
            id + 1
        )
    })
    .collect()
}

#[tokio::test]
async fn each_file_is_read_as_it_was_saved() {
    let dir = tempfile::tempdir().expect("a folder");
    ways().iter().for_each(|(name, bytes)| write(dir.path(), name, bytes));
    let examined = examine(dir.path(), Mode::Job).await.expect("columns");
    let source =
        FileSourceConnector::default().open(context(examined, Mode::Job, Positions::new()), None).await;
    let (rows, rejected) = all(source.expect("a source")).await.expect("rows");
    assert_eq!((rows, rejected), (wanted(IDS.into_iter()), Vec::new()));
}

#[tokio::test]
async fn files_that_come_later_tell_for_themselves() {
    let dir = tempfile::tempdir().expect("a folder");
    for (number, (first, bytes)) in ways().into_iter().enumerate() {
        let dir = dir.path().join(first);
        std::fs::create_dir(&dir).expect("a folder");
        write(&dir, first, bytes);
        let examined = examine(&dir, Mode::Job).await.expect("columns");
        ways().iter().for_each(|(name, bytes)| write(&dir, name, bytes));
        let source =
            FileSourceConnector::default().open(context(examined, Mode::Job, Positions::new()), None).await;
        let (rows, rejected) = all(source.expect("a source")).await.expect("rows");
        // Names are those of the first file.
        let rows =
            rows.replace("\"ID\"", "\"id\"").replace("\" Name \"", "\"name\"").replace("PRICE", "price");
        assert_eq!((rows, rejected), (wanted(IDS.into_iter()), Vec::new()), "{first} is the {number}. file");
    }
}

#[tokio::test]
async fn what_one_file_does_not_tell_the_others_do() {
    for (files, rows) in [
        (
            [("a.csv", "day,x\n13/02/2024,1\n"), ("b.csv", "day,x\n01/02/2024,2\n")],
            "{\"day\":\"2024-02-13\",\"x\":1}\n{\"day\":\"2024-02-01\",\"x\":2}\n",
        ),
        (
            [("a.csv", "day,x\n01/02/2024,1\n"), ("b.csv", "day,x\n02/13/2024,2\n")],
            "{\"day\":\"2024-01-02\",\"x\":1}\n{\"day\":\"2024-02-13\",\"x\":2}\n",
        ),
        (
            [("a.csv", "id;p\n1;12,50\n"), ("b.csv", "id;p\n2;1.200\n")],
            "{\"id\":1,\"p\":12.5}\n{\"id\":2,\"p\":1200.0}\n",
        ),
        (
            [("a.csv", "id;p\n1;1.200,5\n"), ("b.csv", "id,p\n2,7.125\n")],
            "{\"id\":1,\"p\":1200.5}\n{\"id\":2,\"p\":7.125}\n",
        ),
        (
            [("a.csv", "id,p\n1,12.5\n"), ("b.csv", "id;p\n2;1.200,50\n")],
            "{\"id\":1,\"p\":12.5}\n{\"id\":2,\"p\":1200.5}\n",
        ),
        (
            [("a.csv", "id,p\n1,\"1,012.5\"\n"), ("b.csv", "id;p\n2;1.200,50\n")],
            "{\"id\":1,\"p\":1012.5}\n{\"id\":2,\"p\":1200.5}\n",
        ),
    ] {
        let dir = tempfile::tempdir().expect("a folder");
        files.iter().for_each(|(name, bytes)| write(dir.path(), name, bytes));
        let examined = examine(dir.path(), Mode::Job).await.expect("columns");
        let source =
            FileSourceConnector::default().open(context(examined, Mode::Job, Positions::new()), None).await;
        let (found, rejected) = all(source.expect("a source")).await.expect("rows");
        assert_eq!((found.as_str(), rejected), (rows, Vec::new()), "{files:?}");
    }
}

#[tokio::test]
async fn a_warning_names_the_file_the_record_and_the_value() {
    let rows = |from: u32| (from..from + 60).map(|id| format!("{id},{id}.5\n")).collect::<String>();
    for bad in [rows(100).replace("149.5", "n/a"), "1,n/a\n".to_owned()] {
        let dir = tempfile::tempdir().expect("a folder");
        write(dir.path(), "a.csv", format!("id,price\n{}", rows(0)));
        write(dir.path(), "b.csv", format!("id,price\n{bad}"));
        let warnings = examine(dir.path(), Mode::Job).await.expect("columns").warnings.join("; ");
        let record = if bad.len() > 10 { "record 50" } else { "record 1" };
        for word in ["`price`", "b.csv", record, "`n/a`", "{price: float64}"] {
            assert!(warnings.contains(word), "{word}: {warnings}");
        }
    }
}

#[tokio::test]
async fn a_bad_record_can_be_read_again_without_its_file() {
    let dir = tempfile::tempdir().expect("a folder");
    write(dir.path(), "a.csv", "id,price\n1,1.5\n2,2.5\n");
    let examined = examine(dir.path(), Mode::Job).await.expect("columns");
    write(dir.path(), "b.csv", "price;id\n3,5;drei\n4,5;4\n");
    let context = context(examined, Mode::Job, Positions::new());
    let (config, schema) = (context.config.clone(), context.full_schema.clone());
    let source = FileSourceConnector::default().open(context, None).await.expect("a source");
    let (_, rejected) = all(source).await.expect("rows");
    let [(_, bytes)] = &rejected[..] else { panic!("{rejected:?}") };
    let options = DecodeOptions {
        projection: vec!["id".into(), "price".into()],
        full_schema: schema,
        predicate: Default::default(),
        batch_rows: 9,
        max_record_bytes: 999,
    };
    let mut decoder = record_decoder(&config, "file:///gone/b.csv", options).expect("a decoder");
    let mended = String::from_utf8_lossy(bytes).replace("drei", "3") + "\n";
    let again = decoder.decode(&mended.into(), 1, true).expect("a record");
    assert_eq!((again.rows.num_rows(), again.rejected), (1, Vec::new()));
}

/// The rows of one file read without settings. Errors, dead letters and warnings are prefixed with a star.
async fn told(name: &str, bytes: &[u8]) -> String {
    let dir = tempfile::tempdir().expect("a folder");
    write(dir.path(), name, bytes);
    let examined = match examine(dir.path(), Mode::Job).await {
        Ok(examined) => examined,
        Err(e) => return format!("*{e}"),
    };
    let warnings: String = examined.warnings.iter().map(|warning| format!("*{warning}\n")).collect();
    let source =
        FileSourceConnector::default().open(context(examined, Mode::Job, Positions::new()), None).await;
    match all(source.expect("a source")).await {
        Ok((rows, rejected)) => {
            let rejected: String = rejected.iter().map(|(why, _)| format!("*{why}\n")).collect();
            rows + &rejected + &warnings
        }
        Err(e) => format!("*{e}"),
    }
}

#[tokio::test]
async fn what_tools_write_is_read_or_named() {
    let mut wrong = Vec::new();
    for (tool, csv, wanted) in TOOLS {
        let found = told("t.csv", csv.as_bytes()).await;
        let (rows, said): (Vec<&str>, Vec<&str>) = found.lines().partition(|line| line.starts_with('{'));
        let (wanted, words): (Vec<&str>, Vec<&str>) = wanted.lines().partition(|line| line.starts_with('{'));
        let named = words.iter().all(|word| said.iter().any(|line| line.contains(&word[1..])));
        if rows != wanted || said.is_empty() != words.is_empty() || !named {
            wrong.push(format!("{tool}: {found}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// The tool, the file that it wrote, and the expected rows, with expected messages after a star.
const TOOLS: &[(&str, &str, &str)] = &[
    (
        "pandas with its index",
        ",id,name\n0,1,a\n1,2,b\n",
        "{\"column1\":0,\"id\":1,\"name\":\"a\"}\n{\"column1\":1,\"id\":2,\"name\":\"b\"}",
    ),
    (
        "R's NA",
        "\"id\",\"x\"\n1,NA\n2,3.5\n3,1.25\n4,2\n",
        "{\"id\":1,\"x\":\"NA\"}\n{\"id\":2,\"x\":\"3.5\"}\n{\"id\":3,\"x\":\"1.25\"}\n{\"id\":4,\"x\":\"2\"}\n*nullValues: [\"NA\"]",
    ),
    ("R's row names", "\"id\",\"x\"\n\"1\",1,2.5\n\"2\",2,3.5\n", "*row.names = FALSE"),
    (
        "SQL Server's NULL",
        "id,x\n1,NULL\n2,3\n3,4\n",
        "{\"id\":1,\"x\":\"NULL\"}\n{\"id\":2,\"x\":\"3\"}\n{\"id\":3,\"x\":\"4\"}\n*nullValues: [\"NULL\"]",
    ),
    ("MySQL", "id\tname\n1\t\\N\n2\tb\n", "{\"id\":1,\"name\":null}\n{\"id\":2,\"name\":\"b\"}"),
    ("trailing delimiters", "id,x,\n1,2,\n3,4,\n", "{\"id\":1,\"x\":2}\n{\"id\":3,\"x\":4}"),
    ("a join", "id,name,id\n1,a,1\n", "{\"id\":1,\"name\":\"a\",\"id_1\":1}"),
    ("joined files", "id,x\n1,2\n\u{feff}id,x\n3,4\n", "{\"id\":1,\"x\":2}\n{\"id\":3,\"x\":4}"),
    ("mixed line ends", "id,x\r\n1,2\n3,4\r\n", "{\"id\":1,\"x\":2}\n{\"id\":3,\"x\":4}"),
    (
        "a total row",
        "id,x\n1,2\n2,3\n3,4\nTotal,9\n",
        "{\"id\":\"1\",\"x\":2}\n{\"id\":\"2\",\"x\":3}\n{\"id\":\"3\",\"x\":4}\n{\"id\":\"Total\",\"x\":9}\n*record 4 has `Total`",
    ),
    (
        "a footer",
        "id,x\n1,2\n3,4\n5,6\n7,8\n\n(4 rows affected)\n",
        "{\"id\":1,\"x\":2}\n{\"id\":3,\"x\":4}\n{\"id\":5,\"x\":6}\n{\"id\":7,\"x\":8}\n*expected 2 values, found 1",
    ),
    (
        "Excel in German",
        "\u{feff}Artikel;Preis;Datum;Menge\r\nBrot;2,49;31.12.2024;1.200\r\nTee, grün;1.234,50;01.02.2024;900\r\n",
        "{\"Artikel\":\"Brot\",\"Preis\":2.49,\"Datum\":\"2024-12-31\",\"Menge\":\"1.200\"}\n{\"Artikel\":\"Tee, grün\",\"Preis\":1234.5,\"Datum\":\"2024-02-01\",\"Menge\":\"900\"}\n*{Menge: int64}",
    ),
    (
        "Excel in English",
        "Item,Price,Day\r\nBread,\"1,200.50\",12/31/2024\r\nTea,3.5,1/2/2024\r\n",
        "{\"Item\":\"Bread\",\"Price\":1200.5,\"Day\":\"2024-12-31\"}\n{\"Item\":\"Tea\",\"Price\":3.5,\"Day\":\"2024-01-02\"}",
    ),
    (
        "Excel in Switzerland",
        "Artikel;Preis\r\nBrot;1'200.50\r\nTee;3.25\r\n",
        "{\"Artikel\":\"Brot\",\"Preis\":1200.5}\n{\"Artikel\":\"Tee\",\"Preis\":3.25}",
    ),
    (
        "Excel in French",
        "Article;Prix\r\nPain;1\u{202f}200,50\r\nThé;3,25\r\n",
        "{\"Article\":\"Pain\",\"Prix\":1200.5}\n{\"Article\":\"Thé\",\"Prix\":3.25}",
    ),
    (
        "currencies",
        "id;price\n1;12,50 €\n2;3,99 €\n",
        "{\"id\":1,\"price\":\"12,50 €\"}\n{\"id\":2,\"price\":\"3,99 €\"}\n*`price` is text: its values are numbers with `€`",
    ),
    (
        "shares",
        "id,share\n1,12.5%\n2,3%\n",
        "{\"id\":1,\"share\":\"12.5%\"}\n{\"id\":2,\"share\":\"3%\"}\n*numbers with `%`",
    ),
    (
        "empty rows of a spreadsheet",
        "id,x\n1,2\n,\n,\n",
        "{\"id\":1,\"x\":2}\n{\"id\":null,\"x\":null}\n{\"id\":null,\"x\":null}\n*the last 2 records hold only delimiters",
    ),
    (
        "DuckDB's infinity",
        "id,day\n1,2024-01-05\n2,infinity\n3,2024-01-06\n",
        "{\"id\":1,\"day\":\"2024-01-05\"}\n{\"id\":2,\"day\":\"infinity\"}\n{\"id\":3,\"day\":\"2024-01-06\"}\n*record 2 has `infinity`",
    ),
    (
        "long sums",
        "id,sum\n1,12345678901234567.89\n2,1.5\n3,2.5\n",
        "{\"id\":1,\"sum\":\"12345678901234567.89\"}\n{\"id\":2,\"sum\":\"1.5\"}\n{\"id\":3,\"sum\":\"2.5\"}\n*decimal(19, 2)",
    ),
    ("PostgreSQL's booleans", "id,ok\n1,t\n2,f\n", "{\"id\":1,\"ok\":\"t\"}\n{\"id\":2,\"ok\":\"f\"}"),
    (
        "Spark's escapes",
        "id,say\n1,\"a \\\"b\\\", c\"\n2,x\n",
        "{\"id\":1,\"say\":\"a \\\"b\\\", c\"}\n{\"id\":2,\"say\":\"x\"}",
    ),
    (
        "Oracle's short dates",
        "id,day\n1,31-DEC-24\n2,01-JAN-25\n",
        "{\"id\":1,\"day\":\"31-DEC-24\"}\n{\"id\":2,\"day\":\"01-JAN-25\"}\n*century",
    ),
    (
        "SAP's minus",
        "id;sum\n1;12,50-\n2;3,10\n3;4,20\n",
        "{\"id\":1,\"sum\":\"12,50-\"}\n{\"id\":2,\"sum\":\"3,10\"}\n{\"id\":3,\"sum\":\"4,20\"}\n*record 1 has `12,50-`",
    ),
    (
        "accountants' minus",
        "id,sum\n1,(12.50)\n2,3.10\n3,4.20\n",
        "{\"id\":1,\"sum\":\"(12.50)\"}\n{\"id\":2,\"sum\":\"3.10\"}\n{\"id\":3,\"sum\":\"4.20\"}\n*record 1 has `(12.50)`",
    ),
    (
        "leading zeros",
        "zip,x\n01220,1\n10115,2\n",
        "{\"zip\":\"01220\",\"x\":1}\n{\"zip\":\"10115\",\"x\":2}",
    ),
    (
        "quotes everywhere",
        "\"id\",\"x\"\n\"1\",\"a\"\n\"2\",\"\"\n\"\",\"c\"\n",
        "{\"id\":1,\"x\":\"a\"}\n{\"id\":2,\"x\":null}\n{\"id\":null,\"x\":\"c\"}",
    ),
    (
        "blanks between thousands",
        "id;price;sold\n1;2,50;1 200\n2;3,10;950\n",
        "{\"id\":1,\"price\":2.5,\"sold\":\"1 200\"}\n{\"id\":2,\"price\":3.1,\"sold\":\"950\"}\n*{sold: int64}",
    ),
    (
        "a units row",
        "len,t\nm,s\n1.5,2\n2.5,3\n3.5,4\n",
        "{\"len\":\"m\",\"t\":\"s\"}\n{\"len\":\"1.5\",\"t\":\"2\"}\n{\"len\":\"2.5\",\"t\":\"3\"}\n{\"len\":\"3.5\",\"t\":\"4\"}\n*record 1 has `m`",
    ),
    ("an old end of text", "id,x\n1,2\n\u{1a}", "{\"id\":1,\"x\":2}"),
    ("comments", "# exported\n# by me\nid,x\n1,2\n3,4\n", "{\"id\":1,\"x\":2}\n{\"id\":3,\"x\":4}"),
    ("psql's table", " id | x \n----+---\n  1 | 2 \n(1 row)\n", "*psql --csv"),
    ("markdown", "| id | x |\n|----|---|\n| 1 | 2 |\n", "*formatted for display"),
];
