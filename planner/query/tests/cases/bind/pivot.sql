-- PIVOT and UNPIVOT.

-- The columns that the clause does not use are the key.
FROM a PIVOT (sum(x) FOR s IN ('p', 'q' AS other, NULL))
--> from a
--> aggregate key(k) compute(sum(x) FILTER (WHERE s = 'p'), sum(x) FILTER (WHERE s = 'q'), sum(x) FILTER (WHERE s IS NULL))
--> select k, p: sum(x) FILTER (WHERE s = 'p'), other: sum(x) FILTER (WHERE s = 'q'), NULL: sum(x) FILTER (WHERE s IS NULL)

PIVOT sales ON paid IN (1) USING sum(amount) AS total, count(*) FILTER (WHERE amount > 9) GROUP BY item
--> from sales
--> aggregate key(item) compute(sum(amount) FILTER (WHERE paid = 1), count(*) FILTER (WHERE (paid = 1) AND (amount > 9)))
--> select item, 1_total: sum(amount) FILTER (WHERE paid = 1), 1_count(*) FILTER (WHERE amount > 9): count(*) FILTER (WHERE (paid = 1) AND (amount > 9))

PIVOT a ON s USING sum(x)
--> error[unsupported] at 1:1: PIVOT without a list of values is not supported
--> help: list them, as in ON year IN (2025, 2026): the columns must be known before the data is read

FROM a PIVOT (sum(x) FOR s IN (ANY))
--> error[unsupported] at 1:8: PIVOT in this form is not supported
--> help: write PIVOT t ON year IN (2025, 2026) USING sum(amount), with one column and its values

FROM a PIVOT (sum(x) FOR (k, s) IN ((1, 'p')))
--> error[unsupported] at 1:8: PIVOT in this form is not supported
--> help: write PIVOT t ON year IN (2025, 2026) USING sum(amount), with one column and its values

FROM a PIVOT (abs(x) FOR s IN ('p'))
--> error[unsupported] at 1:19: this value of PIVOT is not supported
--> help: write an aggregate, such as sum(amount)

FROM b UNPIVOT (v FOR n IN (j, y AS other))
--> from b
--> sql SELECT "k", UNNEST(arrays_zip((['j', 'other']), ([j, y]))) AS "unnest" FROM input
--> filter ("unnest"['2']) IS NOT NULL
--> compute "unnest"['1'], "unnest"['2']
--> select k, n: unnest['1'], v: unnest['2']

FROM b UNPIVOT INCLUDE NULLS (v FOR n IN ('y'))
--> from b
--> sql SELECT "j", "k", UNNEST(arrays_zip((['y']), ([y]))) AS "unnest" FROM input
--> compute "unnest"['1'], "unnest"['2']
--> select k, j, n: unnest['1'], v: unnest['2']

UNPIVOT c ON COLUMNS(*)
--> from c
--> sql SELECT UNNEST(arrays_zip((['j', 'z']), ([j, z]))) AS "unnest" FROM input
--> filter ("unnest"['2']) IS NOT NULL
--> compute "unnest"['1'], "unnest"['2']
--> select name: unnest['1'], value: unnest['2']

UNPIVOT b ON COLUMNS(* EXCLUDE (k))
--> from b
--> sql SELECT "k", UNNEST(arrays_zip((['j', 'y']), ([j, y]))) AS "unnest" FROM input
--> filter ("unnest"['2']) IS NOT NULL
--> compute "unnest"['1'], "unnest"['2']
--> select k, name: unnest['1'], value: unnest['2']

UNPIVOT b ON COLUMNS('^[ky]')
--> from b
--> sql SELECT "j", UNNEST(arrays_zip((['k', 'y']), ([k, y]))) AS "unnest" FROM input
--> filter ("unnest"['2']) IS NOT NULL
--> compute "unnest"['1'], "unnest"['2']
--> select j, name: unnest['1'], value: unnest['2']

UNPIVOT b ON COLUMNS('nothing')
--> error[unknown-column] at 1:14: this call of COLUMNS matches no column
--> help: DESCRIBE lists the columns of the table

UNPIVOT b ON COLUMNS(1)
--> error[unsupported] at 1:14: this call of COLUMNS is not supported
--> help: write COLUMNS(*), COLUMNS(* EXCLUDE (id)), COLUMNS('pattern') or COLUMNS(['a', 'b']), in SELECT or WHERE

UNPIVOT b ON j + y
--> error[unsupported] at 1:14: this entry of UNPIVOT is not supported
--> help: write UNPIVOT t ON a, b INTO NAME n VALUE v; after ON, COLUMNS(* EXCLUDE (id)) and COLUMNS('pattern') work too

FROM b UNPIVOT ((v, w) FOR n IN ((j, y)))
--> error[unsupported] at 1:8: UNPIVOT into several values is not supported
--> help: write UNPIVOT t ON a, b INTO NAME n VALUE v; after ON, COLUMNS(* EXCLUDE (id)) and COLUMNS('pattern') work too
