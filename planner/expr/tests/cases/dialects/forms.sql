-- What is translated. `tests/all/dialects.rs` has the columns.

-- By default, SQL keeps its text.
n / 2
price / 2
len( s )
CAST(s AS TIMESTAMP)
N
now()
--> unchanged
--> unchanged
--> unchanged
--> unchanged
--> unchanged
--> unchanged

-- with: duckdb order
n / 2 DESC NULLS FIRST
n  DESC
--> CAST(n AS DOUBLE) / CAST(2 AS DOUBLE) DESC NULLS FIRST
--> unchanged

-- with: duckdb over
lag(n) / 2
--> CAST(lag(n) AS DOUBLE) / CAST(2 AS DOUBLE)

-- An item keeps its name.
-- with: duckdb select
SELECT n / 2, N, sum(n) / 3 AS m FROM input WHERE n / 4 > 1 GROUP BY n / 2, n HAVING sum(n) / 5 > 1
select  n from input
--> SELECT CAST(n AS DOUBLE) / CAST(2 AS DOUBLE) AS "n / 2", n, CAST(sum(n) AS DOUBLE) / CAST(3 AS DOUBLE) AS m FROM input WHERE CAST(n AS DOUBLE) / CAST(4 AS DOUBLE) > 1 GROUP BY CAST(n AS DOUBLE) / CAST(2 AS DOUBLE), n HAVING CAST(sum(n) AS DOUBLE) / CAST(5 AS DOUBLE) > 1
--> unchanged

-- The type of an alias is unknown.
-- with: duckdb select
SELECT n AS m, m / 2 FROM input
SELECT * REPLACE (n / 2 AS n) FROM input
--> left to the planner of queries
--> left to the planner of queries

-- with: select
SELECT * REPLACE (n / 2 AS n) FROM input
--> unchanged

-- The clock of a job is the start of its run.
-- with: job
now()
current_date
localtimestamp
current_time
age(d)
age(d, d)
--> __run_start(0)
--> CAST(__run_start(0) AS DATE)
--> CAST(__run_start(0) AS TIMESTAMP)
--> CAST(__run_start(0) AS TIME)
--> age(CAST(__run_start(0) AS DATE), d)
--> unchanged
