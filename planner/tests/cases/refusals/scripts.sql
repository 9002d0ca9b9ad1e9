-- Scripts. The refusals of queries are in `planner/query`.
-- with: script

CREATE VIEW v AS FROM 'a'
--> error[missing-key] at 1:1: a script must have a result, and can print only one
--> help: write COPY (SELECT … FROM 'in.csv') TO 'out.parquet'

FROM 'a'; FROM 'b'
--> error[missing-key] at 1:1: a script must have a result, and can print only one
--> help: write COPY (SELECT … FROM 'in.csv') TO 'out.parquet'

SELECT $n
--> error[missing-param] at 1:1: the parameter `n` has no value
--> help: give `--set n=VALUE`

-- A mistake has its place in the script, also after an earlier result.
COPY (FROM 'a') TO 'out';
SELECT k,
  nothing FROM 'a'
--> error[unknown-column] at 3:3: there is no column `nothing`
--> help: the columns here include k, x, s, t

-- A step's own mistake is reported once.
FROM 'a' WHERE x
--> error[not-boolean] at 1:16: a condition must be true or false, but this is int64
--> help: compare it with something

-- The sink refuses an option, and is told the other paths.
COPY (FROM 'a') TO 'one';
COPY (FROM 'b') TO 'two' (OVERWRITE)
--> error[unknown-key] at 2:27: ("overwrite", []) next to ["a", "b", "one"]
--> help: remove it

-- A carriage return ends a comment and a line.
SELECT k, -- commentnothing FROM 'a'
--> error[unknown-column] at 2:1: there is no column `nothing`
--> help: the columns here include k, x, s, t
