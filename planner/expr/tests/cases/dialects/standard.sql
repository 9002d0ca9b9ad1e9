-- The rules of queries in any dialect.
-- with: query

-- Decimals are divided as floats.
price / 2
n / 2
f / 2
--> CAST(price AS DOUBLE) / CAST(2 AS DOUBLE)
--> unchanged
--> unchanged

-- A date becomes a time where it needs one.
d + INTERVAL '1 hour'
d + INTERVAL '1 day'
t + INTERVAL '1 hour'
date_trunc('month', d)
date_trunc('month', t)
--> CAST(d AS TIMESTAMP) + INTERVAL '1 hour'
--> unchanged
--> unchanged
--> date_trunc('month', CAST(d AS TIMESTAMP))
--> unchanged

-- with: duckdb
date_trunc('month', d)
--> date_trunc('month', to_local_time(CAST(d AS TIMESTAMP)))

floor(price)
ceil(price)
floor(f)
--> CAST((FLOOR(price)) AS DECIMAL(38,0))
--> CAST((CEIL(price)) AS DECIMAL(38,0))
--> unchanged

-- Fields of a span.
extract(epoch FROM span)
extract(year FROM span)
extract(day FROM span)
date_part('hours', span)
extract(hour FROM t)
--> (CAST(arrow_cast(arrow_cast(span, 'Duration(Microsecond)'), 'Int64') AS DOUBLE) / 1e6)
--> (arrow_cast(arrow_cast(span, 'Duration(Microsecond)'), 'Int64') * 0)
--> (arrow_cast(arrow_cast(span, 'Duration(Microsecond)'), 'Int64') / 86400000000)
--> (arrow_cast(arrow_cast(span, 'Duration(Microsecond)'), 'Int64') / 3600000000 % 24)
--> unchanged

date_part('minute', span)
date_part('second', span)
date_part('millisecond', span)
date_part('microsecond', span)
--> (arrow_cast(arrow_cast(span, 'Duration(Microsecond)'), 'Int64') / 60000000 % 60)
--> (arrow_cast(arrow_cast(span, 'Duration(Microsecond)'), 'Int64') / 1000000 % 60)
--> (arrow_cast(arrow_cast(span, 'Duration(Microsecond)'), 'Int64') / 1000 % 60000)
--> (arrow_cast(arrow_cast(span, 'Duration(Microsecond)'), 'Int64') % 60000000)

power(n, 2)
sum(ok)
sum(n)
regexp_replace(s, 'a', '$1')
coalesce(d, '2026-01-01')
coalesce(s, 'a')
--> power(CAST(n AS DOUBLE), CAST(2 AS DOUBLE))
--> sum(CAST(ok AS BIGINT))
--> unchanged
--> regexp_replace(s, 'a', replace('$1', '$', '$$'))
--> coalesce(d, arrow_cast('2026-01-01', 'Date32'))
--> unchanged

-- A number with a point is exact, unless it meets a float.
-1.50
n * 1.5
[1.5, n]
CASE WHEN ok THEN 1.5 ELSE n END
coalesce(n, 1.5)
f * 1.5
1.5e0
--> CAST((-1.50) AS DECIMAL(3,2))
--> n * CAST(1.5 AS DECIMAL(2,1))
--> [CAST(1.5 AS DECIMAL(2,1)), n]
--> CASE WHEN ok THEN CAST(1.5 AS DECIMAL(2,1)) ELSE n END
--> coalesce(n, CAST(1.5 AS DECIMAL(2,1)))
--> unchanged
--> unchanged
