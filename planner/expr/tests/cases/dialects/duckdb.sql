-- DuckDB's rules.
-- with: duckdb

-- Case does not matter where one column fits.
N
POINT.N
points[1].N
Twin
--> n
--> point.N
--> points[1]['N']
--> unchanged

n / 2
n // 2
n ^ 2
18446744073709551616
18446744073709551615
--> CAST(n AS DOUBLE) / CAST(2 AS DOUBLE)
--> unchanged
--> (power(CAST(n AS DOUBLE), CAST(2 AS DOUBLE)))
--> CAST(18446744073709551616 AS DECIMAL(38,0))
--> unchanged

-- Computed intervals.
INTERVAL (n) DAY
n * INTERVAL '2 months'
INTERVAL '1 week' * n
n * INTERVAL '1 second'
--> CAST(CAST(round_ties_even(trunc(CAST(n AS DOUBLE))) AS BIGINT) || ' DAY' AS INTERVAL)
--> CAST(CAST(n * 2 AS VARCHAR) || ' months' AS INTERVAL)
--> CAST(CAST(n * 7 AS VARCHAR) || ' days' AS INTERVAL)
--> CAST(CAST(n * 1000 AS VARCHAR) || ' milliseconds' AS INTERVAL)

-- A 32-bit float narrows decimals.
f32 = 0.1
CAST(n AS REAL) + price
f32 BETWEEN 0.1 AND price
coalesce(f32, price)
coalesce(f32, price, f)
--> f32 = CAST(0.1 AS REAL)
--> CAST(n AS REAL) + CAST(price AS REAL)
--> f32 BETWEEN CAST(0.1 AS REAL) AND CAST(price AS REAL)
--> coalesce(f32, CAST(price AS REAL))
--> unchanged

-- Casts to numbers.
CAST(f AS DECIMAL)
CAST(price AS INT)
CAST(2.5 AS INT)
CAST(f AS INT)
TRY_CAST(s AS INT)
CAST(s AS INT)
--> CAST(f AS DECIMAL(18,3))
--> CAST(round(price) AS INT)
--> CAST(round(2.5) AS INT)
--> CAST(round_ties_even(f) AS INT)
--> TRY_CAST(round(TRY_CAST(nullif(TRIM(s), '') AS DECIMAL(38,12))) AS INT)
--> unchanged

-- Casts of text.
CAST(s AS DATE)
CAST(s AS TIMESTAMPTZ)
DATE '2026-1-2'
DATE '2026-01-02'
CAST('2026-01-02' AS DATE)
CAST(s AS INT[])
TRY_CAST(s AS INT[])
--> CAST(iso_time(s) AS DATE)
--> CAST(iso_time(s, 'UTC') AS TIMESTAMPTZ)
--> CAST(iso_time('2026-1-2') AS DATE)
--> unchanged
--> unchanged
--> CAST(text_to_list(s) AS INT[])
--> TRY_CAST(text_to_list(s, 1) AS INT[])

-- Local times stay local.
CAST(d AS TIMESTAMP)
TIMESTAMP '2026-01-02 03:00:00'
d + CAST(s AS TIME)
CAST(s AS TIME) + d
--> to_local_time(CAST(d AS TIMESTAMP))
--> to_local_time((TIMESTAMP '2026-01-02 03:00:00'))
--> to_local_time((d + CAST(s AS TIME)))
--> to_local_time((CAST(s AS TIME) + d))

-- Times as text.
CAST(t AS VARCHAR)
s || wall
concat(s, span)
s || n
--> CAST(regexp_replace(to_char(t, '%Y-%m-%d %H:%M:%S%.9f'), '[.]?0*$', '+00') AS VARCHAR)
--> s || regexp_replace(to_char(wall, '%Y-%m-%d %H:%M:%S%.9f'), '[.]?0*$', '')
--> concat(s, interval_text(span))
--> unchanged

-- with: Asia/Tokyo
CAST(t AS VARCHAR)
--> CAST(regexp_replace(to_char((CAST(t AS TIMESTAMPTZ) AT TIME ZONE 'Asia/Tokyo'), '%Y-%m-%d %H:%M:%S%.9f%:z'), '[.]?0*([+-][0-9]+)(?::00|(:[0-9]+))$', '\1\2') AS VARCHAR)

-- Parts of text.
substr(s, -2)
substr(s, n)
substr(s, 2)
s[2]
s[-3:]
s[2:-2]
l[2]
--> SUBSTR(s, CASE WHEN (-2) < 0 THEN length(s) + (-2) + 1 ELSE (-2) END)
--> SUBSTR(s, CASE WHEN n < 0 THEN length(s) + n + 1 ELSE n END)
--> unchanged
--> SUBSTR(left(s, 2), 2)
--> right(s, 3)
--> left(SUBSTR(s, 2), -1)
--> unchanged

-- Patterns.
s NOT SIMILAR TO 'a.*'
s LIKE 'a\b'
s ILIKE s
s LIKE 'a%'
s LIKE s ESCAPE '\'
--> (NOT regexp_like(s, '^(?:' || 'a.*' || ')$'))
--> s LIKE replace('a\b', chr(92), repeat(chr(92), 2))
--> s ILIKE replace(s, chr(92), repeat(chr(92), 2))
--> unchanged
--> unchanged

point ->> 'N'
s ->> 'N'
sha256(s)
encode(sha256(s), 'base64')
--> to_json(point) ->> 'N'
--> unchanged
--> encode(sha256(s), 'hex')
--> unchanged

-- Lists.
list_distinct(l)
list_has_any(l, l)
list_sort(l)
array_sort(l, 'DESC')
contains(l, 1)
contains(s, 'a')
--> array_compact(list_distinct(l))
--> list_has_any(l, array_compact(l))
--> array_sort(l, 'ASC', 'NULLS LAST')
--> array_sort(l, 'DESC', 'NULLS LAST')
--> array_has(l, 1)
--> unchanged

string_to_array(s, '')
string_to_array(s, ',')
string_to_array(s, s)
--> string_to_array(s, NULL)
--> array_pop_front(string_to_array(',' || s, ','))
--> unchanged

strptime(d, '%d/%m/%Y')
strptime(s, '%Y %z')
strptime(s, '%Y %%z')
--> arrow_cast(d, 'Timestamp(Microsecond, None)')
--> arrow_cast(strptime(s, '%Y %z'), 'Timestamp(Microsecond, Some("UTC"))')
--> unchanged

-- Quotients and means of decimals are rounded exactly.
round(price / n, 2)
trunc((price / n - 1) * 100.0)
floor(price / n)
ceil(price / n)
round(avg(price), 2)
--> CAST(exact_round('##/', 'round', 2, price, n) AS DOUBLE)
--> CAST(exact_round('##/#-#*', 'trunc', 0, price, n, 1, CAST(100.0 AS DECIMAL(4,1))) AS DOUBLE)
--> CAST(exact_round('##/', 'floor', 0, price, n) AS DOUBLE)
--> CAST(exact_round('##/', 'ceil', 0, price, n) AS DOUBLE)
--> CAST(exact_round('#', 'round', 2, avg(price)) AS DOUBLE)

CAST(price / n AS DECIMAL(9, 4))
CAST(price / n AS DECIMAL)
CAST(price / n AS INT)
round(CAST(f AS DECIMAL(9, 2)) / n)
--> CAST(exact_round('##/', 'round', 4, price, n) AS DECIMAL(9,4))
--> CAST(exact_round('##/', 'round', 3, price, n) AS DECIMAL(18,3))
--> CAST(exact_round('##/', 'round', 0, price, n) AS INT)
--> CAST(exact_round('##/', 'round', 0, CAST(f AS DECIMAL(9,2)), n) AS DOUBLE)

-- These are not.
round(price / f, 2)
round(n / 3, 2)
round(price / n, -1)
round(price / n + 1e0)
round(price, 1)
--> round(CAST(price AS DOUBLE) / CAST(f AS DOUBLE), 2)
--> round(CAST(n AS DOUBLE) / CAST(3 AS DOUBLE), 2)
--> round(CAST(price AS DOUBLE) / CAST(n AS DOUBLE), -1)
--> round(CAST(price AS DOUBLE) / CAST(n AS DOUBLE) + 1e0)
--> unchanged
