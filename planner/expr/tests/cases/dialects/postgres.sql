-- PostgreSQL's rules.
-- with: postgres

-- Integers are divided as such, but a part of a time is none.
n / 2
price / 2
extract(year FROM d) / 2
CAST(extract(year FROM d) AS INT) / 2
--> unchanged
--> CAST(price AS DOUBLE) / CAST(2 AS DOUBLE)
--> CAST((EXTRACT(YEAR FROM d)) AS DOUBLE) / CAST(2 AS DOUBLE)
--> unchanged

-- A quotient is compared by its exact value.
price / 3 = 1.1
price / 3 BETWEEN 1 AND 2
price / 3 IN (1, 2)
f / 3 = 1.1
--> CAST(exact_round('##/', 'round', 20, price, 3) AS DOUBLE) = 1.1
--> CAST(exact_round('##/', 'round', 20, price, 3) AS DOUBLE) BETWEEN 1 AND 2
--> CAST(exact_round('##/', 'round', 20, price, 3) AS DOUBLE) IN (1, 2)
--> unchanged

round(avg(n), 2)
concat(ok, s)
s SIMILAR TO 'a%'
--> CAST(exact_round('#', 'round', 2, avg(n)) AS DOUBLE)
--> concat(left(CAST(ok AS VARCHAR), 1), s)
--> (regexp_like(s, '^(?:' || replace(replace(replace('a%', '.', '[.]'), '%', '(?s:.*)'), '_', '(?s:.)') || ')$'))

-- DuckDB's rules for these do not apply.
s LIKE 'a\%'
substr(s, -2)
--> unchanged
--> unchanged

-- `numeric` keeps the digits of its value.
n::numeric
price::numeric
1.25::numeric
f::numeric
--> CAST(n AS DECIMAL(19,0))
--> price
--> CAST(1.25 AS DECIMAL(3,2))
--> CAST(f AS DECIMAL(38,12))

-- The sum of 64-bit integers is a `numeric`.
sum(n)
sum(-abs(n) + 1)
sum(CASE WHEN ok THEN n END)
sum(small + 1)
sum(CASE WHEN ok THEN 1 END)
--> sum(CAST(n AS DECIMAL(19,0)))
--> sum(CAST((-abs(n) + 1) AS DECIMAL(19,0)))
--> sum(CAST(CASE WHEN ok THEN n END AS DECIMAL(19,0)))
--> unchanged
--> unchanged
