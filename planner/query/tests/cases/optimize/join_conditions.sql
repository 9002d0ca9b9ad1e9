-- Where the conditions of joins go.

SELECT s FROM a, c WHERE k = j AND x > 1 AND z > 2 AND x < z
--> from a
--> filter x > 1
--> join inner where(x < z) on(k: j) select(z)
-->   from c
-->   filter z > 2
--> select s

-- An equality in each branch is the key, and each table gets what the OR implies.
SELECT s FROM a, c WHERE k = j AND x = 1 AND z = 2 OR k = j AND x IN (3, 4) AND z BETWEEN 5 AND 6
--> from a
--> filter x = 1 OR x IN (3, 4)
--> join inner where(x = 1 AND z = 2 OR x IN (3, 4) AND z BETWEEN 5 AND 6) on(k: j) select(z)
-->   from c
-->   filter z = 2 OR z BETWEEN 5 AND 6
--> select s

-- A part that can fail implies nothing.
SELECT s FROM a JOIN c ON k = j WHERE x = 1 AND 9 % z = 2 OR x = 3 AND z = 4
--> from a
--> filter x = 1 OR x = 3
--> join inner where(x = 1 AND 9 % z = 2 OR x = 3 AND z = 4) on(k: j) select(z)
-->   from c
--> select s

-- Nor does a branch without the table.
SELECT s FROM a JOIN c ON k = j WHERE x = 1 OR z = 4
--> from a
--> join inner where(x = 1 OR z = 4) on(k: j) select(z)
-->   from c
--> select s

-- The OR of an earlier join is factored too.
SELECT s FROM a JOIN c ON k = j AND x < z OR k = j AND x > z JOIN b ON y = z
--> from a
--> join inner where(x < z OR x > z) on(k: j) select(z)
-->   from c
--> join inner on(z: y)
-->   from b
--> select s

-- In a left join, WHERE moves to the left and ON to the right.
SELECT s FROM a LEFT JOIN c ON k = j AND z > 2 WHERE x > 1
--> from a
--> filter x > 1
--> join left on(k: j)
-->   from c
-->   filter z > 2
--> select s

-- But not the other way round.
SELECT s FROM a LEFT JOIN c ON k = j AND x > 1 WHERE z > 2
--> from a
--> join left where(x > 1) on(k: j) select(z)
-->   from c
--> filter z > 2
--> select s

SELECT s FROM a LEFT JOIN c ON k = j AND z = 1 OR k = j AND z = 2
--> from a
--> join left on(k: j)
-->   from c
-->   filter z = 1 OR z = 2
--> select s

-- Nothing moves into a full join.
SELECT s FROM a FULL JOIN c ON k = j AND z > 2 WHERE x > 1
--> from a
--> compute k_2: k
--> join full where(z > 2) on(k_2: j) select(z)
-->   from c
--> filter x > 1
--> select s

-- WHERE does not choose the versions of an ASOF join.
SELECT v FROM clicks ASOF JOIN visits ON clicks.k = visits.k AND t >= u WHERE v > 1 AND w > 2
--> from clicks
--> filter v > 1
--> filter t IS NOT NULL
--> join inner asOf(true) eventTime(t: u) on(k) select(w)
-->   from visits
-->   filter u IS NOT NULL
--> filter w > 2
--> select v

-- A semi join moves down to the table that it tests.
SELECT s FROM a JOIN b USING (k) WHERE y IN (SELECT z FROM c)
--> from a
--> join inner on(k)
-->   from b
-->   join semi on(y: z)
-->     from c
--> select s

-- Not in a stream.
-- with: stream
SELECT s FROM a JOIN b USING (k) WHERE y IN (SELECT z FROM c)
--> from a
--> join inner on(k) select(y)
-->   from b
--> join semi on(y: z)
-->   from c
--> select s

-- Not with several conditions.
SELECT s FROM a JOIN b USING (k) WHERE (j, y) IN (FROM c)
--> from a
--> join inner on(k) select(j, y)
-->   from b
--> join semi on(j, y: z)
-->   from c
--> select s

-- Not into an outer join.
SELECT s FROM a LEFT JOIN b USING (k) WHERE y IN (SELECT z FROM c)
--> from a
--> join left on(k) select(y)
-->   from b
--> join semi on(y: z)
-->   from c
--> select s

-- Not to a lookup.
SELECT s FROM a JOIN rates USING (k) WHERE rate IN (SELECT z FROM c)
--> from a
--> lookup table(rates) on(k) select(rate) onMiss(drop) onMany(all)
--> join semi on(rate: z)
-->   from c
--> select s

-- An anti join stays.
SELECT s FROM a JOIN b USING (k) WHERE NOT EXISTS (FROM c WHERE z = y)
--> from a
--> join inner on(k) select(y)
-->   from b
--> join anti on(y: z)
-->   from c
--> select s

-- A left join of a large table becomes an inner join if a later condition drops its unmatched rows.

SELECT amount FROM sales LEFT JOIN items USING (item) WHERE kind > 2
--> from sales
--> join inner on(item) first(right)
-->   from items
-->   filter kind > 2
--> select amount

SELECT amount FROM sales LEFT JOIN items USING (item) WHERE kind IS NOT NULL
--> from sales
--> join inner on(item) first(right)
-->   from items
-->   filter kind IS NOT NULL
--> select amount

SELECT amount FROM sales LEFT JOIN items USING (item) WHERE kind BETWEEN 1 AND 2
--> from sales
--> join inner on(item) first(right)
-->   from items
-->   filter kind BETWEEN 1 AND 2
--> select amount

SELECT amount FROM sales LEFT JOIN items USING (item) WHERE kind IN (1, 2)
--> from sales
--> join inner on(item) first(right)
-->   from items
-->   filter kind IN (1, 2)
--> select amount

-- The condition may be that of another join.
SELECT amount FROM sales LEFT JOIN items USING (item) JOIN customers ON age = kind
--> from customers
--> join inner on(age: kind) select(item)
-->   from items
--> join inner on(item) select(amount) first(left)
-->   from sales
--> select amount

-- These keep unmatched rows.
SELECT amount FROM sales LEFT JOIN items USING (item) WHERE kind IS NULL AND (kind = 1 OR paid = 1) AND amount > 0
--> from sales
--> filter amount > 0
--> join left on(item) select(kind) first(right)
-->   from items
--> filter kind IS NULL AND (kind = 1 OR paid = 1)
--> select amount

-- Not if a condition can fail.
SELECT amount FROM sales LEFT JOIN items USING (item) WHERE kind > 2 AND 9 % kind = 1
--> from sales
--> join left on(item) select(kind) first(right)
-->   from items
--> filter kind > 2 AND 9 % kind = 1
--> select amount

SELECT amount FROM sales LEFT JOIN items ON sales.item = items.item AND 9 % amount = 1 WHERE kind > 2
--> from sales
--> join left where(9 % amount = 1) on(item) select(kind) first(right)
-->   from items
--> filter kind > 2
--> select amount

-- Not for a small table.
SELECT age FROM customers LEFT JOIN items ON age = item WHERE kind > 2
--> from customers
--> join left on(age: item) select(kind)
-->   from items
--> filter kind > 2
--> select age

-- Not for other joins.
SELECT amount FROM sales ASOF LEFT JOIN orders ON sales.item = orders.item AND t >= u WHERE qty > 2
--> from sales
--> join left asOf(true) eventTime(t: u) on(item) select(qty) first(right)
-->   from orders
-->   filter u IS NOT NULL
--> filter qty > 2
--> select amount

SELECT amount FROM sales FULL JOIN items USING (item) WHERE kind > 2
--> from sales
--> compute item_2: item
--> join full on(item_2: item) select(kind)
-->   from items
--> filter kind > 2
--> select amount
