-- Views and WITH queries are inlined or shared.

-- One use is inlined, so that conditions move into it.
WITH w AS (SELECT k, sum(x) AS n FROM a GROUP BY k) FROM w WHERE k = 1
--> from a
--> filter k = 1  [in w]
--> aggregate key(k) compute(sum(x))  [in w]
--> select k, n: sum(x)

-- Also within another view.
WITH v AS (SELECT DISTINCT k FROM a), w AS (FROM v) FROM w WHERE k = 1
--> from a
--> filter k = 1  [in v]
--> aggregate key(k)  [in v]
--> select k

-- A use in an unused view does not count.
WITH w AS (SELECT DISTINCT k FROM a), unused AS (FROM w) FROM w WHERE k = 1
--> from a
--> filter k = 1  [in w]
--> aggregate key(k)  [in w]
--> select k

-- Two uses share the steps.
WITH w AS (SELECT DISTINCT k FROM a) FROM w WHERE k = 1 UNION ALL FROM w WHERE k = 2
--> union k
-->   from a
-->   aggregate key(k)  [in w]  => $1
-->   filter k = 1
-->   select k
-->   from $1
-->   filter k = 2
-->   select k
--> select k

-- A shared query is optimized too.
WITH w AS (SELECT x FROM a, c WHERE k = j) FROM w UNION ALL FROM w
--> union x
-->   from a
-->   join inner on(k: j)  [in w]  => $1
-->     from c
-->   select x
-->   from $1
-->   select x
--> select x

-- A view that only renames is always inlined, so the condition passes the aggregate.
WITH w AS (SELECT k AS n FROM a) SELECT n FROM w GROUP BY n HAVING n = 1 UNION ALL FROM w
--> union k
-->   from a
-->   filter k = 1  [in w]
-->   aggregate key(k)
-->   select k
-->   from a
-->   select k
--> select n: k

-- One that computes is not.
WITH w AS (SELECT k + 1 AS n FROM a) SELECT n FROM w GROUP BY n HAVING n = 1 UNION ALL FROM w
--> union k + 1
-->   from a
-->   compute k + 1  [in w]  => $1
-->   aggregate key(k + 1)
-->   filter "k + 1" = 1
-->   select k + 1
-->   from $1
-->   select k + 1
--> select n: k + 1

-- Over a large table, it gets what the conditions of all uses imply.
WITH w AS (SELECT item, sum(amount) AS n FROM sales GROUP BY item) FROM w WHERE item = 1 AND n > 0 UNION ALL FROM w WHERE item = 2
--> union item, sum(amount)
-->   from sales
-->   filter item = 1 OR item = 2  [in w]
-->   aggregate key(item) compute(sum(amount))  [in w]  => $1
-->   filter item = 1 AND "sum(amount)" > 0
-->   select item, sum(amount)
-->   from $1
-->   filter item = 2
-->   select item, sum(amount)
--> select item, n: sum(amount)

-- The first input of its joins is then chosen again.
WITH w AS (SELECT customer FROM sales JOIN orders USING (item)) FROM w WHERE customer = 1 UNION ALL FROM w WHERE customer = 2
--> union customer
-->   from sales
-->   filter customer = 1 OR customer = 2  [in w]
-->   join inner on(item) first(left)  [in w]  => $1
-->     from orders
-->   filter customer = 1
-->   select customer
-->   from $1
-->   filter customer = 2
-->   select customer
--> select customer

-- Not if one use takes all rows.
WITH w AS (SELECT DISTINCT item FROM sales) FROM w WHERE item = 1 UNION ALL FROM w
--> union item
-->   from sales
-->   aggregate key(item)  [in w]  => $1
-->   filter item = 1
-->   select item
-->   from $1
-->   select item
--> select item

-- Not over a small table.
WITH w AS (SELECT DISTINCT kind FROM items) FROM w WHERE kind = 1 UNION ALL FROM w WHERE kind = 2
--> union kind
-->   from items
-->   aggregate key(kind)  [in w]  => $1
-->   filter kind = 1
-->   select kind
-->   from $1
-->   filter kind = 2
-->   select kind
--> select kind
