-- Only what the result needs is computed.

-- A projection of columns costs no step.
SELECT n AS m FROM (SELECT k AS n FROM a)
--> from a
--> select m: k

SELECT n FROM (SELECT x + 1 AS n, x + 2 AS unused FROM a)
--> from a
--> compute x + 1
--> select n: x + 1

SELECT n FROM (SELECT k, sum(x) AS n, max(x) AS unused FROM a GROUP BY k)
--> from a
--> aggregate key(k) compute(sum(x))
--> select n: sum(x)

SELECT n FROM (SELECT sum(x) OVER () AS n, max(x) OVER () AS unused FROM a)
--> from a
--> over compute(sum(x): sum(x) OVER ())
--> select n: sum(x)

SELECT k FROM (SELECT k, rank() OVER (ORDER BY x) AS unused FROM a)
--> from a
--> select k

SELECT y FROM (FROM a JOIN b USING (k))
--> from a
--> join inner on(k) select(y)
-->   from b
--> select y

SELECT x FROM (SELECT k, x FROM a UNION ALL FROM c)
--> union x
-->   from a
-->   select x
-->   from c
-->   select x: z
--> select x

-- A union keeps a constant if no column is needed.
SELECT count(*) AS n FROM (SELECT k, x FROM a UNION ALL FROM c)
--> union true
-->   from a
-->   compute true
-->   select true
-->   from c
-->   compute false
-->   select true: false
--> aggregate compute(count(*))
--> select n: count(*)

-- Only the order of the result matters.
FROM (FROM c ORDER BY j) ORDER BY z
--> from c
--> sort z
--> select j, z

WITH w AS (FROM c ORDER BY j) FROM w UNION ALL FROM w
--> union j, z
-->   from c
-->   select j, z
-->   from c
-->   select j, z
--> select j, z

-- It may come from a view.
WITH w AS (FROM c ORDER BY j) SELECT z FROM w
--> from c
--> sort j  [in w]
--> select z

-- A constant gives no order.
SELECT k FROM a ORDER BY abs(1), x
--> from a
--> sort x
--> select k

SELECT k FROM a ORDER BY abs(1)
--> from a
--> select k

SELECT k FROM a ORDER BY random()
--> error[not-deterministic] at 1:26: `random` would give a different result when the row is read again
--> help: use a hash of a unique column; with the column `id`, `ORDER BY md5(concat(id, 'seed'))` shuffles the rows, and another seed gives another order

-- A join of single rows needs no sort.
FROM (SELECT max(x) AS m FROM a), (SELECT max(y) AS n FROM b) ORDER BY m
--> from a
--> aggregate compute(max(x))
--> compute 0
--> join inner on(0) select(max(y))
-->   from b
-->   aggregate compute(max(y))
-->   compute 0
--> select m: max(x), n: max(y)

-- A full join of them can have two rows.
FROM (SELECT max(x) AS m FROM a) FULL JOIN (SELECT max(y) AS n FROM b) ON m = n ORDER BY m
--> from a
--> aggregate compute(max(x))
--> compute max(x)_2: "max(x)"
--> join full on(max(x)_2: max(y)) select(max(y))
-->   from b
-->   aggregate compute(max(y))
--> sort "max(x)"
--> select m: max(x), n: max(y)

-- So can UNNEST.
SELECT unnest([max(x), min(x)]) AS n FROM a ORDER BY n
--> from a
--> aggregate compute(max(x), min(x))
--> sql SELECT UNNEST(["max(x)", "min(x)"]) AS "unnest" FROM input
--> sort "unnest"
--> select n: unnest

-- The target of changes has no order.
FROM accounts ORDER BY k
--> from accounts
--> select acct, k, holder

-- with: stream
SELECT k FROM clicks ORDER BY v LIMIT 3
--> from clicks
--> top orderBy(v) limit(3) as(rank)
--> filter "rank" <= 3
--> select k

-- In a stream, an order may only choose rows.
-- with: stream
SELECT DISTINCT ON (k) v FROM clicks ORDER BY t
--> from clicks
--> over key(k) orderBy(t) compute(row_number())
--> filter "row_number()" <= 1
--> select v

-- with: stream
SELECT v FROM clicks ORDER BY t LIMIT 3
--> from clicks
--> over orderBy(t) compute(row_number())
--> filter "row_number()" <= 3
--> select v

-- with: stream
FROM clicks ORDER BY v
--> error[unsupported]: ORDER BY without LIMIT, in a stream, is not supported
--> help: remove it, and order the rows when you read the target

-- A column is in a key once.
SELECT DISTINCT m, n FROM (SELECT k AS m, k AS n FROM a)
--> from a
--> aggregate key(k)
--> select m: k, n: k
