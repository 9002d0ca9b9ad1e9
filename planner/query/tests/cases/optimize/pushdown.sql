-- Conditions move towards the tables.

-- Through a projection.
FROM (SELECT x + 1 AS n FROM a) WHERE n > 2
--> from a
--> filter (x + 1) > 2
--> compute x + 1
--> select n: x + 1

-- Not into a constant, which would get another type.
FROM (SELECT k, '1' AS n FROM a) WHERE n = '2'
--> from a
--> compute '1'
--> filter "'1'" = '2'
--> select k, n: '1'

-- Not into a long expression.
FROM (SELECT x IN (<<300|@, >>0) AS n FROM a) WHERE n
--> from a
--> compute value_2f4766b1151594b9: x IN (0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17,  … 0, 281, 282, 283, 284, 285, 286, 287, 288, 289, 290, 291, 292, 293, 294, 295, 296, 297, 298, 299, 0) (1430 characters)
--> filter value_2f4766b1151594b9
--> select n: value_2f4766b1151594b9

-- Not if the copies make the condition long.
FROM (SELECT x IN (<<160|@, >>0) AS n FROM a) WHERE n OR n IS NULL
--> from a
--> compute value_033af83aa97d21db: x IN (0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17,  … 0, 141, 142, 143, 144, 145, 146, 147, 148, 149, 150, 151, 152, 153, 154, 155, 156, 157, 158, 159, 0) (730 characters)
--> filter value_033af83aa97d21db OR value_033af83aa97d21db IS NULL
--> select n: value_033af83aa97d21db

-- A long condition passes a projection that only renames.
FROM (SELECT DISTINCT x AS n FROM a) WHERE n IN (<<300|@, >>0)
--> from a
--> filter x IN (0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, 2 … 0, 281, 282, 283, 284, 285, 286, 287, 288, 289, 290, 291, 292, 293, 294, 295, 296, 297, 298, 299, 0) (1405 characters)
--> aggregate key(x)
--> select n: x

-- A condition on the key passes an aggregate, and one on its result does not.
SELECT k FROM a GROUP BY k HAVING k = 1 AND count(*) > 5
--> from a
--> filter k = 1
--> aggregate key(k) compute(count(*))
--> filter "count(*)" > 5
--> select k

-- Nor does a constant, since an aggregate of no rows has a row.
SELECT count(*) AS n FROM a HAVING 1 = 0
--> from a
--> aggregate compute(count(*))
--> filter 1 = 0
--> select n: count(*)

-- Nor a bound of a window, which the aggregate computes.
SELECT count(*) AS n FROM tumble(clicks, INTERVAL '1 hour') GROUP BY window_end HAVING window_end IS NOT NULL
--> from clicks
--> aggregate window(size: 3600000ms) compute(count(*))
--> filter window_end IS NOT NULL
--> select n: count(*)

SELECT count(*) AS n FROM tumble(clicks, INTERVAL '1 hour') JOIN rates USING (k) GROUP BY window_end HAVING window_end IS NOT NULL
--> from clicks
--> lookup table(rates) on(k) onMiss(drop) onMany(all)
--> aggregate window(size: 3600000ms) compute(count(*))
--> filter window_end IS NOT NULL
--> select n: count(*)

-- Only a condition on the partition passes a window function.
FROM (SELECT k, x, sum(x) OVER (PARTITION BY k) AS n FROM a) WHERE k = 1 AND x > 2
--> from a
--> filter k = 1
--> over key(k) compute(sum(x): sum(x) OVER ())
--> filter x > 2
--> select k, x, n: sum(x)

SELECT k FROM tumble(clicks, INTERVAL '1 hour') QUALIFY rank() OVER (PARTITION BY window_end ORDER BY v) = 1 AND window_end IS NOT NULL
--> from clicks
--> top window(size: 3600000ms) orderBy(v) limit(1) ties(true) as(rank)
--> filter "rank" = 1 AND window_end IS NOT NULL
--> select k

-- None passes a limit.
FROM (FROM a ORDER BY x LIMIT 3) WHERE k = 1
--> from a
--> top orderBy(x) limit(3) as(rank)
--> filter "rank" <= 3 AND k = 1
--> sort x
--> select k, x, s

-- Through a sort.
FROM (FROM a ORDER BY x) WHERE k = 1
--> from a
--> filter k = 1
--> sort x
--> select k, x, s

-- Through UNNEST, unless it tests the element.
SELECT e FROM docs, unnest(l) u (e) WHERE k = 1 AND e > 2
--> from docs
--> filter k = 1
--> sql SELECT UNNEST(l) AS "unnest" FROM input
--> filter "unnest" > 2
--> select e: unnest

-- Not through the check of a subquery, whose failure it would hide.
SELECT k FROM a WHERE x = (SELECT z FROM c WHERE j = k)
--> from a
--> join left on(k: j) select(count(*), min(z))
-->   from c
-->   aggregate key(j) compute(count(*), min(z))
--> validate rules(a subquery that is used as a value has at most one row: "count(*)" <= 1) onFail(fail)
--> filter x = "min(z)"
--> select k

-- What all branches of an OR have is taken out.
SELECT k FROM a WHERE k = 1 AND x = 2 OR k = 1 AND x = 3
--> from a
--> filter k = 1 AND (x = 2 OR x = 3)
--> select k

SELECT k FROM a WHERE k = 1 OR k = 1 AND x = 3
--> from a
--> filter k = 1
--> select k

-- Unions.

-- Into each input, if a table is large.
FROM (SELECT item FROM sales UNION ALL SELECT kind FROM items) WHERE item = 1 OR item IS NULL
--> union item
-->   from sales
-->   filter item = 1 OR item IS NULL
-->   select item
-->   from items
-->   filter kind = 1 OR kind IS NULL
-->   select item: kind
--> select item

-- Not with small tables.
FROM (SELECT age FROM customers UNION ALL SELECT kind FROM items) WHERE age = 1
--> union age
-->   from customers
-->   select age
-->   from items
-->   select age: kind
--> filter age = 1
--> select age

-- Not without statistics.
FROM (SELECT item FROM sales UNION ALL SELECT k FROM a) WHERE item = 1
--> union item
-->   from sales
-->   select item
-->   from a
-->   select item: k
--> filter item = 1
--> select item

-- Not if it can fail.
FROM (SELECT item FROM sales UNION ALL SELECT kind FROM items) WHERE 9 % item = 1
--> union item
-->   from sales
-->   select item
-->   from items
-->   select item: kind
--> filter 9 % item = 1
--> select item

-- Not if the union casts the column.
FROM (SELECT amount FROM sales UNION ALL SELECT loss FROM refunds) WHERE amount = 1
--> union amount
-->   from sales
-->   select amount
-->   from refunds
-->   compute arrow_cast(loss, 'Int64')
-->   select amount: arrow_cast(loss, 'Int64')
--> filter amount = 1
--> select amount

-- Each input is optimized in any case.
SELECT x FROM a, c WHERE k = j UNION ALL SELECT y FROM b
--> union x
-->   from a
-->   join inner on(k: j)
-->     from c
-->   select x
-->   from b
-->   select x: y
--> select x

-- Conditions without a subquery come first, and so before its check.
SELECT k FROM a WHERE x = (SELECT z FROM c WHERE j = k) AND k > 1
--> from a
--> filter k > 1
--> join left on(k: j) select(count(*), min(z))
-->   from c
-->   aggregate key(j) compute(count(*), min(z))
--> validate rules(a subquery that is used as a value has at most one row: "count(*)" <= 1) onFail(fail)
--> filter x = "min(z)"
--> select k
