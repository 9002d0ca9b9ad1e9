-- Types, names and mistakes of expressions.

-- A union casts to the common type.
SELECT i32, d, wall FROM typed UNION ALL SELECT k, t, t FROM clicks
--> union i32, d, wall
-->   from typed
-->   compute arrow_cast(i32, 'Int64'), arrow_cast(d, 'Timestamp(µs, "UTC")'), arrow_cast(wall, 'Timestamp(µs, "UTC")')
-->   select i32: arrow_cast(i32, 'Int64'), d: arrow_cast(d, 'Timestamp(µs, UTC)'), wall: arrow_cast(wall, 'Timestamp(µs, UTC)')
-->   from clicks
-->   select i32: k, d: t, wall: t
--> select i32, d, wall

SELECT price::DECIMAL(38, 0) AS n FROM typed UNION ALL SELECT price FROM typed
--> union price::DECIMAL(38,0)
-->   from typed
-->   compute price::DECIMAL(38,0)
-->   compute arrow_cast("price::DECIMAL(38,0)", 'Decimal128(38, 2)')
-->   select price::DECIMAL(38,0): arrow_cast(price::DECIMAL(38,0), 'Decimal128(38, 2)')
-->   from typed
-->   compute arrow_cast(price, 'Decimal128(38, 2)')
-->   select price::DECIMAL(38,0): arrow_cast(price, 'Decimal128(38, 2)')
--> select n: price::DECIMAL(38,0)

-- NULL takes any type, also after another union.
SELECT NULL AS n FROM a UNION ALL SELECT NULL FROM b UNION ALL SELECT d FROM typed
--> union NULL
-->   union NULL
-->     from a
-->     compute NULL
-->     select NULL
-->     from b
-->     compute NULL
-->     select NULL
-->   compute arrow_cast(NULL, 'Date32')
-->   select NULL: arrow_cast(NULL, 'Date32')
-->   from typed
-->   select NULL: d
--> select n: NULL

SELECT k FROM a UNION ALL SELECT d FROM typed
--> error[type-mismatch] at 1:27: column 1 of the union is int64 on one side and date on the other
--> help: CAST one of them

-- A query has the standard rules in any dialect.
-- with: datafusion
SELECT price / 2 AS m, i32 / 2 AS n FROM typed
--> from typed
--> compute CAST(price AS DOUBLE) / CAST(2 AS DOUBLE), i32 / 2
--> select m: CAST(price AS DOUBLE) / CAST(2 AS DOUBLE), n: i32 / 2

-- with: datafusion
SELECT x / 2 AS n FROM a
--> from a
--> compute x / 2
--> select n: x / 2

-- A quotient of decimals is rounded exactly in later steps too.
SELECT round(q, 2) AS n FROM (SELECT price / 2 AS q FROM typed)
--> from typed
--> compute CAST(price AS DOUBLE) / CAST(2 AS DOUBLE)
--> compute value_def67795bf20d644: CAST(exact_round('#', 'round', 2, "CAST(price AS DOUBLE) / CAST(2 AS DOUBLE)") AS DOUBLE)
--> select n: value_def67795bf20d644

SELECT round(avg(price), 2) AS n FROM typed
--> from typed
--> aggregate compute(avg(price))
--> compute CAST(exact_round('#', 'round', 2, "avg(price)") AS DOUBLE)
--> select n: CAST(exact_round('#', 'round', 2, avg(price)) AS DOUBLE)

SELECT round(avg(price) OVER (), 2) AS n FROM typed
--> from typed
--> over compute(avg(price): avg(price) OVER ())
--> compute CAST(exact_round('#', 'round', 2, "avg(price)") AS DOUBLE)
--> select n: CAST(exact_round('#', 'round', 2, avg(price)) AS DOUBLE)

SELECT round(q, 2) AS n FROM (SELECT avg(price) AS q FROM typed UNION ALL SELECT avg(price) FROM typed)
--> union avg(price)
-->   from typed
-->   aggregate compute(avg(price))
-->   select avg(price)
-->   from typed
-->   aggregate compute(avg(price))
-->   select avg(price)
--> compute CAST(exact_round('#', 'round', 2, "avg(price)") AS DOUBLE)
--> select n: CAST(exact_round('#', 'round', 2, avg(price)) AS DOUBLE)

-- Not after a union with other floats.
SELECT round(q, 2) AS n FROM (SELECT avg(price) AS q FROM typed UNION ALL SELECT f FROM typed)
--> union avg(price)
-->   from typed
-->   aggregate compute(avg(price))
-->   select avg(price)
-->   from typed
-->   select avg(price): f
--> compute round("avg(price)", 2)
--> select n: round(avg(price), 2)

-- A filter takes at most 16 conditions.
SELECT k FROM a WHERE <<16|x <> @ AND >>k > 0
--> from a
--> filter x <> 0 AND x <> 1 AND x <> 2 AND x <> 3 AND x <> 4 AND x <> 5 AND x <> 6 AND x <> 7 AND x <> 8 AND x <> 9 AND x <> 10 AND x <> 11 AND x <> 12 AND x <> 13 AND x <> 14 AND x <> 15
--> filter k > 0
--> select k

-- Long SQL is hashed to name its column.
SELECT s || '<<60|.>>' AS n FROM a
--> from a
--> compute value_c4f84ade5640b0b8: s || '............................................................'
--> select n: value_c4f84ade5640b0b8

-- A script prints spans as text.
-- with: script
SELECT t, t - t AS span FROM 'clicks.csv'
--> from clicks
--> compute t - t
--> compute CAST(interval_text("t - t") AS VARCHAR)
--> select t, span: CAST(interval_text(t - t) AS VARCHAR)

-- With a zone, also instants.
-- with: script Asia/Tokyo
COPY (SELECT t, wall FROM 'typed.csv') TO 'out.csv'
--> from typed
--> compute value_cf17708391c795a1: CAST(regexp_replace(to_char((CAST(t AS TIMESTAMPTZ) AT TIME ZONE 'Asia/Tokyo'), '%Y-%m-%d %H:%M:%S%.9f%:z'), '[.]?0*([+-][0-9]+)(?::00|(:[0-9]+))$', '\1\2') AS VARCHAR)
--> select t: value_cf17708391c795a1, wall

-- Parquet, frames and manifests keep the types.
-- with: script
COPY (SELECT t - t AS span FROM 'clicks.csv') TO 'out.parquet'
--> from clicks
--> compute t - t
--> select span: t - t

-- with: frame
SELECT t - t AS span FROM 'clicks.csv'
--> from clicks
--> compute t - t
--> select span: t - t

SELECT t - t AS span FROM clicks
--> from clicks
--> compute t - t
--> select span: t - t

-- DESCRIBE reads no rows.
DESCRIBE FROM typed
--> from typed
--> head 0
--> aggregate compute(n: count(*))
--> sql SELECT UNNEST(generate_series(1, 10)) AS n FROM input
--> sort n
--> compute column_name: array_element(['i32', 'u8', 'price', 'f32', 'f', 'ok', 'bin', 'd', 't', 'wall'], n), column_type: array_element(['INTEGER', 'UTINYINT', 'DECIMAL(9,2)', 'FLOAT', 'DOUBLE', 'BOOLEAN', 'BLOB', 'DATE', 'TIMESTAMP WITH TIME ZONE', 'TIMESTAMP'], n)
--> select column_name, column_type

DESCRIBE SELECT *, k::SMALLINT AS m, 'p' AS n FROM docs
--> from docs
--> head 0
--> compute k::SMALLINT, 'p'
--> aggregate compute(n: count(*))
--> sql SELECT UNNEST(generate_series(1, 6)) AS n FROM input
--> sort n
--> compute column_name: array_element(['k', 'l', 'home', 'parts', 'm', 'n'], n), column_type: array_element(['BIGINT', 'BIGINT[]', 'STRUCT(zip BIGINT, geo STRUCT(lat DOUBLE))', 'STRUCT(p BIGINT)[]', 'SMALLINT', 'VARCHAR'], n)
--> select column_name, column_type

-- A mistake is at the innermost part that causes it.
SELECT k + abs(nothing(x)) FROM a
--> error[unknown-function] at 1:16: there is no function `nothing`
--> help: docs/reference/functions.md lists the functions

SELECT k, sum(s) FROM a GROUP BY k
--> error[type-mismatch] at 1:11: `sum` takes an integer, a float or a decimal of at most 38 digits, not string
--> help: write CAST(… AS BIGINT) or CAST(… AS DOUBLE)

SELECT rank() OVER (ORDER BY k), sum(s) OVER (ORDER BY k) FROM a
--> error[type-mismatch] at 1:34: `sum` takes an integer, a float or a decimal of at most 38 digits, not string
--> help: write CAST(… AS BIGINT) or CAST(… AS DOUBLE)

SELECT strptime(s, 'YYYY') FROM a
--> error[invalid-pattern] at 1:8: 'YYYY' would fail for every row
--> help: write a format such as '%Y-%m-%d %H:%M:%S'

SELECT date_trunc('monht', s::DATE) FROM a
--> error[invalid-pattern] at 1:8: 'monht' would fail for every row
--> help: write a unit that the value has, such as 'year', 'month', 'week', 'day' or 'hour'

SELECT k FROM a WHERE s > 1
--> error[type-mismatch] at 1:23: `s` is text and is compared with the number 1
--> help: if it holds numbers, give it a type in the source (`schema: {s: float64}`) or write CAST(s AS DOUBLE), or compare it with the text '1'

SELECT k FROM clicks WHERE t > 2026
--> error[type-mismatch] at 1:28: `t` is a time and is compared with the number 2026
--> help: write date_part('year', …) for the year, or a date such as '2026-01-31'

-- A condition that is never true is left to its step.
SELECT k FROM a WHERE x = NULL
--> from a
--> filter x = NULL
--> select k

-- A step that is rejected ends the planning.
SELECT k FROM a WHERE x
--> error[not-boolean] at 1:23: a condition must be true or false, but this is int64
--> help: compare it with something
