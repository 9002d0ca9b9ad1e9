-- Conditions on the outer query move up to the join.

-- An equality becomes a key of the aggregate.
SELECT (SELECT max(z) FROM c WHERE j + 1 = k AND x > 0) AS n FROM a
--> from a
--> join left where(x > 0) on(k: j + 1) select(max(z))
-->   from c
-->   compute j + 1
-->   aggregate key(j + 1) compute(max(z))
--> select n: max(z)

SELECT x FROM a WHERE x IN (SELECT max(y) FROM b WHERE b.k = a.k GROUP BY j)
--> from a
--> join semi on(x: max(y), k)
-->   from b
-->   aggregate key(j, k) compute(max(y))
--> select x

SELECT (SELECT max(z) FROM c WHERE j IS NOT DISTINCT FROM k) AS n FROM a
--> from a
--> compute coalesce(k, 0)
--> join left where(j IS NOT DISTINCT FROM k) on(coalesce(k, 0): coalesce(j, 0)) select(j, max(z))
-->   from c
-->   aggregate key(j) compute(max(z))
-->   compute coalesce(j, 0)
--> select n: max(z)

-- It may be in each branch of an OR.
SELECT (SELECT max(z) FROM c WHERE j = k AND z = 1 OR j = k AND z = 2) AS n FROM a
--> from a
--> join left on(k: j) select(max(z))
-->   from c
-->   filter z = 1 OR z = 2
-->   aggregate key(j) compute(max(z))
--> select n: max(z)

-- It becomes a partition of a rank.
SELECT (SELECT z FROM c WHERE j = k ORDER BY z LIMIT 1) AS n FROM a
--> from a
--> join left on(k: j) select(z)
-->   from c
-->   top key(j) orderBy(z) limit(1) as(rank)
-->   filter "rank" <= 1
--> select n: z

-- It leaves either input of an inner join.
SELECT x FROM a WHERE EXISTS (FROM (FROM b WHERE y = x) JOIN (FROM c WHERE z = a.k) USING (j))
--> from a
--> join semi on(x: y, k: z)
-->   from b
-->   join inner on(j) select(z)
-->     from c
--> select x

-- It cannot leave an input that a join pads with nulls.
SELECT x FROM a WHERE EXISTS (FROM b LEFT JOIN (FROM c WHERE z = x) USING (j))
--> error[unsupported] at 1:66: this use of an outer query's column in a subquery is not supported
--> help: compare it with `=` in the WHERE of the subquery directly inside it; or write a join, or a window function

SELECT x FROM a WHERE EXISTS (FROM (FROM b WHERE y = x) FULL JOIN c USING (j))
--> error[unsupported] at 1:54: this use of an outer query's column in a subquery is not supported
--> help: compare it with `=` in the WHERE of the subquery directly inside it; or write a join, or a window function

-- Nor the versions of an ASOF join.
SELECT x FROM a WHERE EXISTS (FROM clicks ASOF JOIN (FROM visits WHERE w = x) ON t >= u)
--> error[unsupported] at 1:76: this use of an outer query's column in a subquery is not supported
--> help: compare it with `=` in the WHERE of the subquery directly inside it; or write a join, or a window function

-- An inequality cannot be a key.
SELECT (SELECT max(z) FROM c WHERE j < k) FROM a
--> error[unsupported] at 1:36: this use of an outer query's column in a subquery is not supported
--> help: compare it with `=` in the WHERE of the subquery directly inside it; or write a join, or a window function

-- With a key, this aggregate would lose its row for an empty input.
FROM a WHERE x IN (SELECT count(*) FROM c WHERE j = k)
--> error[unsupported] at 1:49: this use of an outer query's column in a subquery is not supported
--> help: compare it with `=` in the WHERE of the subquery directly inside it; or write a join, or a window function

SELECT (SELECT max(z + x) FROM c) FROM a
--> error[unsupported] at 1:24: this use of an outer query's column in a subquery is not supported
--> help: compare it with `=` in the WHERE of the subquery directly inside it; or write a join, or a window function
