-- A rank with an upper bound becomes `top`.

SELECT k FROM a QUALIFY row_number() OVER (PARTITION BY k ORDER BY x) <= 3
--> from a
--> top key(k) orderBy(x) limit(3) as(rank)
--> filter "rank" <= 3
--> select k

SELECT rank() OVER (ORDER BY x) AS r FROM a QUALIFY r < 3
--> from a
--> top orderBy(x) limit(2) ties(true) as(rank)
--> filter "rank" < 3
--> select r: rank

FROM (SELECT row_number() OVER (ORDER BY x) AS r FROM a) WHERE r = 2
--> from a
--> top orderBy(x) limit(2) as(rank)
--> filter "rank" = 2
--> select r: rank

SELECT row_number() OVER (ORDER BY x) AS r FROM a QUALIFY 3 > r
--> from a
--> top orderBy(x) limit(2) as(rank)
--> filter 3 > "rank"
--> select r: rank

SELECT row_number() OVER (ORDER BY x) AS r FROM a QUALIFY r BETWEEN 2 AND 4
--> from a
--> top orderBy(x) limit(4) as(rank)
--> filter "rank" BETWEEN 2 AND 4
--> select r: rank

-- The least bound counts.
SELECT row_number() OVER (ORDER BY x) AS r FROM a QUALIFY r <= 9 AND 5 >= r
--> from a
--> top orderBy(x) limit(5) as(rank)
--> filter "rank" <= 9 AND 5 >= "rank"
--> select r: rank

-- A limit is at least 1.
SELECT row_number() OVER (ORDER BY x) AS r FROM a QUALIFY r < 1
--> from a
--> top orderBy(x) limit(1) as(rank)
--> filter "rank" < 1
--> select r: rank

-- None of these is an upper bound of the rank.
SELECT row_number() OVER (ORDER BY x) AS r FROM a QUALIFY r > 3 AND r NOT BETWEEN 5 AND 6 AND r < k AND x < 3
--> from a
--> over orderBy(x) compute(row_number(): row_number() OVER ())
--> filter "row_number()" > 3 AND "row_number()" NOT BETWEEN 5 AND 6 AND "row_number()" < k AND x < 3
--> select r: row_number()

-- `top` has no dense rank.
SELECT dense_rank() OVER (ORDER BY x) AS r FROM a QUALIFY r <= 3
--> from a
--> over orderBy(x) compute(dense_rank(): dense_rank() OVER ())
--> filter "dense_rank()" <= 3
--> select r: dense_rank()

-- Another call needs all rows.
SELECT rank() OVER (ORDER BY x) AS r, lead(k) OVER (ORDER BY x) AS n FROM a QUALIFY r <= 3
--> from a
--> over orderBy(x) compute(rank(): rank() OVER (), lead(k): lead(k) OVER ())
--> filter "rank()" <= 3
--> select r: rank(), n: lead(k)

-- The limit is too high for `top`.
SELECT rank() OVER (ORDER BY x) AS r FROM a QUALIFY r <= 1000001
--> from a
--> over orderBy(x) compute(rank(): rank() OVER ())
--> filter "rank()" <= 1000001
--> select r: rank()

-- Without an order there is no `top`, and with a partition or ties no `head`.
SELECT row_number() OVER (PARTITION BY k) AS r FROM a QUALIFY r <= 3
--> from a
--> over key(k) compute(row_number(): row_number() OVER ())
--> filter "row_number()" <= 3
--> select r: row_number()

SELECT rank() OVER () AS r FROM a QUALIFY r <= 3
--> from a
--> over compute(rank(): rank() OVER ())
--> filter "rank()" <= 3
--> select r: rank()

-- `top` has nulls last, so a further term puts them first.
SELECT k FROM a ORDER BY x NULLS FIRST LIMIT 3
--> from a
--> top orderBy(x IS NOT NULL, x) limit(3) as(rank)
--> filter "rank" <= 3
--> sort x NULLS FIRST
--> select k

-- The first rows of a stream are never retracted, so `over` counts them.
-- with: stream
SELECT v FROM clicks QUALIFY row_number() OVER (PARTITION BY k ORDER BY t) = 1
--> from clicks
--> over key(k) orderBy(t) compute(row_number(): row_number() OVER ())
--> filter "row_number()" = 1
--> select v

-- The last ones are.
-- with: stream
SELECT v FROM clicks QUALIFY row_number() OVER (PARTITION BY k ORDER BY t DESC) = 1
--> from clicks
--> top key(k) orderBy(t DESC) limit(1) as(rank)
--> filter "rank" = 1
--> select v

-- with: stream
SELECT v FROM clicks QUALIFY row_number() OVER (PARTITION BY k ORDER BY v) = 1
--> from clicks
--> top key(k) orderBy(v) limit(1) as(rank)
--> filter "rank" = 1
--> select v

-- Only `top` applies windows.
-- with: stream
SELECT v, window_start FROM tumble(clicks, INTERVAL '1 hour') QUALIFY row_number() OVER (PARTITION BY window_end ORDER BY t) = 1
--> from clicks
--> top window(size: 3600000ms) orderBy(t) limit(1) as(rank)
--> filter "rank" = 1
--> select v, window_start

-- A job always uses `top`.
SELECT v FROM clicks QUALIFY row_number() OVER (PARTITION BY k ORDER BY t) = 1
--> from clicks
--> top key(k) orderBy(t) limit(1) as(rank)
--> filter "rank" = 1
--> select v
