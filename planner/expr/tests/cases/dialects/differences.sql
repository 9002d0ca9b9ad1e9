-- Warnings where DuckDB would give another value.
-- with: warnings

n / 2
f / 2
n // 2
--> warning[dialect-differs]: dividing integers drops the fraction here: 7 / 2 is 3, and 3.5 in DuckDB; `edition: 2` or `dialect: duckdb` gives DuckDB's value. To keep this one, write `//`, or set `dialect: datafusion`
--> unchanged
--> unchanged

CAST(f AS INT)
CAST(round(f) AS INT)
CAST(n AS INT)
--> warning[dialect-differs]: a cast to an integer drops the fraction here: 2.7 becomes 2, and 3 in DuckDB; `edition: 2` or `dialect: duckdb` gives DuckDB's value. To keep this one, cast trunc(x), or set `dialect: datafusion`
--> unchanged
--> unchanged

s || t
CAST(t AS VARCHAR)
concat(s, t)
s || d
--> warning[dialect-differs]: a time as text has a `T` here, and a space in DuckDB; `edition: 2` or `dialect: duckdb` gives DuckDB's value. To keep this one, write to_char(t, '%Y-%m-%dT%H:%M:%S%.f'), with a Z at the end for an instant, or set `dialect: datafusion`
--> warning[dialect-differs]: a time as text has a `T` here, and a space in DuckDB; `edition: 2` or `dialect: duckdb` gives DuckDB's value. To keep this one, write to_char(t, '%Y-%m-%dT%H:%M:%S%.f'), with a Z at the end for an instant, or set `dialect: datafusion`
--> warning[dialect-differs]: a time as text has a `T` here, and a space in DuckDB; `edition: 2` or `dialect: duckdb` gives DuckDB's value. To keep this one, write to_char(t, '%Y-%m-%dT%H:%M:%S%.f'), with a Z at the end for an instant, or set `dialect: datafusion`
--> unchanged

CAST(s AS INT[])
substr(s, -1)
substr(s, 1)
--> warning[dialect-differs]: a cast of text to a list gives one element here, and all of them in DuckDB; `edition: 2` or `dialect: duckdb` gives DuckDB's value. To keep this one, write [x], or set `dialect: datafusion`
--> warning[dialect-differs]: a negative start counts from before the text here, and from its end in DuckDB; `edition: 2` or `dialect: duckdb` gives DuckDB's value. To keep this one, start at 1, or set `dialect: datafusion`
--> unchanged

extract(hour FROM span)
date_part('minute', span)
extract(epoch FROM span)
--> warning[dialect-differs]: this gives the whole length of the span here, and one field of it in DuckDB; `edition: 2` or `dialect: duckdb` gives DuckDB's value. To keep this one, write date_sub('hour', a, b) with your unit, or set `dialect: datafusion`
--> warning[dialect-differs]: this gives the whole length of the span here, and one field of it in DuckDB; `edition: 2` or `dialect: duckdb` gives DuckDB's value. To keep this one, write date_sub('hour', a, b) with your unit, or set `dialect: datafusion`
--> unchanged

sha256(s)
encode(sha256(s), 'hex')
--> warning[dialect-differs]: `sha256` gives bytes here, and hex digits in DuckDB; `edition: 2` or `dialect: duckdb` gives DuckDB's value. To keep this one, write digest(x, 'sha256'), or set `dialect: datafusion`
--> unchanged
