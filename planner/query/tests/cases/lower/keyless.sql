-- Joins without an equality.

-- They test every pair.
SELECT x FROM a JOIN c ON x < z
--> from a
--> compute 0
--> join inner where(x < z) on(0) select(z)
-->   from c
-->   compute 0
--> select x

-- A band gets comparisons of plain columns first, which the operator indexes.
SELECT x FROM a JOIN c ON x BETWEEN z - 1 AND z + 1
--> from a
--> compute 0
--> join inner where(x <= "z + 1" AND "z - 1" <= x AND x BETWEEN z - 1 AND z + 1) on(0) select(z, z + 1, z - 1)
-->   from c
-->   compute z - 1, z + 1
-->   compute 0
--> select x

-- Its bounds have one type.
SELECT x FROM a JOIN typed ON x > i32 AND x < f
--> from a
--> compute arrow_cast(x, 'Float64')
--> compute 0
--> join inner where("arrow_cast(x, 'Float64')" <= f AND "arrow_cast(i32, 'Int64')" <= x AND x > i32 AND x < f) on(0) select(arrow_cast(i32, 'Int64'), f, i32)
-->   from typed
-->   compute arrow_cast(i32, 'Int64')
-->   compute 0
--> select x

-- with: Asia/Tokyo
SELECT v FROM clicks JOIN typed ON clicks.t BETWEEN d AND typed.t
--> from clicks
--> compute 0
--> join inner where(t <= t_2 AND value_a8733e4f928e470d <= t AND t BETWEEN (CAST(d AS TIMESTAMP) AT TIME ZONE 'Asia/Tokyo') AND t_2) on(0) select(d, t: t_2, value_a8733e4f928e470d)
-->   from typed
-->   compute value_a8733e4f928e470d: CAST((CAST(d AS TIMESTAMP) AT TIME ZONE 'Asia/Tokyo') AS TIMESTAMPTZ)
-->   compute 0
--> select v

-- A 32-bit float might compare differently in that type.
SELECT x FROM a JOIN typed ON x BETWEEN f32 AND f
--> from a
--> compute 0
--> join inner where(x BETWEEN f32 AND f) on(0) select(f, f32)
-->   from typed
-->   compute 0
--> select x

-- with: stream
FROM a JOIN c ON x < z
--> error[unsupported] at 1:13: a join without an equality, in a stream or over changes, is not supported
--> help: add a condition such as a.key = b.key, unless one side is an aggregate of one row; for an OR, write a UNION of two joins

FROM a JOIN accounts ON x < acct
--> error[unsupported] at 1:13: a join without an equality, in a stream or over changes, is not supported
--> help: add a condition such as a.key = b.key, unless one side is an aggregate of one row; for an OR, write a UNION of two joins

-- One row on either side is accepted over changes.
SELECT acct FROM accounts, (SELECT max(k) AS n FROM accounts) WHERE k < n
--> from accounts
--> compute 0
--> join inner where(k < "max(k)") on(0) select(max(k))
-->   from accounts
-->   aggregate compute(max(k))
-->   compute 0
--> select acct

SELECT acct FROM (SELECT max(k) AS n FROM accounts), accounts WHERE k < n
--> from accounts
--> aggregate compute(max(k))
--> compute 0
--> join inner where(k < "max(k)") on(0) select(acct, k)
-->   from accounts
-->   compute 0
--> select acct

-- So is a test for any row.
SELECT acct FROM accounts WHERE EXISTS (FROM accounts WHERE k > 1)
--> from accounts
--> compute 0
--> join semi on(0)
-->   from accounts
-->   filter k > 1
-->   compute 0
--> select acct

SELECT acct FROM accounts p WHERE EXISTS (FROM accounts WHERE k > p.k)
--> error[unsupported] at 1:43: a join without an equality, in a stream or over changes, is not supported
--> help: add a condition such as a.key = b.key, unless one side is an aggregate of one row; for an OR, write a UNION of two joins

-- An OR of equalities is a join for each branch, and a pair comes from the first branch that it passes.

SELECT s FROM a JOIN c ON (k = j OR x = z) AND k < z WHERE x > 0
--> union s
-->   from a
-->   filter x > 0  => $1
-->   join inner where(k < z) on(k: j) select(z)
-->     from c
-->   select s
-->   from $1
-->   join inner where(k < z AND (k = j) IS NOT TRUE) on(x: z) select(j, z)
-->     from c
-->   select s
--> select s

SELECT s, z FROM a LEFT JOIN c ON k = j OR x = z
--> union s, z
-->   from a
-->   join inner on(k: j) select(z)
-->     from c
-->   select s, z
-->   from a
-->   join inner where((k = j) IS NOT TRUE) on(x: z) select(j, z)
-->     from c
-->   select s, z
-->   from a
-->   join anti on(k: j)
-->     from c
-->   join anti on(x: z)
-->     from c
-->   compute NULL
-->   compute arrow_cast(NULL, 'Int64')
-->   select s, z: arrow_cast(NULL, 'Int64')
--> select s, z

SELECT s FROM a SEMI JOIN c ON k = j OR x = z
--> union s
-->   from a
-->   join semi on(k: j)
-->     from c
-->   select s
-->   from a
-->   join anti on(k: j)
-->     from c
-->   join semi on(x: z)
-->     from c
-->   select s
--> select s

SELECT s FROM a ANTI JOIN c ON k = j OR x = z
--> from a
--> join anti on(k: j)
-->   from c
--> join anti on(x: z)
-->   from c
--> select s
--> select s
--> select s

-- Not if a branch has no equality.
SELECT s FROM a JOIN c ON k = j OR x < z
--> from a
--> compute 0
--> join inner where(k = j OR x < z) on(0) select(j, z)
-->   from c
-->   compute 0
--> select s

-- Not if the join has a key.
SELECT s FROM a JOIN c ON k = j AND (x = j OR x = z)
--> from a
--> join inner where(x = j OR x = z) on(k: j) select(j, z)
-->   from c
--> select s

-- Not for a single row.
SELECT s FROM a JOIN (SELECT max(z) AS n FROM c) ON k = n OR x = n
--> from a
--> compute 0
--> join inner where(k = "max(z)" OR x = "max(z)") on(0) select(max(z))
-->   from c
-->   aggregate compute(max(z))
-->   compute 0
--> select s

SELECT s FROM (SELECT max(z) AS n FROM c) JOIN a ON k = n OR x = n
--> from c
--> aggregate compute(max(z))
--> compute 0
--> join inner where(k = "max(z)" OR x = "max(z)") on(0) select(k, s, x)
-->   from a
-->   compute 0
--> select s

-- Not for a full or ASOF join.
SELECT s FROM a FULL JOIN c ON k = j OR x = z
--> from a
--> compute 0
--> join full where(k = j OR x = z) on(0) select(j, z)
-->   from c
-->   compute 0
--> select s

SELECT v FROM clicks ASOF JOIN visits ON (v = w OR clicks.k = w) AND t >= u
--> error[unsupported] at 1:32: this condition of an ASOF join is not supported
--> help: write equalities, and one comparison such as left.time >= right.time

-- Not in a stream.
-- with: stream
SELECT s FROM a JOIN c ON k = j OR x = z
--> error[unsupported] at 1:22: a join without an equality, in a stream or over changes, is not supported
--> help: add a condition such as a.key = b.key, unless one side is an aggregate of one row; for an OR, write a UNION of two joins
