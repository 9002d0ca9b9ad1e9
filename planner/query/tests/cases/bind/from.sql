-- Joins as they are written, UNNEST and table functions.

-- USING merges its columns.
FROM a JOIN b USING (k)
--> from a
--> join inner on(k) select(j, y)
-->   from b
--> select k, x, s, j, y

FROM b NATURAL JOIN c
--> from b
--> join inner on(j) select(z)
-->   from c
--> select k, j, y, z

-- A right join is a left join with its inputs swapped, and USING gives the right key.
SELECT k, x FROM a RIGHT JOIN b USING (k)
--> from b
--> join left on(k) select(x)
-->   from a
--> select k, x

-- In a full join, it gives either key.
SELECT k FROM a FULL JOIN b USING (k)
--> from a
--> compute k_2: k
--> join full on(k_2: k) select(k: k_3)
-->   from b
--> compute coalesce(k, k_3)
--> select k: coalesce(k, k_3)

FROM a SEMI JOIN b USING (k)
--> from a
--> join semi on(k)
-->   from b
--> select k, x, s

FROM a ANTI JOIN b USING (k)
--> from a
--> join anti on(k)
-->   from b
--> select k, x, s

SELECT x, z FROM a LEFT JOIN (b JOIN c USING (j)) USING (k)
--> from a
--> join left on(k) select(z)
-->   from b
-->   join inner on(j) select(z)
-->     from c
--> select x, z

-- The last column of USING is the time of an ASOF join.
SELECT v, w FROM clicks ASOF JOIN visits p (k, w, t) USING (k, t)
--> from clicks
--> filter t IS NOT NULL
--> join inner asOf(true) eventTime(t: u) on(k) select(w)
-->   from visits
-->   filter u IS NOT NULL
--> select v, w

-- A subquery in ON is joined to the input that it reads.
SELECT x FROM a LEFT JOIN b ON a.k = b.k AND y > (SELECT max(z) FROM c WHERE c.j = b.j)
--> from a
--> join left on(k)
-->   from b
-->   join left on(j) select(max(z))
-->     from c
-->     aggregate key(j) compute(max(z))
-->   filter y > "max(z)"
--> select x

SELECT y FROM a LEFT JOIN b ON a.k = b.k AND x > (SELECT max(z) FROM c WHERE c.j = a.k)
--> from a
--> join left on(k: j) select(max(z))
-->   from c
-->   aggregate key(j) compute(max(z))
--> join left where(x > "max(z)") on(k) select(y)
-->   from b
--> select y

FROM a JOIN c USING (k)
--> error[unknown-column] at 1:22: there is no column `k`
--> help: did you mean `j`?

FROM clicks ASOF RIGHT JOIN visits ON t >= u
--> error[unsupported] at 1:29: this kind of ASOF join is not supported
--> help: write ASOF JOIN or ASOF LEFT JOIN

FROM a RIGHT SEMI JOIN b USING (k)
--> error[unsupported] at 1:24: this kind of join is not supported
--> help: write INNER, LEFT, RIGHT, FULL, SEMI, ANTI or ASOF JOIN

FROM a, LATERAL (SELECT y FROM b WHERE b.k = a.k)
--> from a
--> join inner on(k) select(y)
-->   from b
--> select k, x, s, y

FROM a TABLESAMPLE (10 PERCENT)
--> from a
--> over compute(row_number())
--> filter left(md5(concat("row_number()", ' ', '0')), 8) <= '19999999'
--> select k, x, s

FROM a MATCH_RECOGNIZE (PATTERN (up) DEFINE up AS x > 1)
--> error[unsupported] at 1:8: MATCH_RECOGNIZE is not supported
--> help: use lag() OVER (…), or a join within an interval

-- UNNEST keeps only the columns that are needed.
SELECT k, e FROM docs, unnest(l) AS u (e)
--> from docs
--> sql SELECT "k", UNNEST(l) AS "unnest" FROM input
--> select k, e: unnest

SELECT e FROM docs CROSS JOIN unnest(l) AS u (e)
--> from docs
--> sql SELECT UNNEST(l) AS "unnest" FROM input
--> select e: unnest

SELECT e FROM docs JOIN LATERAL unnest(l) AS u (e) ON true
--> from docs
--> sql SELECT UNNEST(l) AS "unnest" FROM input
--> select e: unnest

-- A left join would keep empty lists, so it is no plain UNNEST.
SELECT e FROM docs LEFT JOIN unnest(l) AS u (e) ON true
--> from docs
--> compute coalesce(CAST(l AS VARCHAR), '')
--> join left where(true AND l IS NOT DISTINCT FROM l_2) on(coalesce(CAST(l AS VARCHAR), '')) select(l: l_2, unnest)
-->   from docs
-->   filter false
-->   aggregate compute(rows: count(*))
-->   compute 0
-->   join inner on(0) select(l)
-->     from docs
-->     aggregate key(l)
-->     compute 0
-->   sql SELECT "l", UNNEST(l) AS "unnest" FROM input
-->   compute coalesce(CAST(l AS VARCHAR), '')
--> select e: unnest

-- UNNEST keeps the event time too.
SELECT unnest([k, v]) AS e FROM clicks
--> from clicks
--> sql SELECT "t", UNNEST([k, v]) AS "unnest" FROM input
--> select e: unnest

-- Equal calls share their elements.
SELECT unnest(l) AS e, unnest(l) + 1 AS n FROM docs
--> from docs
--> sql SELECT UNNEST(l) AS "unnest" FROM input
--> compute "unnest" + 1
--> select e: unnest, n: unnest + 1

SELECT unnest(l), unnest(parts) FROM docs
--> error[unsupported] at 1:19: more than one UNNEST in a SELECT is not supported
--> help: unnest range(1, cardinality(list) + 1), and index the lists with that

FROM docs, unnest(l) WITH ORDINALITY
--> error[unsupported] at 1:12: UNNEST with positions or of several lists is not supported
--> help: unnest range(1, cardinality(list) + 1), and index the lists with that

FROM docs, unnest(l, parts)
--> error[unsupported] at 1:12: UNNEST with positions or of several lists is not supported
--> help: unnest range(1, cardinality(list) + 1), and index the lists with that

-- Constants need one row, which is the count of no rows of some table.
-- with: script
SELECT 1 AS n
--> from input
--> filter false
--> aggregate compute(rows: count(*))
--> compute 1
--> select n: 1

-- with: script
FROM range(1, 4)
--> from input
--> filter false
--> aggregate compute(rows: count(*))
--> sql SELECT UNNEST(range(1, 4)) AS "unnest" FROM input
--> select range: unnest

-- with: script
FROM unnest([1, 2])
--> from input
--> filter false
--> aggregate compute(rows: count(*))
--> sql SELECT UNNEST([1, 2]) AS "unnest" FROM input
--> select unnest

-- with: script
VALUES (1, 'a'), (2, 'b')
--> from input
--> filter false
--> aggregate compute(rows: count(*))
--> sql SELECT UNNEST(range(1, 3)) AS "unnest" FROM input
--> compute array_element(([1, 2]), "unnest"), array_element((['a', 'b']), "unnest")
--> select col0: array_element(([1, 2]), unnest), col1: array_element((['a', 'b']), unnest)

FROM generate_series(1, (SELECT max(x) FROM a))
--> from a
--> filter false
--> aggregate compute(rows: count(*))
--> compute 0
--> join left on(0) select(max(x))
-->   from a
-->   aggregate compute(max(x))
-->   compute 0
--> sql SELECT UNNEST(generate_series(1, "max(x)")) AS "unnest" FROM input
--> select generate_series: unnest

-- with: script
VALUES (1, 'a'), (2)
--> error[type-mismatch] at 1:19: this has 1 columns, and the rows before it have 2
--> help: add NULL for the missing ones

SELECT 1
--> error[unsupported]: VALUES or a SELECT without FROM, in a stream or in a query that reads no table, is not supported
--> help: write the constants into the expressions, or read them from a file

-- with: stream
SELECT k FROM clicks UNION ALL SELECT 1
--> error[unsupported]: VALUES or a SELECT without FROM, in a stream or in a query that reads no table, is not supported
--> help: write the constants into the expressions, or read them from a file

-- A count of changes has its row from the start.
-- with: stream
SELECT k FROM accounts UNION ALL SELECT 1
--> union k
-->   from accounts
-->   select k
-->   from accounts
-->   filter false
-->   aggregate compute(rows: count(*))
-->   compute 1
-->   select k: 1
--> select k
