-- A job computes a subquery once for each distinct value that it uses of the outer query.

-- An inequality below an aggregate.
SELECT (SELECT count(*) FROM c WHERE j < k) AS n FROM a
--> from a
--> compute coalesce(k, 0)
--> join left where(k IS NOT DISTINCT FROM k_2) on(coalesce(k, 0)) select(count(*), k: k_2)
-->   from c
-->   compute 0
-->   join inner where(j < k) on(0) select(k)
-->     from a
-->     aggregate key(k)
-->     compute 0
-->   aggregate key(k) compute(count(*))
-->   compute coalesce(k, 0)
--> compute coalesce("count(*)", 0)
--> select n: coalesce(count(*), 0)

-- An aggregate without a key keeps its row for a value that matches nothing.
SELECT x, n FROM a, LATERAL (SELECT count(*) AS n FROM c WHERE j = k)
--> from a
--> compute coalesce(k, 0)
--> join inner where(k IS NOT DISTINCT FROM k_2) on(coalesce(k, 0): coalesce(k, 0)_2) select(coalesce(count(*), 0), k: k_2)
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
--> select x, n: coalesce(count(*), 0)

-- Equalities need no such values.
SELECT x, z FROM a LEFT JOIN LATERAL (FROM c WHERE j = k ORDER BY z LIMIT 1) ON true
--> from a
--> join left where(true) on(k: j) select(z)
-->   from c
-->   top key(j) orderBy(z) limit(1) as(rank)
-->   filter "rank" <= 1
--> select x, z

-- Neither does an outer column that EXISTS only selects.
SELECT x FROM a WHERE EXISTS (SELECT x FROM c WHERE j = k)
--> from a
--> join semi on(k: j)
-->   from c
--> select x

-- ALL is the negation of ANY.
SELECT x FROM a WHERE x > ALL (SELECT z FROM c)
--> from a
--> compute 0
--> join anti where(x <= "max(z)") on(0) select(max(z))
-->   from c
-->   compute z IS NULL
-->   aggregate key(z IS NULL) compute(max(z))
-->   compute 0
--> compute 0_2: 0
--> join left on(0_2: 0) select(count(*) > 0, count(*) > count(max(z)))
-->   from c
-->   compute z IS NULL
-->   aggregate key(z IS NULL) compute(max(z))
-->   aggregate compute(count(*) > 0, count(*) > count("max(z)"))
-->   compute 0
--> filter NOT ("count(*) > count(max(z))" OR "count(*) > 0" AND x IS NULL)
--> select x

-- with: stream
SELECT (SELECT max(w) FROM visits WHERE w < v) FROM clicks
--> error[unsupported] at 1:41: this use of an outer query's column in a subquery is not supported
--> help: compare it with `=` in the WHERE of the subquery directly inside it; or write a join, or a window function

-- with: stream
FROM clicks ASOF JOIN visits ON clicks.k = visits.k AND t < u
--> error[unsupported] at 1:23: this comparison of an ASOF join, in a stream, is not supported
--> help: a stream finds the newest row at or before an event time: write left.time >= right.time

-- with: stream
FROM clicks USING SAMPLE 10%
--> error[unsupported] at 1:13: a sample of a stream is not supported
--> help: filter by a hash of a unique column: WHERE md5(concat(id, 'seed')) < '1a' keeps about a tenth
