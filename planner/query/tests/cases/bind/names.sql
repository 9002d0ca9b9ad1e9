-- Names of tables and columns, wildcards and structs.

-- Case does not matter, and the result has the stored spelling.
SELECT K, A.X FROM a
--> from a
--> select k, x

-- Case decides between columns that differ in nothing else.
SELECT Twin, twin FROM odd
--> from odd
--> select Twin, twin

SELECT TWIN FROM odd
--> error[ambiguous-column] at 1:8: several columns are called `TWIN`
--> help: write `odd.Twin` or `odd.twin`

-- Padding does not matter, keywords are quoted, and `user` is a column.
SELECT padded + "order" + user AS n FROM odd
--> from odd
--> compute "padded " + "order" + "user"
--> select n: padded  + order + user

-- A repeated name gets a number.
SELECT k, k, x AS k FROM a
--> from a
--> select k, k_1: k, k_2: x

-- Later items and WHERE can use an alias.
SELECT x + 1 AS n, n * 2 AS m FROM a WHERE n > 3
--> from a
--> filter (x + 1) > 3
--> compute x + 1, (x + 1) * 2
--> select n: x + 1, m: (x + 1) * 2

-- WHERE prefers a column to an alias, and ORDER BY the alias.
SELECT k AS x FROM a WHERE x > 1 ORDER BY x
--> from a
--> filter x > 1
--> sort k
--> select x: k

SELECT x IN (<<300|@, >>0) AS n, NOT n FROM a
--> error[unsupported] at 1:1417: using the alias of so long an expression is not supported
--> help: compute it in a WITH query

SELECT t.n FROM a t (m, n)
--> from a
--> select n: x

-- A file is known by its stem.
-- with: script
SELECT a.k FROM 'in/a.csv'
--> from a
--> select k

-- Columns without a header count from zero.
-- with: script
FROM read_csv('bare.csv', header = false, names = ['n'])
--> from bare
--> select n: column1, column1: column2

SELECT k,
  nothing FROM a
--> error[unknown-column] at 2:3: there is no column `nothing`
--> help: the columns here include k, x, s

SELECT sales.amuont FROM sales
--> error[unknown-column] at 1:14: there is no column `amuont`
--> help: did you mean `amount`?

SELECT other.k FROM a
--> error[unknown-table] at 1:8: there is no table `other`
--> help: the tables here include a

SELECT k FROM a JOIN b ON a.k = b.k
--> error[ambiguous-column] at 1:8: several columns are called `k`
--> help: write `a.k` or `b.k`

SELECT k FROM a
 JOIN missing USING (k)
--> error[unknown-table] at 2:7: there is no table `missing`
--> help: the tables here are a, accounts, b, bare, c, clicks, customers, docs, input, items, odd, orders, rates, refunds, sales, typed, visits

WITH totals AS (FROM a) FROM totlas
--> error[unknown-table] at 1:30: there is no table `totlas`
--> help: did you mean `totals`?

-- with: script
FROM missing
--> error[unknown-table] at 1:6: there is no table `missing`
--> help: write a path in single quotes, or define it first with CREATE VIEW

FROM 'a.csv'
--> error[unsupported]: a file in the query of a manifest is not supported
--> help: list it under `sources`, and write its name here

-- Wildcards.

SELECT * EXCLUDE (s) REPLACE (x + 1 AS x) FROM a
--> from a
--> compute x + 1
--> select k, x: x + 1

SELECT * EXCEPT (k, s) FROM a
--> from a
--> select x

SELECT * EXCLUDE (a.k, s, j) FROM a JOIN b ON x = y
--> from a
--> join inner on(x: y) select(k: k_2, y)
-->   from b
--> select x, k: k_2, y

SELECT c.* FROM a JOIN c ON k = j
--> from a
--> join inner on(k: j) select(j, z)
-->   from c
--> select j, z

SELECT * EXCLUDE (nothing) FROM a
--> error[unknown-column] at 1:19: there is no column `nothing`
--> help: the columns here include k, x, s

SELECT other.* FROM a
--> error[unknown-table] at 1:8: there is no table `other`
--> help: the tables here include a

SELECT * RENAME (k AS n) FROM a
--> from a
--> select n: k, x, s

SELECT * ILIKE 'k%' FROM a
--> error[unsupported] at 1:10: ILIKE or AS after * is not supported
--> help: write COLUMNS('pattern'), or * RENAME (a AS b)

SELECT k AS (m, n) FROM a
--> error[unsupported]: `k AS (m, n)` is not supported
--> help: list the columns

-- Structs.

-- Members become subscripts.
SELECT home.zip, docs.home.geo.lat, docs.parts[1].p AS p FROM docs
--> from docs
--> compute home['zip'], home['geo']['lat'], parts[1]['p']
--> select zip: home['zip'], lat: home['geo']['lat'], p: parts[1]['p']

SELECT home.* FROM docs
--> from docs
--> compute home['zip'], home['geo']
--> select zip: home['zip'], geo: home['geo']

SELECT unnest(home) FROM docs
--> from docs
--> compute home['zip'], home['geo']
--> select zip: home['zip'], geo: home['geo']

SELECT unnest(home, recursive := true) FROM docs
--> from docs
--> compute home['zip'], (home['geo'])['lat']
--> select zip: home['zip'], lat: (home['geo'])['lat']

SELECT unnest(parts, recursive := true) FROM docs
--> from docs
--> sql SELECT UNNEST(parts) AS "unnest" FROM input
--> compute "unnest"['p']
--> select p: unnest['p']

SELECT home.geo.*, unnest(parts[1]) FROM docs
--> from docs
--> compute (home['geo'])['lat'], (parts[1])['p']
--> select lat: (home['geo'])['lat'], p: (parts[1])['p']

-- The type of an element is known outside its query.
SELECT e.* FROM (SELECT unnest(parts) AS e FROM docs)
--> from docs
--> sql SELECT UNNEST(parts) AS "unnest" FROM input
--> compute "unnest"['p']
--> select p: unnest['p']

SELECT e.* FROM docs, unnest(parts) AS u (e)
--> from docs
--> sql SELECT UNNEST(parts) AS "unnest" FROM input
--> compute "unnest"['p']
--> select p: unnest['p']

SELECT x.* FROM a
--> error[unsupported] at 1:8: `.*` after a column that is not known to be a struct is not supported
--> help: select the fields by name, as `x.field`; DESCRIBE lists them
