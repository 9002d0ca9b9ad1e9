-- DuckDB's implicit casts, and its other forms that need types.
-- with: duckdb

-- Text is cast for a test of equality. A quoted number and a time need no rule.
s = n
s IN (1, 2)
ok = 't'
n = '1'
s = d
--> CAST(s AS DECIMAL(38,12)) = n
--> CAST(s AS DECIMAL(38,12)) IN (1, 2)
--> ok = CAST('t' AS BOOLEAN)
--> unchanged
--> unchanged

-- Quoted numbers beside numbers are numbers. Other text makes the result text.
CASE WHEN ok THEN n ELSE '0' END
coalesce(price, '0.5')
CASE WHEN ok THEN n ELSE 'none' END
--> CASE WHEN ok THEN n ELSE 0 END
--> coalesce(price, CAST(0.5 AS DECIMAL(2,1)))
--> unchanged

-- Operators on bits have one precedence.
n | small & 2
n >> 1 | small >> 2
--> (n | small) & 2
--> (n >> 1 | small) >> 2

-- A lambda's parameter has the type of the elements.
list_transform(l, x -> x / 2)
--> array_transform(l, lambda x : CAST(x AS DOUBLE) / CAST(2 AS DOUBLE))

-- with: postgres
s = n
trim(s)
--> unchanged
--> unchanged

-- A series of instants has the days of the zone.
-- with: duckdb Europe/Berlin
generate_series(t, d, INTERVAL 1 DAY)
generate_series(t, t, INTERVAL 1 HOUR)
--> array_transform(generate_series((CAST(t AS TIMESTAMPTZ) AT TIME ZONE 'Europe/Berlin'), (CAST((CAST(d AS TIMESTAMP) AT TIME ZONE 'Europe/Berlin') AS TIMESTAMPTZ) AT TIME ZONE 'Europe/Berlin'), (INTERVAL 1 DAY)), lambda __time : (CAST(__time AS TIMESTAMP) AT TIME ZONE 'Europe/Berlin'))
--> unchanged
