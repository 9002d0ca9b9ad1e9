-- Conditions on the outer query move up to the join. Where they cannot, a job makes a dependent join.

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
--> from a
--> compute coalesce(x, 0)
--> join semi where(x IS NOT DISTINCT FROM x_2) on(coalesce(x, 0): coalesce(x, 0)_2) select(x: x_2)
-->   from b
-->   compute 0
-->   join inner on(0) select(x)
-->     from a
-->     aggregate key(x)  => $1
-->     compute 0
-->   compute coalesce(x, 0)
-->   join left where(x IS NOT DISTINCT FROM x_2) on(j, coalesce(x, 0)) select(x: x_2)
-->     from c
-->     join inner on(z: x) select(x)
-->       from $1
-->     compute coalesce(x, 0)
-->   compute coalesce(x, 0)_2: coalesce(x, 0)
--> select x

SELECT x FROM a WHERE EXISTS (FROM (FROM b WHERE y = x) FULL JOIN c USING (j))
--> from a
--> compute coalesce(x, 0)
--> join semi where(x IS NOT DISTINCT FROM "coalesce(x, x_2)") on(coalesce(x, 0): coalesce(coalesce(x, x_2), 0)) select(coalesce(x, x_2))
-->   from b
-->   join inner on(y: x) select(x)
-->     from a
-->     aggregate key(x)  => $1
-->   compute j_2: j, coalesce(x, 0)
-->   join full where(x IS NOT DISTINCT FROM x_2) on(j_2: j, coalesce(x, 0)) select(x: x_2)
-->     from c
-->     compute 0
-->     join inner on(0) select(x)
-->       from $1
-->       compute 0
-->     compute coalesce(x, 0)
-->   compute coalesce(x, x_2)
-->   compute coalesce("coalesce(x, x_2)", 0)
--> select x

-- Nor the versions of an ASOF join, which takes no key whose nulls are equal.
SELECT x FROM a WHERE EXISTS (FROM clicks ASOF JOIN (FROM visits WHERE w = x) ON t >= u)
--> error[unsupported] at 1:54: this condition of an ASOF join is not supported
--> help: write equalities, and one comparison such as left.time >= right.time

-- An inequality cannot be a key.
SELECT (SELECT max(z) FROM c WHERE j < k) FROM a
--> from a
--> compute coalesce(k, 0)
--> join left where(k IS NOT DISTINCT FROM k_2) on(coalesce(k, 0)) select(k: k_2, max(z))
-->   from c
-->   compute 0
-->   join inner where(j < k) on(0) select(k)
-->     from a
-->     aggregate key(k)
-->     compute 0
-->   aggregate key(k) compute(max(z))
-->   compute coalesce(k, 0)
--> select (SELECT max(z) FROM c WHERE j < k): max(z)

-- With a key, this aggregate would lose its row for an empty input.
FROM a WHERE x IN (SELECT count(*) FROM c WHERE j = k)
--> from a
--> compute coalesce(k, 0)
--> join semi where(k IS NOT DISTINCT FROM k_2) on(x: coalesce(count(*), 0), coalesce(k, 0): coalesce(k, 0)_2) select(k: k_2)
-->   from a
-->   aggregate key(k)  => $1
-->   compute coalesce(k, 0)
-->   join left where(k IS NOT DISTINCT FROM k_2) on(coalesce(k, 0)) select(count(*), k: k_2)
-->     from c
-->     join inner on(j: k) select(k)
-->       from $1
-->     aggregate key(k) compute(count(*))
-->     compute coalesce(k, 0)
-->   compute coalesce("count(*)", 0)
-->   compute coalesce(k, 0)_2: coalesce(k, 0)
--> select k, x, s

SELECT (SELECT max(z + x) FROM c) FROM a
--> from a
--> compute coalesce(x, 0)
--> join left where(x IS NOT DISTINCT FROM x_2) on(coalesce(x, 0)) select(max(z + x), x: x_2)
-->   from c
-->   compute 0
-->   join inner on(0) select(x)
-->     from a
-->     aggregate key(x)
-->     compute 0
-->   aggregate key(x) compute(max(z + x))
-->   compute coalesce(x, 0)
--> select (SELECT max(z + x) FROM c): max(z + x)
