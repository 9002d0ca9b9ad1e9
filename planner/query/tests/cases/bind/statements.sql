-- Statements, views and WITH.

-- The steps of a view belong to it, and its list renames the columns.
CREATE VIEW w (n) AS SELECT x + 1 FROM a; FROM w
--> from a
--> compute x + 1  [in w]
--> select n: x + 1

-- IF NOT EXISTS keeps the first definition.
CREATE VIEW w AS FROM a; CREATE VIEW IF NOT EXISTS w AS FROM b; FROM w
--> from a
--> select k, x, s

-- OR REPLACE takes the last.
CREATE VIEW w AS FROM a; CREATE OR REPLACE VIEW w AS FROM b; FROM w
--> from b
--> select k, j, y

CREATE VIEW w AS FROM c; CREATE VIEW v AS FROM w; CREATE OR REPLACE VIEW w AS FROM b; FROM v
--> error[unsupported] at 1:74: replacing a view that another view reads is not supported
--> help: give the new view another name

CREATE VIEW w AS FROM c; CREATE VIEW v AS FROM w; DROP VIEW w; FROM v
--> error[unsupported] at 1:61: replacing a view that another view reads is not supported
--> help: give the new view another name

-- After the result, a view may be dropped.
CREATE VIEW w AS FROM c; CREATE VIEW v AS FROM w; FROM v; DROP VIEW w
--> from c
--> select j, z

-- A dropped view no longer hides a table.
CREATE VIEW a AS FROM c; DROP VIEW a; FROM a
--> from a
--> select k, x, s

-- WITH hides a table only within its query.
SELECT z, x FROM (WITH a AS (FROM c) FROM a) JOIN a ON k = j
--> from c
--> join inner on(j: k) select(x)
-->   from a
--> select z, x

WITH w (m, n, o) AS (FROM c) FROM w
--> error[unknown-column] at 1:15: there are 3 names for 2 columns
--> help: remove this name

CREATE VIEW w AS FROM a
--> error[not-a-select]: there is no query
--> help: end the text with a SELECT

DELETE FROM a
--> error[not-a-select] at 1:1: this `DELETE` statement is not supported
--> help: write SELECT or CREATE VIEW name AS SELECT …; a script writes files with COPY (SELECT …) TO 'path'

WITH w AS (DELETE FROM a) FROM w
--> error[unsupported]: a statement inside a query is not supported
--> help: write a SELECT

SET TimeZone = 'Asia/Tokyo'; FROM a
--> error[unsupported] at 1:1: SET in a manifest is not supported
--> help: set `timeZone` in the pipeline's spec

-- with: script
SET TimeZone = 'Asia/Tokyo'; FROM 'a.csv'
--> from a
--> select k, x, s

<<501|CREATE VIEW v@ AS FROM a; >>FROM a
--> error[unsupported]: a text with over 1000 queries and tables is not supported
--> help: split it into several steps

-- Clauses of other systems.

WITH RECURSIVE r AS (SELECT k FROM a UNION SELECT k + 1 FROM r) FROM r
--> error[unsupported] at 1:6: RECURSIVE is not supported
--> help: write one join for each level

SELECT k FROM a FOR UPDATE
--> error[unsupported] at 1:17: FOR is not supported
--> help: remove it

SELECT k FROM a SETTINGS threads = 1
--> error[unsupported] at 1:17: SETTINGS or FORMAT is not supported
--> help: remove it

SELECT k FROM a |> WHERE k > 1
--> error[unsupported]: |> is not supported
--> help: write WITH queries

SELECT TOP 3 k FROM a
--> error[unsupported] at 1:8: TOP is not supported
--> help: write ORDER BY … LIMIT

SELECT k INTO other FROM a
--> error[unsupported] at 1:10: INTO is not supported
--> help: use a sink, or COPY (…) TO in a script

-- The parser refuses this one.
SELECT k, x EXCLUDE (x) FROM a
--> error[syntax] at 1:13: Expected: end of statement, found: EXCLUDE
--> help: look for a missing comma, parenthesis or semicolon before this; a keyword as a name needs double quotes; EXCLUDE in frames is not supported

SELECT k FROM docs LATERAL VIEW explode(l) e AS n
--> error[unsupported] at 1:20: LATERAL VIEW is not supported
--> help: write UNNEST

SELECT k FROM a START WITH k = 1 CONNECT BY k = PRIOR x
--> error[unsupported] at 1:34: CONNECT BY is not supported
--> help: write one join for each level

SELECT k FROM a PREWHERE x > 1
--> error[unsupported] at 1:17: PREWHERE is not supported
--> help: write WHERE

SELECT k FROM a SORT BY k
--> error[unsupported] at 1:17: SORT BY, CLUSTER BY or DISTRIBUTE BY is not supported
--> help: write ORDER BY

SELECT k FROM a CLUSTER BY k
--> error[unsupported]: SORT BY, CLUSTER BY or DISTRIBUTE BY is not supported
--> help: write ORDER BY

SELECT k FROM a DISTRIBUTE BY k
--> error[unsupported]: SORT BY, CLUSTER BY or DISTRIBUTE BY is not supported
--> help: write ORDER BY

SELECT k FROM a ORDER BY k WITH FILL
--> error[unsupported] at 1:33: FILL is not supported
--> help: join with UNNEST(range(…))
