-- A join reads its smaller input first. `sales` has 1,000,000 rows, `orders` 400,000 and `refunds` 150,000.

SELECT paid FROM sales JOIN refunds USING (item)
--> from sales
--> join inner on(item) first(right)
-->   from refunds
--> select paid

SELECT paid FROM refunds JOIN sales USING (item)
--> from refunds
--> join inner on(item) select(paid) first(left)
-->   from sales
--> select paid

-- An ASOF join always needs its versions first.
SELECT paid FROM orders ASOF JOIN sales ON sales.item = orders.item AND u >= t
--> from orders
--> filter u IS NOT NULL
--> join inner asOf(true) eventTime(u: t) on(item) select(paid) first(right)
-->   from sales
-->   filter t IS NOT NULL
--> select paid

-- An equality keeps one of the distinct values: 500,000 rows.
SELECT paid FROM sales JOIN refunds USING (item) WHERE paid = 1
--> from sales
--> filter paid = 1
--> join inner on(item) first(right)
-->   from refunds
--> select paid

-- If they are unknown, it keeps a tenth, as do the next four.
SELECT paid FROM sales JOIN refunds USING (item) WHERE amount = 1
--> from sales
--> filter amount = 1
--> join inner on(item) first(left)
-->   from refunds
--> select paid

SELECT paid FROM sales JOIN refunds USING (item) WHERE note LIKE 'p%'
--> from sales
--> filter note LIKE 'p%'
--> join inner on(item) first(left)
-->   from refunds
--> select paid

SELECT paid FROM sales JOIN refunds USING (item) WHERE note ILIKE 'p%'
--> from sales
--> filter note ILIKE 'p%'
--> join inner on(item) first(left)
-->   from refunds
--> select paid

SELECT paid FROM sales JOIN refunds USING (item) WHERE amount BETWEEN 1 AND 2
--> from sales
--> filter amount BETWEEN 1 AND 2
--> join inner on(item) first(left)
-->   from refunds
--> select paid

SELECT paid FROM sales JOIN refunds USING (item) WHERE amount IS NULL
--> from sales
--> filter amount IS NULL
--> join inner on(item) first(left)
-->   from refunds
--> select paid

-- Two values keep 200,000 rows.
SELECT paid FROM sales JOIN refunds USING (item) WHERE amount IN (1, 2)
--> from sales
--> filter amount IN (1, 2)
--> join inner on(item) first(right)
-->   from refunds
--> select paid

SELECT paid FROM sales JOIN orders USING (item) WHERE amount IN (1, 2)
--> from sales
--> filter amount IN (1, 2)
--> join inner on(item) first(left)
-->   from orders
--> select paid

-- OR adds shares, and AND multiplies them.
SELECT paid FROM sales JOIN refunds USING (item) WHERE amount = 1 OR amount = 2
--> from sales
--> filter amount = 1 OR amount = 2
--> join inner on(item) first(right)
-->   from refunds
--> select paid

SELECT paid FROM sales JOIN refunds USING (item) WHERE amount = 1 OR amount = 2 AND note = 'p'
--> from sales
--> filter amount = 1 OR amount = 2 AND note = 'p'
--> join inner on(item) first(left)
-->   from refunds
--> select paid

-- A range keeps 350,000 rows.
SELECT paid FROM sales JOIN orders USING (item) WHERE amount > 1
--> from sales
--> filter amount > 1
--> join inner on(item) first(left)
-->   from orders
--> select paid

SELECT paid FROM sales JOIN refunds USING (item) WHERE amount > 1
--> from sales
--> filter amount > 1
--> join inner on(item) first(right)
-->   from refunds
--> select paid

-- A range of an aggregate keeps a tenth.
SELECT loss FROM (SELECT amount FROM sales GROUP BY amount HAVING count(*) > 1) JOIN refunds ON amount = item
--> from sales
--> aggregate key(amount) compute(count(*))
--> filter "count(*)" > 1
--> join inner on(amount: item) select(loss) first(left)
-->   from refunds
--> select loss

-- Other conditions keep most rows.
SELECT paid FROM sales JOIN orders USING (item) WHERE amount <> 1
--> from sales
--> filter amount <> 1
--> join inner on(item) first(right)
-->   from orders
--> select paid

-- Groups are as many as their distinct keys, also after a projection.
SELECT loss FROM (SELECT DISTINCT item FROM (FROM sales)) JOIN refunds USING (item)
--> from sales
--> aggregate key(item)
--> join inner on(item) select(loss) first(left)
-->   from refunds
--> select loss

-- A limit applies to each partition.
SELECT loss FROM (FROM sales QUALIFY rank() OVER (PARTITION BY item ORDER BY amount) <= 3) JOIN refunds USING (item)
--> from sales
--> top key(item) orderBy(amount) limit(3) ties(true) as(rank)
--> filter "rank" <= 3
--> join inner on(item) select(loss) first(left)
-->   from refunds
--> select loss

-- A union has the rows of all inputs.
SELECT qty FROM (SELECT item FROM refunds UNION ALL SELECT item FROM sales WHERE amount > 1) JOIN orders USING (item)
--> union item
-->   from refunds
-->   select item
-->   from sales
-->   filter amount > 1
-->   select item
--> join inner on(item) select(qty) first(right)
-->   from orders
--> select qty

-- A shared query has an estimate too.
WITH w AS (SELECT DISTINCT item FROM sales) SELECT item FROM w JOIN w v USING (item)
--> from sales
--> aggregate key(item)  [in w]  => $1
--> join inner on(item) first(right)
-->   from $1
--> select item

-- A filtered dimension narrows an inner or semi join.
SELECT loss FROM sales JOIN items ON sales.item = items.item AND kind = 1 LEFT JOIN refunds ON amount = refunds.item
--> from sales
--> join inner on(item) first(right)
-->   from items
-->   filter kind = 1
--> join left on(amount: item) select(loss) first(left)
-->   from refunds
--> select loss

SELECT loss FROM sales SEMI JOIN items ON sales.item = items.item AND kind = 1 LEFT JOIN refunds ON amount = refunds.item
--> from sales
--> join semi on(item) first(right)
-->   from items
-->   filter kind = 1
--> join left on(amount: item) select(loss) first(left)
-->   from refunds
--> select loss

-- But not a left or anti join.
SELECT loss FROM sales LEFT JOIN items ON sales.item = items.item AND kind = 1 LEFT JOIN refunds ON amount = refunds.item
--> from sales
--> join left on(item) first(right)
-->   from items
-->   filter kind = 1
--> join left on(amount: item) select(loss) first(right)
-->   from refunds
--> select loss

SELECT loss FROM sales ANTI JOIN items ON sales.item = items.item AND kind = 1 LEFT JOIN refunds ON amount = refunds.item
--> from sales
--> join anti on(item) first(right)
-->   from items
-->   filter kind = 1
--> join left on(amount: item) select(loss) first(right)
-->   from refunds
--> select loss
