-- LIMIT, OFFSET and FETCH become a rank and a filter.

SELECT k FROM a ORDER BY x DESC LIMIT 3
--> from a
--> top orderBy(x DESC) limit(3) as(rank)
--> filter "rank" <= 3
--> sort x DESC
--> select k

SELECT k FROM a ORDER BY x LIMIT 3 OFFSET 2
--> from a
--> top orderBy(x) limit(5) as(rank)
--> filter "rank" <= 5 AND "rank" > 2
--> sort x
--> select k

SELECT k FROM a ORDER BY x LIMIT 2, 3
--> from a
--> top orderBy(x) limit(5) as(rank)
--> filter "rank" <= 5 AND "rank" > 2
--> sort x
--> select k

SELECT k FROM a ORDER BY x OFFSET 2
--> from a
--> over orderBy(x) compute(row_number())
--> filter "row_number()" > 2
--> sort x
--> select k

SELECT k FROM a ORDER BY x FETCH FIRST 3 ROWS WITH TIES
--> from a
--> top orderBy(x) limit(3) ties(true) as(rank)
--> filter "rank" <= 3
--> sort x
--> select k

-- One row needs no sort.
SELECT k FROM a ORDER BY x FETCH FIRST ROW ONLY
--> from a
--> top orderBy(x) limit(1) as(rank)
--> filter "rank" <= 1
--> select k

SELECT k, x FROM a ORDER BY ALL DESC
--> from a
--> sort k DESC, x DESC
--> select k, x

SELECT k FROM a LIMIT 0
--> from a
--> filter false
--> select k

-- One row needs no rank.
SELECT sum(x) AS n FROM a LIMIT 5
--> from a
--> aggregate compute(sum(x))
--> select n: sum(x)

SELECT sum(x) AS n FROM a OFFSET 1
--> from a
--> aggregate compute(sum(x))
--> filter false
--> select n: sum(x)

-- Without an order, `head` stops the reading.
SELECT k FROM a LIMIT 3
--> from a
--> head 3
--> over compute(row_number())
--> filter "row_number()" <= 3
--> select k

-- A limit takes the order of its subquery or view.
FROM (SELECT k FROM a ORDER BY x) WHERE k > 1 LIMIT 3
--> from a
--> filter k > 1
--> top orderBy(x) limit(3) as(rank)
--> filter "rank" <= 3
--> sort x
--> select k

WITH w AS (SELECT k FROM a ORDER BY x) FROM w LIMIT 3
--> from a
--> top orderBy(x) limit(3) as(rank)
--> filter "rank" <= 3
--> sort x
--> select k

-- Groups have none.
SELECT DISTINCT k FROM (FROM a ORDER BY x) LIMIT 3
--> from a
--> aggregate key(k)
--> head 3
--> over compute(row_number())
--> filter "row_number()" <= 3
--> select k

-- A random order is refused even where its sort is removed.
SELECT DISTINCT ON (k) x FROM (FROM a ORDER BY random())
--> error[not-deterministic] at 1:48: `random` would give a different result when the row is read again
--> help: use a hash of a unique column; with the column `id`, `ORDER BY md5(concat(id, 'seed'))` shuffles the rows, and another seed gives another order

WITH w AS (FROM a ORDER BY random()) SELECT y FROM w JOIN b USING (k) LIMIT 3
--> error[not-deterministic] at 1:28: `random` would give a different result when the row is read again
--> help: use a hash of a unique column; with the column `id`, `ORDER BY md5(concat(id, 'seed'))` shuffles the rows, and another seed gives another order

-- with: stream
FROM clicks LIMIT 3
--> error[unsupported] at 1:19: LIMIT or OFFSET without ORDER BY, in a stream, is not supported
--> help: rows arrive in no fixed order: add ORDER BY, or ORDER BY ALL

FROM a LIMIT 1 BY k
--> error[unsupported] at 1:8: LIMIT BY is not supported
--> help: write QUALIFY row_number() OVER (PARTITION BY … ORDER BY …) <= 10

FROM a LIMIT 1 + 1
--> error[unsupported] at 1:14: `1 + 1` as a number of rows is not supported
--> help: write a whole number

FROM a LIMIT -1
--> error[unsupported] at 1:15: `-1` as a number of rows is not supported
--> help: write a whole number

SELECT k FROM a FETCH FIRST 10 PERCENT ROWS ONLY
--> error[unsupported] at 1:17: FETCH with PERCENT, or with TIES and an offset, is not supported
--> help: write QUALIFY with cume_dist() or rank()

SELECT k FROM a ORDER BY k OFFSET 1 FETCH FIRST 3 ROWS WITH TIES
--> error[unsupported] at 1:37: FETCH with PERCENT, or with TIES and an offset, is not supported
--> help: write QUALIFY with cume_dist() or rank()
