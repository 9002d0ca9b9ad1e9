-- Subqueries become joins.

-- IN and EXISTS at the top of WHERE are semi joins, after the other conditions.
SELECT x FROM a WHERE k IN (SELECT j FROM c) AND x > 1
--> from a
--> filter x > 1
--> join semi on(k: j)
-->   from c
--> select x

SELECT x FROM a WHERE k = ANY (SELECT j FROM c)
--> from a
--> join semi on(k: j)
-->   from c
--> select x

SELECT x FROM a WHERE (k, x) IN (SELECT j, z FROM c)
--> from a
--> join semi on(k: j, x: z)
-->   from c
--> select x

SELECT x FROM a WHERE EXISTS (FROM c WHERE j = k AND z > x AND z < 9)
--> from a
--> join semi where(z > x) on(k: j) select(z)
-->   from c
-->   filter z < 9
--> select x

SELECT x FROM a WHERE NOT EXISTS (FROM c WHERE j = k)
--> from a
--> join anti on(k: j)
-->   from c
--> select x

SELECT x FROM a WHERE NOT (EXISTS (FROM c WHERE j = k))
--> from a
--> join anti on(k: j)
-->   from c
--> select x

-- A limit does not change whether a row exists.
SELECT x FROM a WHERE EXISTS (FROM c WHERE j = k LIMIT 1)
--> from a
--> join semi on(k: j)
-->   from c
--> select x

-- Unless it is zero, or has an offset.
SELECT x FROM a WHERE EXISTS (FROM c WHERE j = k LIMIT 0)
--> from a
--> join semi on(k: j)
-->   from c
-->   filter false
--> select x

SELECT x FROM a WHERE EXISTS (FROM c WHERE j = k LIMIT 1 OFFSET 1)
--> from a
--> join semi on(k: j)
-->   from c
-->   over key(j) compute(row_number())
-->   filter "row_number()" <= 2 AND "row_number()" > 1
--> select x

-- NOT IN also drops the rows for which it is null.
SELECT x FROM a WHERE k NOT IN (SELECT j FROM c)
--> from a
--> join anti on(k: j)
-->   from c
--> compute 0
--> join left on(0) select(count(*) > 0, count(*) > count(j))
-->   from c
-->   aggregate compute(count(*) > 0, count(*) > count(j))
-->   compute 0
--> filter NOT ("count(*) > count(j)" OR "count(*) > 0" AND k IS NULL)
--> select x

SELECT x FROM a WHERE k <> ALL (SELECT j FROM c)
--> from a
--> join anti on(k: j)
-->   from c
--> compute 0
--> join left on(0) select(count(*) > 0, count(*) > count(j))
-->   from c
-->   aggregate compute(count(*) > 0, count(*) > count(j))
-->   compute 0
--> filter NOT ("count(*) > count(j)" OR "count(*) > 0" AND k IS NULL)
--> select x

SELECT x FROM a WHERE x NOT IN (SELECT z FROM c WHERE j = k)
--> union x, true
-->   from a
-->   join anti on(x: z, k: j)  => $1
-->     from c
-->   join semi where(x IS NULL OR z IS NULL) on(k: j) select(z)
-->     from c
-->   compute true
-->   select x, true
-->   from $1
-->   join anti where(x IS NULL OR z IS NULL) on(k: j) select(z)
-->     from c
-->   compute false
-->   select x, true: false
--> filter NOT "true"
--> select x

-- Elsewhere, EXISTS is a left join with the distinct keys.
SELECT x FROM a WHERE x = 1 OR NOT EXISTS (FROM c WHERE j = k)
--> from a
--> join left on(k: j) select(count(*) > 0)
-->   from c
-->   aggregate key(j) compute(count(*) > 0)
--> filter x = 1 OR NOT ("count(*) > 0" IS TRUE)
--> select x

-- With an inequality, it is the union of a semi and an anti join.
SELECT EXISTS (FROM c WHERE j = k AND z > x) AS found FROM a
--> union true
-->   from a
-->   join semi where(z > x) on(k: j) select(z)
-->     from c
-->   compute true
-->   select true
-->   from a
-->   join anti where(z > x) on(k: j) select(z)
-->     from c
-->   compute false
-->   select true: false
--> select found: true

-- IN as a value can be null.
SELECT k IN (SELECT j FROM c) AS found FROM a
--> from a
--> join left on(k: j) select(count(*) > 0)
-->   from c
-->   aggregate key(j) compute(count(*) > 0)
--> compute 0
--> join left on(0) select(count(*) > 0: count(*) > 0_2, count(*) > count(j))
-->   from c
-->   aggregate compute(count(*) > 0, count(*) > count(j))
-->   compute 0
--> compute value_46ae7084e1b5f536: CASE WHEN ("count(*) > 0" IS TRUE) THEN true WHEN ("count(*) > count(j)" OR "count(*) > 0_2" AND k IS NULL) THEN NULL ELSE false END
--> select found: value_46ae7084e1b5f536

-- A comparison with a constant filters the subquery.
SELECT 1 IN (SELECT j FROM c) AS found FROM a
--> from a
--> compute 0
--> join left on(0) select(count(*) > 0)
-->   from c
-->   filter 1 = j
-->   aggregate compute(count(*) > 0)
-->   compute 0
--> compute 0_2: 0
--> join left on(0_2: 0) select(count(*) > 0: count(*) > 0_2, count(*) > count(j))
-->   from c
-->   aggregate compute(count(*) > 0, count(*) > count(j))
-->   compute 0
--> compute value_9bbc991d6c66b658: CASE WHEN ("count(*) > 0" IS TRUE) THEN true WHEN ("count(*) > count(j)" OR "count(*) > 0_2" AND 1 IS NULL) THEN NULL ELSE false END
--> select found: value_9bbc991d6c66b658

-- An aggregate has one row.
SELECT x FROM a WHERE x > (SELECT avg(z) FROM c)
--> from a
--> compute 0
--> join left on(0) select(avg(z))
-->   from c
-->   aggregate compute(avg(z))
-->   compute 0
--> filter x > "avg(z)"
--> select x

-- So has LIMIT 1.
SELECT (SELECT z FROM c ORDER BY j LIMIT 1) AS n FROM a
--> from a
--> compute 0
--> join left on(0) select(z)
-->   from c
-->   top orderBy(j) limit(1) as(rank)
-->   filter "rank" <= 1
-->   compute 0
--> select n: z

-- Other subqueries are checked when they run.
SELECT (SELECT z FROM c WHERE j = k) AS n FROM a
--> from a
--> join left on(k: j) select(count(*), min(z))
-->   from c
-->   aggregate key(j) compute(count(*), min(z))
--> validate rules(a subquery that is used as a value has at most one row: "count(*)" <= 1) onFail(fail)
--> select n: min(z)

-- A subquery is joined once for all uses of its alias.
SELECT (SELECT max(z) FROM c WHERE j = k) AS n FROM a WHERE n > 1
--> from a
--> join left on(k: j) select(max(z))
-->   from c
-->   aggregate key(j) compute(max(z))
--> filter "max(z)" > 1
--> select n: max(z)

-- A count without a matching group is zero.
SELECT (SELECT count(*) + sum(z) FROM c WHERE j = k) AS n FROM a
--> from a
--> join left on(k: j) select(count(*), sum(z))
-->   from c
-->   aggregate key(j) compute(count(*), sum(z))
--> compute coalesce("count(*)", 0) + "sum(z)"
--> select n: coalesce(count(*), 0) + sum(z)

-- HAVING sees that zero.
SELECT (SELECT count(*) FROM c WHERE j = k HAVING count(*) < 2) AS n FROM a
--> from a
--> join left on(k: j) select(count(*))
-->   from c
-->   aggregate key(j) compute(count(*))
--> compute value_6c54456105a8ea30: CASE WHEN (coalesce("count(*)", 0) < 2) THEN coalesce("count(*)", 0) END
--> select n: value_6c54456105a8ea30

SELECT sum((SELECT max(z) FROM c WHERE j = k)) AS n FROM a
--> from a
--> join left on(k: j) select(max(z))
-->   from c
-->   aggregate key(j) compute(max(z))
--> aggregate compute(sum("max(z)"))
--> select n: sum(max(z))

SELECT (SELECT j, z FROM c) FROM a
--> error[unsupported] at 1:9: a subquery with several columns as a value is not supported
--> help: select one column

FROM a WHERE k IN (SELECT j, z FROM c)
--> error[unsupported] at 1:20: comparing 1 value(s) with 2 columns is not supported
--> help: select as many columns as IN has values

FROM a WHERE (k, x) NOT IN (SELECT j, z FROM c)
--> error[unsupported] at 1:29: NOT IN with several columns, or such an IN outside of WHERE … AND, is not supported
--> help: write EXISTS or NOT EXISTS

SELECT (SELECT sum(x) FROM c) FROM a
--> error[unsupported] at 1:16: an aggregate of only the outer query's columns is not supported
--> help: compute it in a WITH query
