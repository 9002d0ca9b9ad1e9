-- Expressions that are rewritten or refused before they are typed.

-- with: datafusion
SELECT t + v * INTERVAL '1 day' AS n FROM clicks
--> from clicks
--> compute t + CAST(CAST(v * 1 AS VARCHAR) || ' days' AS INTERVAL)
--> select n: t + CAST(CAST(v * 1 AS VARCHAR) || ' days' AS INTERVAL)

-- With the rules of release 0.3.0, a simple format keeps the text that it had then.
-- with: datafusion
SELECT strptime(s, '%Y-%m-%d') AS d, strptime(s, '%Y-%m-%d %H:%M') AS t FROM a
--> from a
--> compute CAST(to_date(s, '%Y-%m-%d') AS TIMESTAMP), CAST(to_timestamp_micros(s, '%Y-%m-%d %H:%M') AS TIMESTAMP)
--> select d: CAST(to_date(s, '%Y-%m-%d') AS TIMESTAMP), t: CAST(to_timestamp_micros(s, '%Y-%m-%d %H:%M') AS TIMESTAMP)

-- Other formats do not.
-- with: datafusion
SELECT strptime(s, '%Y-%m') AS m, strptime(s, '%m-%d') AS n, strptime(s, '%Y-%m-%d %H') AS o, strptime(s, '%Y-%m-%d %a') AS p FROM a
--> from a
--> compute strptime(s, '%Y-%m'), strptime(s, '%m-%d'), strptime(s, '%Y-%m-%d %H'), strptime(s, '%Y-%m-%d %a')
--> select m: strptime(s, '%Y-%m'), n: strptime(s, '%m-%d'), o: strptime(s, '%Y-%m-%d %H'), p: strptime(s, '%Y-%m-%d %a')

-- Nor does another dialect.
SELECT strptime(s, '%Y-%m-%d') AS d FROM a
--> from a
--> compute strptime(s, '%Y-%m-%d')
--> select d: strptime(s, '%Y-%m-%d')

-- That release expanded synonyms before it looked for keys.
-- with: datafusion
SELECT lcase(s) AS n FROM a GROUP BY lower(s)
--> from a
--> compute lower(s)
--> aggregate key(lower(s))
--> select n: lower(s)

SELECT 2 * k ^ 2 FROM a
--> from a
--> compute 2 * power(CAST(k AS DOUBLE), CAST(2 AS DOUBLE))
--> select 2 * k ^ 2: 2 * power(CAST(k AS DOUBLE), CAST(2 AS DOUBLE))

-- with: datafusion
SELECT k ^ 2 FROM a
--> error[unsupported] at 1:8: `^` is not supported
--> help: write power(x, y)

FROM a WHERE x > ANY (SELECT y FROM b)
--> from a
--> compute 0
--> join semi where(x > "min(y)") on(0) select(min(y))
-->   from b
-->   compute y IS NULL
-->   aggregate key(y IS NULL) compute(min(y))
-->   compute 0
--> select k, x, s

FROM docs WHERE k > ALL (l)
--> error[unsupported] at 1:17: ANY or ALL of a list is not supported
--> help: write list_contains(list, x), or IN (…)

SELECT rank() OVER (ORDER BY COLUMNS('k')) FROM a
--> from a
--> over orderBy(k) compute(rank(): rank() OVER ())
--> select k: rank()

SELECT ARRAY(SELECT y FROM b) FROM a
--> error[unsupported] at 1:8: a subquery as a list is not supported
--> help: write (SELECT array_agg(x ORDER BY y) FROM …)
