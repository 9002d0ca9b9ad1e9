-- What is known of a text before its tables are.

-- One SELECT from `input` is simple, and stays one step.
SELECT k, sum(x) FROM input GROUP BY k
--> table at 1:23: input
--> outer tables: ["input"]
--> output at 1:1: printed
--> simple: true, wildcard: false

SELECT * FROM input ORDER BY k
--> table at 1:15: input
--> outer tables: ["input"]
--> output at 1:1: printed
--> simple: false, wildcard: true

SELECT k FROM input LIMIT 1
--> table at 1:15: input
--> outer tables: ["input"]
--> output at 1:1: printed
--> simple: false, wildcard: false

SELECT DISTINCT ON (k) x FROM input
--> table at 1:31: input
--> outer tables: ["input"]
--> output at 1:1: printed
--> simple: false, wildcard: false

SELECT rank() OVER () FROM input
--> table at 1:28: input
--> outer tables: ["input"]
--> output at 1:1: printed
--> simple: false, wildcard: false

SELECT (SELECT 1) FROM input
--> table at 1:24: input
--> outer tables: ["input"]
--> output at 1:1: printed
--> simple: false, wildcard: false

SELECT k FROM input JOIN b USING (k)
--> table at 1:15: input
--> table at 1:26: b
--> outer tables: ["input", "b"]
--> output at 1:1: printed
--> simple: false, wildcard: false

SELECT k FROM a UNION FROM b
--> table at 1:15: a
--> table at 1:28: b
--> outer tables: ["a", "b"]
--> output at 1:1: printed
--> simple: false, wildcard: true

-- Views and WITH queries are no outer tables.
CREATE VIEW v AS FROM a; WITH w AS (FROM v) FROM w, shop.b
--> table at 1:23: a
--> table at 1:42: v
--> table at 1:50: w
--> table at 1:53: shop.b
--> outer tables: ["a", "b"]
--> output at 1:26: printed
--> simple: false, wildcard: true

-- A path is told from an equal value.
SELECT 'a.csv' FROM 'a.csv'
--> table at 1:21: ["a.csv"]
--> outer tables: ["a"]
--> files at 1:21: 'a.csv'
--> output at 1:1: printed
--> simple: false, wildcard: false

SET TimeZone = 'Asia/Tokyo';
COPY (FROM read_parquet(['a', 'b'])) TO 'out' (PARTITION_BY (k, x));
DESCRIBE a
--> table at 2:12: ["a", "b"] {"format":"parquet"}
--> table at 3:10: a
--> outer tables: ["a", "a"]
--> files at 2:12: read_parquet(['a', 'b'])
--> time zone: Asia/Tokyo
--> output at 2:1: out
--> option at 2:48: partition_by ["k", "x"]
--> output at 3:1: printed
--> simple: false, wildcard: true

SET TimeZone = 'Asia/Tokyo'; SET TimeZone = 'UTC'; FROM a
--> error[unsupported] at 1:30: changing the time zone within a script is not supported
--> help: set it once, at the start

FROM a; SET TimeZone = 'UTC'
--> error[unsupported] at 1:9: changing the time zone within a script is not supported
--> help: set it once, at the start
