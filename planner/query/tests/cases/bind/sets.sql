-- UNION, INTERSECT and EXCEPT.

SELECT k FROM a UNION ALL SELECT j FROM c ORDER BY k
--> union k
-->   from a
-->   select k
-->   from c
-->   select k: j
--> sort k
--> select k

SELECT k FROM a UNION SELECT j FROM c
--> union k
-->   from a
-->   select k
-->   from c
-->   select k: j
--> aggregate key(k)
--> select k

SELECT k FROM a INTERSECT SELECT j FROM c
--> union k, true
-->   from a
-->   compute true
-->   select k, true
-->   from c
-->   compute false
-->   select k: j, true: false
--> aggregate key(k) compute(value_7af2e5bda58e78b6: least(count(*) FILTER (WHERE "true"), count(*) FILTER (WHERE NOT "true")))
--> filter value_7af2e5bda58e78b6 > 0
--> select k

SELECT k FROM a INTERSECT ALL SELECT j FROM c
--> union k, true
-->   from a
-->   compute true
-->   select k, true
-->   from c
-->   compute false
-->   select k: j, true: false
--> aggregate key(k) compute(value_7af2e5bda58e78b6: least(count(*) FILTER (WHERE "true"), count(*) FILTER (WHERE NOT "true")))
--> filter value_7af2e5bda58e78b6 > 0
--> sql SELECT "k", UNNEST(range(value_7af2e5bda58e78b6)) AS "unnest" FROM input
--> select k

SELECT k FROM a EXCEPT SELECT j FROM c
--> union k, true
-->   from a
-->   compute true
-->   select k, true
-->   from c
-->   compute false
-->   select k: j, true: false
--> aggregate key(k) compute(1 - count(*) FILTER (WHERE NOT "true"))
--> filter "1 - count(*) FILTER (WHERE NOT true)" > 0
--> select k

SELECT k FROM a EXCEPT ALL SELECT j FROM c
--> union k, true
-->   from a
-->   compute true
-->   select k, true
-->   from c
-->   compute false
-->   select k: j, true: false
--> aggregate key(k) compute(value_35afcf300b224e07: count(*) FILTER (WHERE "true") - count(*) FILTER (WHERE NOT "true"))
--> filter value_35afcf300b224e07 > 0
--> sql SELECT "k", UNNEST(range(value_35afcf300b224e07)) AS "unnest" FROM input
--> select k

SELECT y, j FROM b UNION ALL BY NAME SELECT j, z FROM c
--> union y, j, NULL
-->   from b
-->   compute NULL
-->   compute arrow_cast(NULL, 'Int64')
-->   select y, j, NULL: arrow_cast(NULL, 'Int64')
-->   from c
-->   compute NULL
-->   compute arrow_cast(NULL, 'Int64')
-->   select y: arrow_cast(NULL, 'Int64'), j, NULL: z
--> select y, j, z: NULL

SELECT k FROM a UNION SELECT j, z FROM c
--> error[type-mismatch] at 1:23: this has 2 columns, and the rows before it have 1
--> help: add NULL for the missing ones
