-- The order of inner joins.

-- Without statistics, tables are joined as written.
SELECT s FROM a JOIN b USING (k) JOIN c USING (j) WHERE z > 1
--> from a
--> join inner on(k) select(j)
-->   from b
--> join inner on(j)
-->   from c
-->   filter z > 1
--> select s

-- A table waits until an equality connects it.
SELECT s FROM a, c, b WHERE a.k = b.k AND b.j = c.j
--> from a
--> join inner on(k) select(j)
-->   from b
--> join inner on(j)
-->   from c
--> select s

-- Of those that none connects, a single row comes first.
SELECT s FROM a, c, (SELECT max(y) AS n FROM b) WHERE x > n
--> from a
--> compute 0
--> join inner where(x > "max(y)") on(0) select(max(y))
-->   from b
-->   aggregate compute(max(y))
-->   compute 0
--> compute 0_2: 0
--> join inner on(0_2: 0)
-->   from c
-->   compute 0
--> select s

-- A restricted table is first joined with its only neighbour.
SELECT s FROM a JOIN b USING (k) JOIN c USING (j) WHERE z = 1
--> from a
--> join inner on(k)
-->   from b
-->   join inner on(j)
-->     from c
-->     filter z = 1
--> select s

SELECT s FROM a JOIN b USING (k) JOIN c USING (j) WHERE z IN (1, 2) OR z = 3 AND c.j > 0
--> from a
--> join inner on(k)
-->   from b
-->   join inner on(j)
-->     from c
-->     filter z IN (1, 2) OR z = 3 AND j > 0
--> select s

SELECT z FROM c JOIN b USING (j) JOIN a USING (k) WHERE s LIKE 'p%'
--> from c
--> join inner on(j)
-->   from b
-->   join inner on(k)
-->     from a
-->     filter s LIKE 'p%'
--> select z

SELECT s FROM a JOIN b USING (k) JOIN c USING (j) WHERE z IN (SELECT v FROM clicks)
--> from a
--> join inner on(k)
-->   from b
-->   join inner on(j)
-->     from c
-->     join semi on(z: v)
-->       from clicks
--> select s

-- Their result is restricted in turn.
SELECT v FROM clicks JOIN a ON v = x JOIN b ON a.k = b.k JOIN c USING (j) WHERE z = 1
--> from clicks
--> join inner on(v: x)
-->   from a
-->   join inner on(k)
-->     from b
-->     join inner on(j)
-->       from c
-->       filter z = 1
--> select v

-- An OR with an open branch does not restrict.
SELECT s FROM a JOIN b USING (k) JOIN c USING (j) WHERE z = 1 OR z > 5
--> from a
--> join inner on(k) select(j)
-->   from b
--> join inner on(j)
-->   from c
-->   filter z = 1 OR z > 5
--> select s

-- A table with two neighbours stays.
SELECT s FROM a JOIN b USING (k) JOIN c ON b.j = c.j AND c.j = x WHERE z = 1
--> from a
--> join inner on(k) select(j)
-->   from b
--> join inner on(j, x: j)
-->   from c
-->   filter z = 1
--> select s

-- A stream keeps the written order.
-- with: stream
SELECT s FROM a JOIN b USING (k) JOIN c USING (j) WHERE z = 1
--> from a
--> join inner on(k) select(j)
-->   from b
--> join inner on(j)
-->   from c
-->   filter z = 1
--> select s

-- So do joins with a lookup or a window.
SELECT s FROM a JOIN b USING (k) JOIN rates ON j = rates.k WHERE rate = 1
--> from a
--> join inner on(k) select(j)
-->   from b
--> lookup table(rates) on(j: k) select(rate) onMiss(drop) onMany(all)
--> filter rate = 1
--> select s

SELECT count(*) AS n FROM tumble(clicks, INTERVAL '1 hour') JOIN b USING (k) JOIN c USING (j) WHERE z = 1 GROUP BY window_end
--> from clicks
--> join inner on(k) select(j)
-->   from b
--> join inner on(j)
-->   from c
-->   filter z = 1
--> aggregate window(size: 3600000ms) compute(count(*))
--> select n: count(*)

-- A lookup is never the first table.
SELECT rate FROM rates, c, a WHERE rates.k = a.k AND x = z
--> from c
--> join inner on(z: x) select(k)
-->   from a
--> lookup table(rates) on(k) select(rate) onMiss(drop) onMany(all)
--> select rate

-- With a large table, the join with the fewest rows comes first.
SELECT amount FROM sales JOIN customers USING (customer) JOIN items USING (item) WHERE kind > 1
--> from sales
--> join inner on(item) first(right)
-->   from items
-->   filter kind > 1
--> join inner on(customer) first(right)
-->   from customers
--> select amount

SELECT amount FROM sales JOIN items USING (item) JOIN customers USING (customer) WHERE age > 1
--> from sales
--> join inner on(customer) first(right)
-->   from customers
-->   filter age > 1
--> join inner on(item) first(right)
-->   from items
--> select amount

-- Small tables are not joined without an equality.
SELECT amount FROM items, customers, sales WHERE sales.item = items.item AND sales.customer = customers.customer AND kind = 1 AND age IS NULL AND customers.customer = 1
--> from items
--> filter kind = 1
--> join inner on(item) select(amount) first(left)
-->   from customers
-->   filter age IS NULL AND customer = 1
-->   join inner on(customer) select(amount, item) first(left)
-->     from sales
--> select amount

-- Small tables keep their order.
SELECT p.age FROM customers p JOIN customers q USING (customer) JOIN items ON p.age = item WHERE kind > 1
--> from customers
--> join inner on(customer)
-->   from customers
--> join inner on(age: item)
-->   from items
-->   filter kind > 1
--> select age

-- So do all, if one has no statistics.
SELECT amount FROM sales JOIN a ON customer = k JOIN items USING (item) WHERE kind > 1
--> from sales
--> join inner on(customer: k)
-->   from a
--> join inner on(item)
-->   from items
-->   filter kind > 1
--> select amount

-- A table with two neighbours stays, even if neither is the first table.
SELECT v FROM clicks JOIN a ON v = x JOIN b ON a.k = b.k JOIN c ON b.j = c.j AND c.j = x WHERE z = 1
--> from clicks
--> join inner on(v: x) select(k: k_2, x)
-->   from a
--> join inner on(k_2: k) select(j)
-->   from b
--> join inner on(j, x: j)
-->   from c
-->   filter z = 1
--> select v
