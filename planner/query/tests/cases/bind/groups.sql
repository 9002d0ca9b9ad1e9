-- GROUP BY, DISTINCT and window functions.

-- Equal aggregates are computed once.
SELECT k, sum(x) AS n, SUM(x) + 1 AS m FROM a GROUP BY k HAVING sum(x) > 2
--> from a
--> aggregate key(k) compute(sum(x))
--> filter "sum(x)" > 2
--> compute "sum(x)" + 1
--> select k, n: sum(x), m: sum(x) + 1

SELECT (k + 1) * 2 AS n FROM a GROUP BY k + 1
--> from a
--> compute k + 1
--> aggregate key(k + 1)
--> compute "k + 1" * 2
--> select n: k + 1 * 2

SELECT s, count(*) AS n FROM a GROUP BY 1 ORDER BY 2
--> from a
--> aggregate key(s) compute(count(*))
--> sort "count(*)"
--> select s, n: count(*)

-- ALL leaves out aggregates and constants.
SELECT k, 7 AS seven, sum(x) AS n FROM a GROUP BY ALL
--> from a
--> aggregate key(k) compute(sum(x))
--> compute 7
--> select k, seven: 7, n: sum(x)

-- A constant stays one, although it is a key too.
SELECT 'day' AS unit, date_trunc('day', max(t)) AS d FROM clicks GROUP BY 1
--> from clicks
--> compute 'day'
--> aggregate key('day') compute(max(t))
--> compute 'day'_2: 'day', date_trunc('day', "max(t)")
--> select unit: 'day'_2, d: date_trunc('day', max(t))

-- HAVING alone makes one group.
SELECT 1 AS n FROM a HAVING true
--> from a
--> aggregate compute(rows: count(*))
--> filter true
--> compute 1
--> select n: 1

SELECT 1 AS n FROM a GROUP BY ()
--> from a
--> aggregate compute(rows: count(*))
--> compute 1
--> select n: 1

-- In HAVING, an alias stands in for an ungrouped column of its name.
SELECT k, sum(x) AS x FROM a GROUP BY k HAVING x > 1
--> from a
--> aggregate key(k) compute(sum(x))
--> filter "sum(x)" > 1
--> select k, x: sum(x)

-- The key of a table determines its other columns.
SELECT acct, holder, count(*) AS n FROM accounts GROUP BY acct
--> from accounts
--> aggregate key(acct, holder) compute(count(*))
--> select acct, holder, n: count(*)

-- It must be in each set.
SELECT acct, holder FROM accounts GROUP BY ROLLUP (acct)
--> error[aggregate] at 1:14: `holder` is neither in GROUP BY nor inside an aggregate, so a group has many values of it
--> help: add it to GROUP BY, or choose a value, as with max(holder)

-- It does not determine those of another table.
SELECT acct, x FROM accounts JOIN a USING (k) GROUP BY acct
--> error[aggregate] at 1:14: `x` is neither in GROUP BY nor inside an aggregate, so a group has many values of it
--> help: add it to GROUP BY, or choose a value, as with max(x)

SELECT k, x FROM a GROUP BY k
--> error[aggregate] at 1:11: `x` is neither in GROUP BY nor inside an aggregate, so a group has many values of it
--> help: add it to GROUP BY, or choose a value, as with max(x)

SELECT k FROM a GROUP BY 2
--> error[unknown-column] at 1:26: the query has no column number 2
--> help: write a number from 1 to 1, or a name

SELECT DISTINCT k, s FROM a
--> from a
--> aggregate key(k, s)
--> select k, s

SELECT DISTINCT k FROM a ORDER BY x
--> error[unsupported] at 1:35: ORDER BY a column that SELECT DISTINCT lacks is not supported
--> help: select it too

SELECT DISTINCT ON (k) k, s FROM a ORDER BY k, x DESC
--> from a
--> top key(k) orderBy(k, x DESC) limit(1) as(rank)
--> filter "rank" <= 1
--> sort k, x DESC
--> select k, s

-- Each set has its own aggregate over one shared input.
SELECT k, grouping(k) AS g, sum(x) AS n FROM a WHERE x > 0 GROUP BY ROLLUP (k)
--> union k, sum(x), 0
-->   from a
-->   filter x > 0  => $1
-->   aggregate key(k) compute(sum(x))
-->   compute 0
-->   select k, sum(x), 0
-->   from $1
-->   aggregate compute(sum(x))
-->   compute NULL, 1
-->   compute arrow_cast(NULL, 'Int64')
-->   select k: arrow_cast(NULL, 'Int64'), sum(x), 0: 1
--> select k, g: 0, n: sum(x)

SELECT grouping_id(k, s) AS g FROM a GROUP BY CUBE (k, s)
--> union 0
-->   from a
-->   aggregate key(k, s)
-->   compute 0
-->   select 0
-->   from a
-->   aggregate key(k)
-->   compute 1
-->   select 0: 1
-->   from a
-->   aggregate key(s)
-->   compute 2
-->   select 0: 2
-->   from a
-->   aggregate compute(rows: count(*))
-->   compute 3
-->   select 0: 3
--> select g: 0

SELECT count(*) AS n FROM a GROUP BY k, GROUPING SETS ((x), (s))
--> union count(*)
-->   from a
-->   aggregate key(k, x) compute(count(*))
-->   select count(*)
-->   from a
-->   aggregate key(k, s) compute(count(*))
-->   select count(*)
--> select n: count(*)

SELECT count(*) AS n FROM a GROUP BY (k, s)
--> from a
--> aggregate key(k, s) compute(count(*))
--> select n: count(*)

SELECT grouping(x) FROM a GROUP BY ROLLUP (k)
--> error[unsupported] at 1:17: `grouping` of this expression is not supported
--> help: give it terms of GROUP BY

SELECT count(*) FROM typed GROUP BY CUBE (i32, u8, price, f, ok, d, t)
--> error[unsupported] at 1:43: GROUP BY with over 64 sets is not supported
--> help: list the needed ones with GROUPING SETS

SELECT k FROM a GROUP BY k WITH ROLLUP
--> error[unsupported]: `WITH ROLLUP` is not supported
--> help: write GROUP BY ROLLUP (a, b), or CUBE (a, b)

-- Calls with one partition and order share a step.
SELECT lag(x) OVER (ORDER BY k) AS m, lead(x) OVER (ORDER BY k) AS n, sum(x) OVER (ORDER BY s) AS o,
  max(x) OVER (PARTITION BY s ORDER BY k) AS p FROM a
--> from a
--> over orderBy(k) compute(lag(x): lag(x) OVER (), lead(x): lead(x) OVER ())
--> over orderBy(s) compute(sum(x): sum(x) OVER ())
--> over key(s) orderBy(k) compute(max(x): max(x) OVER ())
--> select m: lag(x), n: lead(x), o: sum(x), p: max(x)

-- Named windows build on each other.
SELECT sum(x) OVER (w ROWS 1 PRECEDING) AS n, rank() OVER w AS r FROM a WINDOW p AS (PARTITION BY s), w AS (p ORDER BY k)
--> from a
--> over key(s) orderBy(k) compute(sum(x) OVER (ROWS 1 PRECEDING), rank(): rank() OVER ())
--> select n: sum(x) OVER (ROWS 1 PRECEDING), r: rank()

SELECT rank() OVER (ORDER BY sum(x)) AS r FROM a GROUP BY k
--> from a
--> aggregate key(k) compute(sum(x))
--> over orderBy("sum(x)") compute(rank(): rank() OVER ())
--> select r: rank()

SELECT sum(x) OVER w FROM a
--> error[aggregate] at 1:8: its window is not defined
--> help: add WINDOW name AS (…)

SELECT sum(rank() OVER (ORDER BY x)) OVER () FROM a
--> error[unsupported] at 1:8: a window function inside another is not supported
--> help: compute the inner one in a WITH query

-- A subquery loses its order, so no call may rely on it.
SELECT lag(x) OVER () FROM (FROM a ORDER BY k)
--> error[unsupported] at 1:8: relying on the order of a subquery is not supported
--> help: write ORDER BY inside this call, or its OVER

WITH w AS (FROM a ORDER BY k) SELECT array_agg(x) FROM w WHERE x > 1
--> error[unsupported] at 1:38: relying on the order of a subquery is not supported
--> help: write ORDER BY inside this call, or its OVER

SELECT first_value(x) OVER () FROM (FROM a ORDER BY k)
--> error[unsupported] at 1:8: relying on the order of a subquery is not supported
--> help: write ORDER BY inside this call, or its OVER

SELECT sum(x) OVER (ROWS 1 PRECEDING) FROM (FROM a ORDER BY k)
--> error[unsupported] at 1:8: relying on the order of a subquery is not supported
--> help: write ORDER BY inside this call, or its OVER

-- These do not.
SELECT sum(x) AS n, array_agg(x ORDER BY k) AS l FROM (FROM a ORDER BY k)
--> from a
--> aggregate compute(sum(x), array_agg(x ORDER BY k))
--> select n: sum(x), l: array_agg(x ORDER BY k)
