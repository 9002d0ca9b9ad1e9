//! `AT TIME ZONE` and numbers as times. The values are those of DuckDB in a session whose zone is UTC.

use std::sync::Arc;

use arrow::array::{
    ArrayRef, Float64Array, Int32Array, Int64Array, RecordBatch, StringViewArray, TimestampMicrosecondArray,
    TimestampNanosecondArray,
};
use conveyor_expr::Expr;

use crate::common::outcomes;

/// 2025-06-30T22:30:00Z.
const UNIX: i64 = 1_751_322_600;

fn row() -> RecordBatch {
    let local = TimestampMicrosecondArray::from(vec![UNIX * 1_000_000]);
    let columns: [(&str, ArrayRef); 8] = [
        ("t", Arc::new(local.clone().with_timezone("UTC"))),
        ("fine", Arc::new(TimestampNanosecondArray::from(vec![UNIX * 1_000_000_000]).with_timezone("UTC"))),
        ("l", Arc::new(local)),
        ("n", Arc::new(Int64Array::from(vec![UNIX]))),
        ("f", Arc::new(Float64Array::from(vec![UNIX as f64 + 0.5]))),
        ("ymd", Arc::new(Int32Array::from(vec![20_250_630]))),
        ("hm", Arc::new(Int64Array::from(vec![815]))),
        ("s", Arc::new(StringViewArray::from(vec!["0815"]))),
    ];
    RecordBatch::try_from_iter(columns).expect("one row")
}

fn value(sql: &str) -> String {
    let expr = Expr::compile(sql, &row().schema()).unwrap_or_else(|error| panic!("{sql}: {error:?}"));
    assert!(expr.lint().is_none(), "{sql}: {:?}", expr.lint());
    outcomes(&expr.evaluate(&row())).remove(0).map_or_else(|_| "!".to_owned(), Option::unwrap_or_default)
}

#[test]
fn an_instant_becomes_a_local_time_and_a_local_time_an_instant() {
    let cases = [
        ("t @", "2025-07-01T00:30:00"),
        ("fine @", "2025-07-01T00:30:00"),
        ("to_local_time(t @)", "2025-07-01T00:30:00"),
        ("CAST(t @ AS TIMESTAMP)", "2025-07-01T00:30:00"),
        ("CAST(t @ AS DATE)", "2025-07-01"),
        ("date_trunc('day', t @)", "2025-07-01T00:00:00"),
        ("date_trunc('day', t @) @", "2025-06-30T22:00:00Z"),
        ("(t AT TIME ZONE 'UTC') @", "2025-06-30T20:30:00Z"),
        ("CAST(t AS TIMESTAMPTZ)", "2025-06-30T22:30:00Z"),
        ("l @", "2025-06-30T20:30:00Z"),
        ("date_part('hour', l @)", "20"),
        ("to_timestamp(n) @", "2025-07-01T00:30:00"),
        ("to_timestamp_seconds(n) @", "2025-07-01T00:30:00"),
        ("from_unixtime(n) @", "2025-07-01T00:30:00"),
        ("(to_timestamp_millis(n * 1000) + INTERVAL '1 hour') @", "2025-07-01T01:30:00"),
        ("to_timestamp('2025-06-30 23:30 +0100', '%Y-%m-%d %H:%M %z') @", "2025-07-01T00:30:00"),
        ("to_timestamp('2025-06-30 23:30', '%Y-%m-%d %H:%M') @", "2025-06-30T21:30:00Z"),
        ("to_char(t @, '%H:%M')", "00:30"),
        // DuckDB has no offset to show in these.
        ("to_char(t @, '%H:%M %:z')", "00:30 +02:00"),
        ("to_char(fine @, '%H:%M %:z')", "00:30 +02:00"),
        ("to_char(date_trunc('day', t @), '%d %z')", "01 +0200"),
        ("to_char(l @, '%H:%M %z')", "22:30 +0200"),
    ];
    let found = cases.map(|(sql, _)| (sql, value(&sql.replace('@', "AT TIME ZONE 'Europe/Paris'"))));
    assert_eq!(found, cases.map(|(sql, wanted)| (sql, wanted.to_owned())));
}

#[test]
fn a_number_is_no_time_and_the_advice_converts_it() {
    for (sql, wanted) in [
        ("CAST(n AS TIMESTAMP)", "2025-06-30T22:30:00Z"),
        ("TRY_CAST(f AS TIMESTAMP)", "2025-06-30T22:30:00.500Z"),
        ("ymd::DATE", "2025-06-30"),
        ("CAST(hm AS TIME)", "08:15:00"),
    ] {
        let help = match Expr::compile(sql, &row().schema()) {
            Ok(expr) => expr.lint().and_then(|lint| lint.help.clone()),
            Err(error) => error.help,
        };
        let advice = help.as_deref().and_then(|help| help.strip_prefix("write ")?.split(" for ").next());
        assert_eq!(value(advice.expect(sql)), wanted);
    }
    assert_eq!(value("n::TIMESTAMPTZ"), "2025-06-30T22:30:00Z");
    assert_eq!(value("to_date(hm)"), "1972-03-26");
    let texts = ["CAST(s AS TIME)", "TRY_CAST(s AS TIME)", "CAST('08:15' AS TIME)"];
    assert_eq!(texts.map(value), ["!", "", "08:15:00"]);
}
