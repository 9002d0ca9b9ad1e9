-- COLUMNS repeats the expression around it.

SELECT max(COLUMNS('^[kx]')) AS "max_\0" FROM a WHERE COLUMNS(* EXCLUDE (s)) > 0
--> from a
--> filter k > 0 AND x > 0
--> aggregate compute(max(k), max(x))
--> select max_k: max(k), max_x: max(x)

SELECT COLUMNS('none') FROM a
--> error[unknown-column] at 1:8: this call of COLUMNS matches no column
--> help: DESCRIBE lists the columns of the table

SELECT COLUMNS(['k']) + COLUMNS(['x']) FROM a
--> error[unsupported] at 1:8: COLUMNS with a subquery or another choice of columns is not supported
--> help: list the columns

SELECT count(*) FROM a ORDER BY COLUMNS(*)
--> error[unsupported] at 1:33: COLUMNS in this clause is not supported
--> help: write COLUMNS(*), COLUMNS(* EXCLUDE (id)), COLUMNS('pattern') or COLUMNS(['a', 'b']), in SELECT or WHERE

-- The parameter of a lambda hides no column.
SELECT list_transform([k], lambda x: x / a.x) AS l FROM a
--> from a
--> compute value_b285279de851d327: array_transform([k], lambda "__x" : CAST("__x" AS DOUBLE) / CAST(x AS DOUBLE))
--> select l: value_b285279de851d327
