-- Windows of event time are applied by the aggregate or rank that groups by them.
-- with: stream

-- One bound determines the other.
SELECT k, window_start, window_end, sum(v) AS n FROM tumble(clicks, INTERVAL '1 hour') WHERE v > 0 GROUP BY k, window_start
--> from clicks
--> filter v > 0
--> aggregate key(k) window(size: 3600000ms) compute(sum(v))
--> select k, window_start, window_end, n: sum(v)

SELECT window_end FROM hop(clicks, t, INTERVAL '1 hour', INTERVAL '5 minutes') GROUP BY ALL
--> from clicks
--> aggregate window(size: 3600000ms, every: 300000ms) eventTime(t)
--> select window_end

SELECT k, count(*) AS n FROM session(clicks, INTERVAL '1 minute') GROUP BY k, window_end
--> from clicks
--> aggregate key(k) window(gap: 60000ms) compute(count(*))
--> select k, n: count(*)

-- A bound passes projections, lookups and UNNEST.
SELECT since, sum(n) AS n FROM (SELECT window_start AS since, v + 1 AS n FROM tumble(clicks, INTERVAL '1 hour')) GROUP BY since
--> from clicks
--> compute v + 1
--> aggregate window(size: 3600000ms) compute(sum("v + 1"))
--> select since: window_start, n: sum(v + 1)

SELECT window_start, sum(e) AS n FROM tumble(clicks, INTERVAL '1 hour') JOIN rates USING (k), unnest([v, rate]) u (e) GROUP BY window_end
--> from clicks
--> lookup table(rates) on(k) select(rate) onMiss(drop) onMany(all)
--> sql SELECT "t", UNNEST([v, rate]) AS "unnest" FROM input
--> aggregate window(size: 3600000ms) compute(sum("unnest"))
--> select window_start, n: sum(unnest)

-- A later group by the start also gets the end, which closes it.
SELECT max(k) AS n FROM (SELECT k, window_start FROM tumble(clicks, INTERVAL '1 hour') GROUP BY ALL) GROUP BY window_start
--> from clicks
--> aggregate key(k) window(size: 3600000ms)
--> aggregate key(window_start, window_end) compute(max(k))
--> select n: max(k)

-- Sessions with one start can have different ends.
SELECT max(k) AS n FROM (SELECT k, window_start FROM session(clicks, INTERVAL '1 hour') GROUP BY ALL) GROUP BY window_start
--> from clicks
--> aggregate key(k) window(gap: 3600000ms)
--> aggregate key(window_start) compute(max(k))
--> select n: max(k)

-- A join of equal windows also gets the end.
WITH w AS (SELECT window_start FROM tumble(clicks, INTERVAL '1 hour') GROUP BY ALL) FROM w JOIN w v USING (window_start)
--> from clicks
--> aggregate window(size: 3600000ms)  [in w]  => $1
--> join inner on(window_start, window_end)
-->   from $1
--> select window_start

-- One of different windows does not.
FROM (SELECT window_start FROM tumble(clicks, INTERVAL '1 hour') GROUP BY ALL)
JOIN (SELECT window_start FROM tumble(visits, INTERVAL '1 day') GROUP BY ALL) USING (window_start)
--> from clicks
--> aggregate window(size: 3600000ms)
--> join inner on(window_start)
-->   from visits
-->   aggregate window(size: 86400000ms)
--> select window_start

-- The end of a window gives no `within`.
WITH w AS (SELECT window_end FROM tumble(clicks, INTERVAL '1 hour') GROUP BY ALL) FROM w JOIN w v USING (window_end)
--> from clicks
--> aggregate window(size: 3600000ms)  [in w]  => $1
--> join inner on(window_end)
-->   from $1
--> select window_end

-- New bounds replace those of earlier windows.
WITH w AS (SELECT window_end, count(*) AS n FROM tumble(clicks, INTERVAL '1 hour') GROUP BY ALL)
SELECT window_end, max(n) AS n FROM tumble(w, INTERVAL '1 day') GROUP BY ALL
--> from clicks
--> aggregate window(size: 3600000ms) compute(count(*))  [in w]
--> aggregate window(size: 86400000ms) compute(max("count(*)"))
--> select window_end, n: max(count(*))

FROM tumble(clicks, INTERVAL '1 hour')
--> error[unsupported] at 1:6: using windows before they are grouped is not supported
--> help: write window_start or window_end in GROUP BY, or in PARTITION BY of a rank with a limit; test them in HAVING

SELECT k FROM tumble(clicks, INTERVAL '1 hour') GROUP BY k
--> error[unsupported] at 1:15: using windows before they are grouped is not supported
--> help: write window_start or window_end in GROUP BY, or in PARTITION BY of a rank with a limit; test them in HAVING

SELECT count(*) FROM tumble(clicks, INTERVAL '1 hour') WHERE window_end > t GROUP BY window_end
--> error[unsupported] at 1:62: using windows before they are grouped is not supported
--> help: write window_start or window_end in GROUP BY, or in PARTITION BY of a rank with a limit; test them in HAVING

SELECT max(window_start) FROM tumble(clicks, INTERVAL '1 hour') GROUP BY window_end
--> error[unsupported] at 1:12: using windows before they are grouped is not supported
--> help: write window_start or window_end in GROUP BY, or in PARTITION BY of a rank with a limit; test them in HAVING

SELECT max(n) FROM (SELECT window_end, sum(v) OVER (PARTITION BY window_end) AS n FROM tumble(clicks, INTERVAL '1 hour')) GROUP BY window_end
--> error[unsupported] at 1:88: using windows before they are grouped is not supported
--> help: write window_start or window_end in GROUP BY, or in PARTITION BY of a rank with a limit; test them in HAVING

SELECT count(*) FROM a LEFT JOIN tumble(clicks, INTERVAL '1 hour') USING (k) GROUP BY window_end
--> error[unsupported] at 1:34: using windows before they are grouped is not supported
--> help: write window_start or window_end in GROUP BY, or in PARTITION BY of a rank with a limit; test them in HAVING

FROM hop(clicks, INTERVAL '1 hour')
--> error[unsupported] at 1:6: this call of `hop` is not supported
--> help: write tumble(table, size), hop(table, size, every) or session(table, gap), with lengths such as INTERVAL '1 hour'

FROM session(clicks, INTERVAL '1 month')
--> error[unsupported] at 1:6: this call of `session` is not supported
--> help: write tumble(table, size), hop(table, size, every) or session(table, gap), with lengths such as INTERVAL '1 hour'
