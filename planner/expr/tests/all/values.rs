//! Values that other engines agree on and that DataFusion by itself gets wrong: decimals beside numbers, minus zero, NaN, null.

use std::sync::Arc;

use crate::common::outcomes;
use arrow::array::{
    Array, ArrayRef, Date32Array, Decimal128Array, Float32Array, Float64Array, Int64Array, RecordBatch,
    StringViewArray,
};
use arrow::datatypes::TimestampMicrosecondType;
use conveyor_expr::{Expr, Select};

/// A NaN with a sign, as 0/0 gives on some processors.
const COMPUTED: f64 = f64::from_bits(0xfff8_0000_0000_0000);

fn decimal(values: &[Option<i128>], precision: u8, scale: i8) -> ArrayRef {
    let values = values.iter().copied().collect::<Decimal128Array>();
    Arc::new(values.with_precision_and_scale(precision, scale).expect("a type that there is"))
}

/// `d` is money, `wide` has all digits that a decimal can have, `g` holds what `d` holds as floats; `ts` and `local` are the first
/// moment of `day`, with a zone and without.
fn rows() -> RecordBatch {
    let ints = |values: [Option<i64>; 4]| Arc::new(Int64Array::from(values.to_vec())) as ArrayRef;
    let floats = |values: [Option<f64>; 4]| Arc::new(Float64Array::from(values.to_vec())) as ArrayRef;
    let d = decimal(&[Some(1769), Some(1768), Some(-5), None], 12, 2);
    let wide = decimal(&[Some(10i128.pow(37)), Some(-1), Some(0), None], 38, 30);
    let text = StringViewArray::from(vec![Some("a"), Some(""), Some("b\n"), None]);
    let days = Date32Array::from(vec![Some(2_932_896), Some(-171_499), Some(20_023), None]);
    let micros = days.unary::<_, TimestampMicrosecondType>(|day| i64::from(day) * 86_400_000_000);
    let amounts = StringViewArray::from(vec![Some("423.87"), Some(" 12"), Some("n/a"), None]);
    let small = Float32Array::from(vec![Some(0.1), Some(-0.0), Some(f32::NAN), None]);
    RecordBatch::try_from_iter_with_nullable([
        ("d", d, true),
        ("wide", wide, true),
        ("g", floats([Some(17.69), Some(17.68), Some(-0.05), None]), true),
        ("f", floats([Some(-0.0), Some(COMPUTED), Some(f64::NAN), None]), true),
        ("small", Arc::new(small), true),
        ("i", ints([Some(9_007_199_254_740_993), Some(300), Some(-2), None]), true),
        ("k", ints([Some(1), Some(0), Some(2), None]), true),
        ("s", Arc::new(text), true),
        ("amount", Arc::new(amounts), true),
        ("day", Arc::new(days), true),
        ("ts", Arc::new(micros.clone().with_timezone("UTC")), true),
        ("local", Arc::new(micros), true),
    ])
    .expect("columns of one length")
}

/// What an expression gives, `!` where the row fails.
fn told(sql: &str) -> String {
    let rows = rows();
    let expr = Expr::compile(sql, &rows.schema()).unwrap_or_else(|error| panic!("{sql}: {error:?}"));
    let shown = outcomes(&expr.evaluate(&rows)).into_iter().map(|outcome| match outcome {
        Ok(value) => value.unwrap_or_else(|| "null".to_owned()),
        Err(_) => "!".to_owned(),
    });
    shown.collect::<Vec<_>>().join(" ")
}

fn check(cases: &[(&str, &str)]) {
    let wrong: Vec<_> = cases
        .iter()
        .filter_map(|(sql, expected)| {
            let found = told(sql);
            (found != *expected).then(|| format!("{sql}\n  is {found}\n  not {expected}"))
        })
        .collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_decimal_is_equal_to_the_number_that_it_holds() {
    check(&[
        ("d = 17.69", "true false false null"),
        ("17.69 = d", "true false false null"),
        ("d <> 17.69", "false true true null"),
        ("d >= 17.69", "true false false null"),
        ("d <= 17.69", "true true true null"),
        ("d < 17.69", "false true true null"),
        ("d = -0.05", "false false true null"),
        ("d IS NOT DISTINCT FROM 17.69", "true false false false"),
        ("d IN (17.69, 3)", "true false false null"),
        ("d IN (1.0, 2.0, 3.0, 4.0, 17.68, 17.69)", "true true false null"),
        ("d NOT IN (17.69, 17.681)", "false true true null"),
        ("d IN (17.691)", "false false false null"),
        ("17.69 IN (d, 5)", "true false false null"),
        ("d BETWEEN 17.685 AND 17.69", "true false false null"),
        ("d NOT BETWEEN 17.685 AND 17.69", "false true true null"),
        ("CASE d WHEN 17.69 THEN 'x' WHEN 17.681 THEN 'y' ELSE 'z' END", "x z z z"),
        ("nullif(d, 17.69) IS NULL", "true false false true"),
        ("greatest(d, 17.69) = 17.69", "true true true true"),
        ("coalesce(d, 17.69) = 17.69", "true false false true"),
        ("CASE WHEN d > 0 THEN d ELSE 0.1 END = 0.1", "false false true true"),
        ("CASE WHEN d > 0 THEN 0.1 ELSE d END = 0.1", "true true false null"),
        ("array_has(make_array(d), 17.69)", "true false false false"),
        ("abs(d) = 0.05", "false false true null"),
        ("CAST(17.685 AS DECIMAL(12, 2)) = 17.69", "true true true true"),
        // As text of their own length, not as the nearest float.
        ("wide = 10000000", "true false false null"),
        ("wide < 0.000000000000000000000000000001", "false true true null"),
        ("wide <> 12345678901", "true true true null"),
        ("wide < k", "false true true null"),
    ]);
}

#[test]
fn arithmetic_of_literals_is_exact() {
    check(&[
        ("d BETWEEN 17.67 + 0.01 AND 17.67 + 0.02", "true true false null"),
        ("d IN (0.01 - 0.06, 1769 / 100.0)", "true false true null"),
        ("g = -(0.06 - 0.01)", "false false true null"),
        ("k = (1 + 2) * 0.1 / 0.3", "true false false null"),
        ("1 / 2 + 0.1 * 3", "0.3 0.3 0.3 0.3"),
        ("1 / 3.0 > 0.33", "true true true true"),
        ("d + 0.06 = 0.01", "false false true null"),
        ("d * 1.1 - 0.4", "19.059 19.048 -0.455 null"),
        ("round(d - CASE WHEN d > 0.5 THEN 16.685 ELSE 1 END, 2)", "1.01 1.0 -1.05 null"),
        ("k * 3 * 0.1 = 0.3", "true false false null"),
        ("ceil(k * 50 * 1.1) = 55", "true false false null"),
        ("d % 0.01 = 0", "true true true null"),
        ("round(d - 16.685, 2)", "1.01 1.0 -16.74 null"),
        ("CAST(d - 16.685 AS DECIMAL(9, 2))", "1.01 1.00 -16.74 null"),
    ]);
}

#[test]
fn a_decimal_beside_a_float_is_compared_as_one() {
    check(&[
        ("d = g", "true true true null"),
        ("d < g", "false false false null"),
        ("g IN (d, 1)", "true true true null"),
        ("d IN (g, 1)", "true true true null"),
        ("d BETWEEN g AND g", "true true true null"),
        ("CASE d WHEN g THEN 'x' ELSE 'y' END", "x x x y"),
        ("d < f", "false true true null"),
        ("d < 1e300", "true true true null"),
        ("d > g * 1e300", "false false true null"),
    ]);
}

#[test]
fn other_numbers_with_a_point_are_floats() {
    check(&[
        ("k / 60.0", "0.016666666666666666 0.0 0.03333333333333333 null"),
        ("d * 0.5", "8.845 8.84 -0.025 null"),
        ("g = 17.69", "true false false null"),
        ("i = 300.0", "false true false null"),
        ("i = 9007199254740992.0", "false false false null"),
        ("i > 299.5", "true true false null"),
        ("i <= -1.5", "false false true null"),
        ("i IN (300.0, 0.5)", "false true false null"),
        ("small = 0.1", "true false false null"),
        ("small IN (0.1, 5.0)", "true false false null"),
        ("1e300 * 1e300", "inf inf inf inf"),
        ("12345678901234567890123 > i", "true true true null"),
    ]);
    let rows = rows();
    let type_of = |sql: &str| Expr::compile(sql, &rows.schema()).expect(sql).data_type().to_string();
    for (sql, expected) in [
        ("k / 60.0", "Float64"),
        ("d * 1.19", "Float64"),
        ("d + 1", "Decimal128(23, 2)"),
        ("coalesce(d, 0.0)", "Decimal128(30, 15)"),
        ("CASE WHEN d > 0 THEN d ELSE 0.5 END", "Decimal128(30, 15)"),
        ("greatest(d, 0.5)", "Decimal128(30, 15)"),
        ("small * 0.1", "Float64"),
        ("1.5", "Float64"),
    ] {
        assert_eq!(type_of(sql), expected, "{sql}: what is stored depends on it");
    }
}

#[test]
fn minus_zero_is_zero_and_nan_the_greatest() {
    check(&[
        ("f = 0.0", "true false false null"),
        ("f IN (0.0, 1.0, 2.0)", "true false false null"),
        ("f IN (0.0, 1.0, 2.0, 3.0)", "true false false null"),
        (
            "f IN (0.0, 1.0, 2.0, 3.0, 4.0, 5.0, 6.0, 7.0, 8.0, 9.0, 10.0, 11.0, 12.0, 13.0, 14.0, 15.0, 16.0, 17.0)",
            "true false false null",
        ),
        ("f IN (g, g * 0.0)", "true false false null"),
        ("CASE f WHEN 0.0 THEN 'x' WHEN CAST('NaN' AS DOUBLE) THEN 'n' ELSE 'y' END", "x n n y"),
        ("nullif(f, 0.0)", "null NaN NaN null"),
        ("nullif(f, 1.0)", "-0.0 NaN NaN null"),
        ("1.0 / nullif(f, 0.0) IS NULL", "true false false true"),
        ("f < 100.0", "true false false null"),
        ("f > 100.0", "false true true null"),
        ("f = f", "true true true null"),
        ("f = CAST('NaN' AS DOUBLE)", "false true true null"),
        ("f <> CAST('NaN' AS DOUBLE)", "true false false null"),
        ("f IS DISTINCT FROM 0.0", "false true true true"),
        ("greatest(f, 5.0)", "5.0 NaN NaN 5.0"),
        ("least(f, 5.0)", "-0.0 5.0 5.0 5.0"),
        ("f BETWEEN 0.0 AND 1.0", "true false false null"),
        ("small < 5.0", "true true false null"),
        ("make_array(f) = make_array(0.0)", "true false false false"),
        ("array_has(make_array(f), 0.0)", "true false false false"),
        ("array_position(make_array(1.0, f), 0.0)", "2 null null null"),
        ("array_max(make_array(f, 5.0))", "5.0 NaN NaN 5.0"),
        // Constants are computed while planning, and by the same rules.
        ("0.0 / 0.0 < 1.0", "false false false false"),
        ("0.0 / 0.0 > 1.0", "true true true true"),
        ("-0.0 IN (0.0, 1.0, 2.0, 3.0)", "true true true true"),
        ("nullif(-0.0, 0.0) IS NULL", "true true true true"),
    ]);
}

#[test]
fn a_row_has_its_value_whichever_others_fail() {
    let all = rows();
    let slices = [all.slice(0, 1), all.slice(0, 2)];
    for sql in [
        "CASE f WHEN 0.0 THEN 10 / k ELSE 20 / k END",
        "CASE WHEN f IN (0.0, 1.0, 2.0, 3.0) THEN 10 / k ELSE 20 / k END",
        "CASE WHEN nullif(f, 0.0) IS NULL THEN 10 / k ELSE 20 / k END",
    ] {
        let expr = Expr::compile(sql, &all.schema()).expect(sql);
        let first = slices.each_ref().map(|rows| outcomes(&expr.evaluate(rows))[0].clone());
        assert_eq!(first, [Ok(Some("10".to_owned())), Ok(Some("10".to_owned()))], "{sql}");
    }
}

#[test]
fn null_matches_no_pattern_and_fails_none() {
    check(&[
        ("regexp_like(s, '.*')", "true true true null"),
        ("NOT regexp_like(s, '.*')", "false false false null"),
        ("regexp_like(s, '.*') IS NULL", "false false false true"),
        ("regexp_like(s, '.' || '*', 'i')", "true true true null"),
        ("regexp_like(s, '.*', 's')", "true true true null"),
        ("s ~ '.*'", "true true true null"),
        ("s ~* '.*'", "true true true null"),
        ("s !~ '.*'", "false false false null"),
        ("s LIKE '%'", "true true true null"),
        ("length(lpad(s, -k, '0') || rpad(s, CAST(-k AS INT)) || lpad(s, -1))", "0 0 0 null"),
        ("s SIMILAR TO '%'", "true true true null"),
        ("s || 'a.c' SIMILAR TO '%(a|b).[c%]'", "true true true null"),
        ("s || 'abc' SIMILAR TO '%a.c|b'", "false false false null"),
        ("s || '1_' NOT SIMILAR TO '%[[:digit:]]\\_'", "false false false null"),
        ("s NOT LIKE '%'", "false false false null"),
    ]);
}

#[test]
fn a_cast_is_done_also_where_its_value_is_compared() {
    check(&[
        ("CAST(d AS BIGINT) = 17", "true true false null"),
        ("CAST(d AS BIGINT) IN (17, 18)", "true true false null"),
        ("CAST(d AS DECIMAL(12, 1)) = 17.7", "true true false null"),
        ("CAST(i AS TINYINT) <> 5", "! ! true null"),
        ("TRY_CAST(i AS TINYINT) <> 5", "null null true null"),
        ("CAST(k AS TINYINT) = 1", "true false false null"),
        ("CAST(i AS DATE) > DATE '1970-01-01'", "! true false null"),
    ]);
}

#[test]
fn times_reach_as_far_as_their_type() {
    let last = "9999-12-31T00:00:00Z 1500-06-15T00:00:00Z 2024-10-27T00:00:00Z null";
    check(&[
        ("CAST(day AS TIMESTAMP)", last),
        ("CAST(CAST(day AS VARCHAR) AS TIMESTAMP)", last),
        ("to_timestamp(CAST(day AS VARCHAR))", last),
        ("to_timestamp_micros(CAST(day AS VARCHAR))", last),
        ("day = ts", "true true true null"),
        ("ts >= day", "true true true null"),
        ("ts < '9999-12-31'", "false true true null"),
        ("ts = TIMESTAMP '9999-12-31 00:00:00'", "true false false null"),
        ("local = '1500-06-15'", "false true false null"),
        ("coalesce(ts, DATE '9999-12-31') = ts", "true true true null"),
        ("date_trunc('month', ts)", "9999-12-01T00:00:00Z 1500-06-01T00:00:00Z 2024-10-01T00:00:00Z null"),
        (
            "date_bin(INTERVAL '7 days', ts)",
            "9999-12-30T00:00:00Z 1500-06-14T00:00:00Z 2024-10-24T00:00:00Z null",
        ),
        (
            "date_bin(INTERVAL '3 months', local)",
            "9999-10-01T00:00:00 1500-04-01T00:00:00 2024-10-01T00:00:00 null",
        ),
        ("date_trunc('week', ts)", "9999-12-27T00:00:00Z 1500-06-11T00:00:00Z 2024-10-21T00:00:00Z null"),
        ("date_trunc('year', local)", "9999-01-01T00:00:00 1500-01-01T00:00:00 2024-01-01T00:00:00 null"),
        ("date_trunc('year', day)", "9999-01-01T00:00:00Z 1500-01-01T00:00:00Z 2024-01-01T00:00:00Z null"),
        ("date_bin(INTERVAL '1 day', day)", last),
        ("to_timestamp(253402300798 + k) > '9999-12-31'", "true true true null"),
        ("CAST(local AS TIMESTAMPTZ)", last),
        ("to_char(ts, '%Y/%m')", "9999/12 1500/06 2024/10 null"),
        ("date_part('year', ts)", "9999 1500 2024 null"),
    ]);
}

#[test]
fn a_local_time_that_clocks_show_twice_or_never_is_a_time() {
    check(&[
        (
            "local AT TIME ZONE 'Europe/Berlin'",
            "9999-12-30T23:00:00Z 1500-06-14T23:06:32Z 2024-10-26T22:00:00Z null",
        ),
        // Ambiguous: the later instant. Skipped: the same distance after the transition.
        (
            "(local + INTERVAL '150 minutes') AT TIME ZONE 'Europe/Berlin' = '2024-10-27T01:30:00Z'",
            "false false true null",
        ),
        (
            "TIMESTAMP '2024-03-31 02:30:00' AT TIME ZONE 'Europe/Berlin' = '2024-03-31T01:30:00Z'",
            "true true true true",
        ),
        ("(ts AT TIME ZONE 'Asia/Tokyo') AT TIME ZONE 'Asia/Tokyo' = ts", "true true true null"),
    ]);
}

#[test]
fn a_number_that_is_too_large_for_a_float_does_not_fit() {
    check(&[
        ("CAST(g * 1e300 AS REAL)", "! ! ! null"),
        ("TRY_CAST(g * 1e300 AS REAL)", "null null null null"),
        ("CAST(g / 0.0 AS REAL)", "inf inf -inf null"),
        ("CAST(concat(k, 'e400') AS DOUBLE)", "! 0.0 ! !"),
        ("CAST(substr('infinity', k, 8) AS DOUBLE) > 1.0", "true ! ! null"),
    ]);
}

#[test]
fn text_is_compared_with_a_number_as_the_number_that_it_is() {
    check(&[
        ("amount > 100", "true false ! null"),
        ("100 < amount", "true false ! null"),
        ("amount = 12", "false true ! null"),
        ("amount IN (12, 423.87)", "true true ! null"),
        ("amount BETWEEN 12 AND 13", "false true ! null"),
    ]);
    let rows = rows();
    for sql in [
        "day >= 2026-02-01",
        "ts BETWEEN 2026-02-01 AND 2026-03-01",
        "CASE day WHEN 2026-02-01 THEN 1 END",
        "nullif(day, 2026-02-01)",
        "least(day, 2026-02-01)",
    ] {
        let error = Expr::compile(sql, &rows.schema()).err().expect("a subtraction is no date");
        assert_eq!(
            (error.code, error.help.as_deref()),
            ("type-mismatch", Some("write '2026-02-01'")),
            "{error}"
        );
    }
    let error = Expr::compile("amount * k", &rows.schema()).err().expect("text is not a number");
    assert_eq!(error.message, "Cannot coerce arithmetic expression string * int64 to valid types");
    assert!(error.help.expect("what to do").contains("CAST"));
    let error = Expr::compile("coalesce(day, 0)", &rows.schema()).err().expect("a number is no date");
    assert_eq!(error.message, "the arguments of `coalesce` have no common type; cast them to one");
}

#[test]
fn a_time_comes_out_as_the_kind_that_went_in() {
    let rows = rows();
    let type_of = |sql: &str| Expr::compile(sql, &rows.schema()).expect(sql).data_type().to_string();
    for (sql, expected) in [
        ("ts", "Timestamp(µs, \"UTC\")"),
        ("local", "Timestamp(µs)"),
        ("date_trunc('day', local)", "Timestamp(µs)"),
        ("local AT TIME ZONE 'Europe/Berlin'", "Timestamp(µs, \"UTC\")"),
        ("CAST(s AS TIMESTAMP)", "Timestamp(µs, \"UTC\")"),
        ("arrow_cast(NULL, 'Timestamp(Nanosecond, None)')", "Timestamp(ns)"),
    ] {
        assert_eq!(type_of(sql), expected, "{sql}");
    }
}

/// A pipeline leaves out the columns that nothing needs, and compiles the same text over the others.
#[test]
fn the_columns_of_a_text_are_enough_for_it() {
    let rows = rows();
    for sql in ["k = 1 OR true", "k = NULL", "coalesce(1, k) > 0", "s LIKE NULL", "d = 17.691 AND k * 0 = 0"]
    {
        let whole = Expr::compile_boolean(sql, &rows.schema()).expect(sql);
        let places: Vec<_> =
            whole.columns().iter().filter_map(|name| rows.schema().index_of(name).ok()).collect();
        let narrow = rows.project(&places).expect("places are within");
        let again =
            Expr::compile_boolean(sql, &narrow.schema()).unwrap_or_else(|error| panic!("{sql}: {error:?}"));
        assert_eq!(outcomes(&whole.evaluate(&rows)), outcomes(&again.evaluate(&narrow)), "{sql}");
    }
    let select = Select::compile("SELECT i FROM input WHERE k = NULL", &rows.schema()).expect("it compiles");
    assert_eq!(select.columns().iter().collect::<Vec<_>>(), ["i", "k"]);
    let passed = select.evaluate(&rows).expect("it runs").expect("it is little");
    assert_eq!((passed.rows.num_rows(), passed.filtered), (0, rows.column(0).len()));
}

#[test]
fn a_decimal_never_has_more_digits_than_its_type() {
    check(&[("wide * 9 > 0", "true false false null"), ("wide * 9 + wide > 0", "! false false null")]);
}

#[test]
fn an_element_that_cannot_be_cast_fails_its_own_row_only() {
    assert_eq!(told("array_element(CAST([amount, '1'] AS DOUBLE[]), 1)"), "423.87 12.0 ! null");
}

#[test]
fn functions_of_two_lists_look_at_one_row() {
    // Together the rows have as many values as keys.
    assert_eq!(told("cardinality(map(range(k), range(2 - k)))"), "1 ! ! null");
    assert_eq!(told("cardinality(map(['a', 'b'], [1, 2]))"), "2 2 2 2");
    assert_eq!(told("array_has_all([k], range(k - k))"), "true true true null");
    assert_eq!(told("array_has_any(range(k), range(k - k))"), "false false false null");
    assert_eq!(told("array_has_any([1, 2], [2])"), "true true true true");
}

#[test]
fn a_decimal_of_many_digits_becomes_the_nearest_float() {
    assert_eq!(told("CAST(coalesce(d, 1234567.89) AS DOUBLE)"), "17.69 17.68 -0.05 1234567.89");
    assert_eq!(told("CAST(d AS DECIMAL(38, 30)) = g"), "true true true null");
}

#[test]
fn rounded_decimals_and_tuples_are_compared_exactly() {
    check(&[
        ("round(d, 2) > 10", "true true false null"),
        ("round(d, 2) = d", "true true true null"),
        ("round(d, 1) = 17.7", "true true false null"),
        ("round(d, 3 - 2) IN (17.7, 3)", "true true false null"),
        ("round(d, -1) BETWEEN 20 AND 20.5", "true true false null"),
        ("round(d, k) = 18", "false true false null"),
        ("coalesce(round(d, 1), d) = 17.7", "true true false null"),
        ("(d, k) = (17.69, 1)", "true false false null"),
        ("(k, d) NOT IN ((1, 17.69), (2, -0.05))", "false true false null"),
    ]);
}

#[test]
fn null_is_in_no_list_however_lists_are_joined() {
    check(&[
        ("k NOT IN (1, 2) OR k NOT IN (3, 4)", "true true true null"),
        ("NOT (k IN (1, 2) AND k IN (3, 4))", "true true true null"),
        ("k IN (1, 2, 3, 4) AND k NOT IN (1, 2, 3, 4, 5)", "false false false null"),
        ("(k = 1 OR k = 2) AND (k = 3 OR k = 4)", "false false false null"),
        ("k = 1 AND k = 2", "false false false null"),
    ]);
}

#[test]
fn a_map_gives_the_value_of_a_key() {
    check(&[
        ("map([coalesce(s, 'z')], [k])['a']", "1 null null null"),
        ("map([coalesce(s, 'z')], [k])[s]", "1 0 2 null"),
        ("named_struct('m', map([coalesce(s, 'z')], [k]))['m']['a']", "1 null null null"),
        ("map([CAST(coalesce(k, 9) AS INT)], [i])[2]", "null null -2 null"),
    ]);
}

#[test]
fn what_would_quietly_mean_something_else_is_linted() {
    let linted = |sql: &str| Expr::compile(sql, &rows().schema()).expect("it has a meaning").lint().is_some();
    for sql in [
        "day + INTERVAL '36 hours'",
        "day - INTERVAL '1 second'",
        "CASE s WHEN 1 THEN 1 END",
        "to_char(ts, 'YYYY-MM')",
    ] {
        assert!(linted(sql), "{sql}");
    }
    for sql in ["day + INTERVAL '48 hours'", "day - INTERVAL '1 month'", "ts + INTERVAL '1 second'"] {
        assert!(!linted(sql), "{sql}");
    }
    check(&[("day - CAST(k * 12 || ' hours' AS INTERVAL)", "! 1500-06-15 2024-10-26 null")]);
}
