-- PostgreSQL's spellings.

-- These have no other meaning, so any dialect takes them.

SELECT k FROM a WHERE x = ANY (ARRAY[1, 2]) AND s <> ALL (ARRAY['p']::text[])
--> from a
--> filter x IN (1, 2) AND s NOT IN ('p')
--> select k

SELECT k FROM docs WHERE k = ANY (l)
--> from docs
--> filter CASE WHEN array_has(l, k) THEN true WHEN cardinality(l) = 0 OR k IS NOT NULL AND cardinality(array_compact(l)) = cardinality(l) THEN false END
--> select k

SELECT k FROM docs WHERE k <> ALL (l)
--> from docs
--> filter NOT CASE WHEN array_has(l, k) THEN true WHEN cardinality(l) = 0 OR k IS NOT NULL AND cardinality(array_compact(l)) = cardinality(l) THEN false END
--> select k

FROM a WHERE x = ANY ('{1,2}'::int[])
--> error[unsupported] at 1:14: an array in quotes is not supported
--> help: write ARRAY['a', 'b'], or IN ('a', 'b')

SELECT percentile_cont((0.5)::double precision) WITHIN GROUP (ORDER BY x) AS n FROM a
--> from a
--> aggregate compute(percentile_cont(0.5) WITHIN GROUP (ORDER BY x))
--> select n: percentile_cont(0.5) WITHIN GROUP (ORDER BY x)

SELECT to_char(t, 'YYYY IYYY YY FMMonth FMDay FMMM FMDD Mon Dy MM DDD DD IW ID HH24 HH12 HH MI SS MS US AM Q') AS n FROM clicks
--> from clicks
--> compute value_3061bbe98bfad469: to_char(t, '%Y %G %y %B %A %-m %-d %b %a %m %j %d %V %u %H %I %I %M %S %3f %6f %p %q')
--> select n: value_3061bbe98bfad469

SELECT to_char(t, 'yyyy-mm"T"') AS m, to_char(t, '%Y') AS n FROM clicks
--> from clicks
--> compute to_char(t, '%Y-%mT'), to_char(t, '%Y')
--> select m: to_char(t, '%Y-%mT'), n: to_char(t, '%Y')

SELECT to_char(t, 'mon') FROM clicks
--> error[unsupported] at 1:8: `mon` in a format of `to_char` is not supported
--> help: format a time with these patterns, or with those of strftime: YYYY IYYY YY FMMonth FMDay FMMM FMDD Mon Dy MM DDD DD IW ID HH24 HH12 HH MI SS MS US AM Q

SELECT to_char(t, 'SSSS') FROM clicks
--> error[unsupported] at 1:8: `SSSS` in a format of `to_char` is not supported
--> help: format a time with these patterns, or with those of strftime: YYYY IYYY YY FMMonth FMDay FMMM FMDD Mon Dy MM DDD DD IW ID HH24 HH12 HH MI SS MS US AM Q

-- A column of built JSON stays nested.
SELECT coalesce(jsonb_agg(json_build_object('n', x)), '[]'::json) AS n FROM a
--> from a
--> aggregate compute(array_agg(named_struct('n', to_json_member(x))))
--> compute value_e717dc70fc0c1a7d: coalesce("array_agg(named_struct('n', to_json_member(x)))", [])
--> select n: value_e717dc70fc0c1a7d

SELECT json_agg(DISTINCT x) FROM a
--> from a
--> aggregate compute(array_agg(DISTINCT x))
--> select json_agg(DISTINCT x): array_agg(DISTINCT x)

-- As an operand, it is text.
SELECT length(json_build_object('n', x)) AS n FROM a
--> from a
--> compute length(to_json(named_struct('n', to_json_member(x))))
--> select n: length(to_json(named_struct('n', to_json_member(x))))

-- The rules below do not apply to other dialects.
SELECT format('{}%s', x), 'p'::text, 'p' ~~ s FROM a ORDER BY k DESC
--> from a
--> sort k DESC
--> compute ('' || CAST(x AS VARCHAR) || '%s'), 'p'::TEXT, 'p' ~~ s
--> select format('{}%s', x): ('' || CAST(x AS VARCHAR) || '%s'), 'p'::TEXT, 'p' ~~ s

-- Those of PostgreSQL's dialect.
-- with: postgres

SELECT k FROM a WHERE s ~~ 'p%' AND s ~~* 'q%' AND s !~~ 'r%' AND s !~~* 's%'
--> from a
--> filter s LIKE 'p%' AND s ILIKE 'q%' AND s NOT LIKE 'r%' AND s NOT ILIKE 's%'
--> select k

SELECT k FROM a WHERE s IN ('p'::text, 'q'::character varying, 'r'::mood, 's'::uuid)
--> from a
--> filter s IN ('p', 'q', 'r', 's')
--> select k

SELECT t + '1 day'::interval AS m, d::timestamp with time zone AS n, i32::character varying AS o FROM typed
--> from typed
--> compute t + INTERVAL '1 day', CAST(d AS TIMESTAMPTZ), CAST(i32 AS VARCHAR)
--> select m: t + INTERVAL '1 day', n: CAST(d AS TIMESTAMPTZ), o: CAST(i32 AS VARCHAR)

SELECT t AT TIME ZONE 'Asia/Tokyo'::text AS n FROM clicks
--> from clicks
--> compute t AT TIME ZONE 'Asia/Tokyo'
--> select n: t AT TIME ZONE 'Asia/Tokyo'

SELECT t AT TIME ZONE note FROM sales
--> error[unsupported] at 1:8: a time zone that is not constant is not supported
--> help: write a CASE with one branch for each zone

SELECT format('%s is 100%%', s) AS n FROM a
--> from a
--> compute concat('', s, ' is 100', '%', '')
--> select n: concat('', s, ' is 100', '%', '')

SELECT format('%I', s) FROM a
--> error[unsupported] at 1:8: this format of `format` is not supported
--> help: write one %s for each value in a constant format, or use ||

SELECT format('%s %s', s) FROM a
--> error[unsupported] at 1:8: this format of `format` is not supported
--> help: write one %s for each value in a constant format, or use ||

-- Null is greater than any value.
SELECT k FROM a ORDER BY k DESC, x, s DESC NULLS LAST
--> from a
--> sort k DESC NULLS FIRST, x, s DESC
--> select k

SELECT rank() OVER (ORDER BY x DESC) FROM a
--> from a
--> over orderBy(x DESC NULLS FIRST) compute(rank(): rank() OVER ())
--> select rank: rank()

SELECT array_agg(k ORDER BY x DESC) FROM a
--> from a
--> aggregate compute(array_agg(k ORDER BY x DESC NULLS FIRST))
--> select array_agg: array_agg(k ORDER BY x DESC NULLS FIRST)

-- Names of columns.
SELECT abs(v), v::int, clicks.k::int, CASE WHEN v > 1 THEN 1 END, extract(year FROM t), v + 1 FROM clicks
--> from clicks
--> compute abs(v), v::INT, k::INT, CASE WHEN v > 1 THEN 1 END, EXTRACT(YEAR FROM t), v + 1
--> select abs: abs(v), v: v::INT, k: k::INT, case: CASE WHEN v > 1 THEN 1 END, extract: EXTRACT(YEAR FROM t), ?column?: v + 1
