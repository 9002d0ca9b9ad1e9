-- The keys and times of joins, and lookups.

-- Keys are computed first, and a taken name gets a number.
SELECT a.k, b.k FROM a JOIN b ON y + 1 = x
--> from a
--> join inner on(x: y + 1) select(k: k_2)
-->   from b
-->   compute y + 1
--> select k, k_1: k_2

-- A join compares integers of any width itself.
SELECT x FROM a JOIN typed ON k = i32
--> from a
--> join inner on(k: i32)
-->   from typed
--> select x

-- Other keys are cast.
SELECT v FROM clicks JOIN typed ON clicks.t = d
--> from clicks
--> compute arrow_cast(t, 'Timestamp(µs, "UTC")')
--> join inner on(arrow_cast(t, 'Timestamp(µs, UTC)'): arrow_cast(d, 'Timestamp(µs, UTC)'))
-->   from typed
-->   compute arrow_cast(d, 'Timestamp(µs, "UTC")')
--> select v

-- A full join fills its left key from the right, so it gets a copy.
SELECT i32 FROM typed FULL JOIN a ON i32 = k
--> from typed
--> compute i32_2: i32
--> join full on(i32_2: k)
-->   from a
--> select i32

SELECT x FROM a FULL JOIN typed ON k = f
--> from a
--> compute arrow_cast(k, 'Float64')
--> join full on(arrow_cast(k, 'Float64'): arrow_cast(f, 'Float64'))
-->   from typed
-->   compute arrow_cast(f, 'Float64')
--> select x

-- DuckDB compares a decimal with a 32-bit float as such floats.
SELECT p.ok FROM typed p JOIN typed q ON p.f32 = q.price
--> from typed
--> compute arrow_cast(f32, 'Float32')
--> join inner on(arrow_cast(f32, 'Float32'): arrow_cast(price, 'Float32'))
-->   from typed
-->   compute arrow_cast(price, 'Float32')
--> select ok

-- with: datafusion
SELECT p.ok FROM typed p JOIN typed q ON p.f32 = q.price
--> from typed
--> join inner on(f32: price)
-->   from typed
--> select ok

-- If nulls match, the key only narrows the pairs.
SELECT x FROM a JOIN c ON k IS NOT DISTINCT FROM j
--> from a
--> compute coalesce(k, 0)
--> join inner where(k IS NOT DISTINCT FROM j) on(coalesce(k, 0): coalesce(j, 0)) select(j)
-->   from c
-->   compute coalesce(j, 0)
--> select x

SELECT p.f FROM typed p JOIN typed q ON p.ok IS NOT DISTINCT FROM q.ok AND p.d IS NOT DISTINCT FROM q.d
--> from typed
--> compute ok IS TRUE, coalesce(CAST(d AS VARCHAR), '')
--> join inner where(ok IS NOT DISTINCT FROM ok_2 AND d IS NOT DISTINCT FROM d_2) on(ok IS TRUE, coalesce(CAST(d AS VARCHAR), '')) select(d: d_2, ok: ok_2)
-->   from typed
-->   compute ok IS TRUE, coalesce(CAST(d AS VARCHAR), '')
--> select f

FROM a JOIN typed ON k = d
--> error[type-mismatch] at 1:22: this key is int64 on one side and date on the other
--> help: CAST one of them

-- Lookups.

SELECT x FROM a JOIN rates ON a.k + 1 = rates.k AND rate > x WHERE unit = 'p'
--> from a
--> compute k + 1
--> lookup table(rates) on(k + 1: k) select(rate, unit) onMiss(drop) onMany(all)
--> filter unit = 'p' AND rate > x
--> select x

SELECT rate FROM a LEFT JOIN rates USING (k)
--> from a
--> lookup table(rates) on(k) select(rate) onMiss(keep) onMany(all)
--> select rate

-- A column is in the key once, and only with a plain equality.
SELECT x FROM a JOIN rates ON a.k = rates.k AND x = rates.k AND s IS NOT DISTINCT FROM unit
--> from a
--> lookup table(rates) on(k) select(k: k_2, unit) onMiss(drop) onMany(all)
--> filter x = k_2 AND s IS NOT DISTINCT FROM unit
--> select x

FROM rates
--> error[unsupported] at 1:6: this use of a lookup is not supported
--> help: write JOIN with an equality on its column, or LEFT JOIN with only such equalities; for anything else, list it as a source

FROM a JOIN rates ON x > rate
--> error[unsupported] at 1:13: this use of a lookup is not supported
--> help: write JOIN with an equality on its column, or LEFT JOIN with only such equalities; for anything else, list it as a source

FROM a JOIN rates ON x = rate OR s = unit
--> error[unsupported] at 1:13: this use of a lookup is not supported
--> help: write JOIN with an equality on its column, or LEFT JOIN with only such equalities; for anything else, list it as a source

FROM a LEFT JOIN rates ON a.k = rates.k AND rate > 1
--> error[unsupported] at 1:18: this use of a lookup is not supported
--> help: write JOIN with an equality on its column, or LEFT JOIN with only such equalities; for anything else, list it as a source

FROM a FULL JOIN rates USING (k)
--> error[unsupported] at 1:18: this use of a lookup is not supported
--> help: write JOIN with an equality on its column, or LEFT JOIN with only such equalities; for anything else, list it as a source

FROM a ASOF JOIN rates ON a.k = rates.k AND x >= rate
--> error[unsupported] at 1:18: this use of a lookup is not supported
--> help: write JOIN with an equality on its column, or LEFT JOIN with only such equalities; for anything else, list it as a source

-- ASOF.

-- A left join keeps the rows without a time.
SELECT w FROM clicks ASOF LEFT JOIN visits ON clicks.k = visits.k AND u <= t
--> from clicks
--> join left asOf(true) eventTime(t: u) on(k) select(w)
-->   from visits
-->   filter u IS NOT NULL
--> select w

-- It needs no equality.
-- with: stream
SELECT w FROM clicks ASOF JOIN visits ON t >= u
--> from clicks
--> filter t IS NOT NULL
--> compute 0
--> join inner asOf(true) eventTime(t: u) on(0) select(w)
-->   from visits
-->   filter u IS NOT NULL
-->   compute 0
--> select w

FROM clicks ASOF JOIN visits ON t > u
--> from clicks
--> filter to_timestamp_micros(order_key(t) - 1) IS NOT NULL
--> compute to_timestamp_micros(order_key(t) - 1)
--> compute 0
--> join inner asOf(true) eventTime(to_timestamp_micros(order_key(t) - 1): to_timestamp_micros(order_key(u))) on(0) select(k: k_2, u, w)
-->   from visits
-->   filter to_timestamp_micros(order_key(u)) IS NOT NULL
-->   compute to_timestamp_micros(order_key(u))
-->   compute 0
--> select k, v, t, k_1: k_2, w, u

FROM clicks ASOF JOIN visits ON t <= u
--> from clicks
--> filter to_timestamp_micros(-order_key(t)) IS NOT NULL
--> compute to_timestamp_micros(-order_key(t))
--> compute 0
--> join inner asOf(true) eventTime(to_timestamp_micros(-order_key(t)): to_timestamp_micros(-order_key(u))) on(0) select(k: k_2, u, w)
-->   from visits
-->   filter to_timestamp_micros(-order_key(u)) IS NOT NULL
-->   compute to_timestamp_micros(-order_key(u))
-->   compute 0
--> select k, v, t, k_1: k_2, w, u

FROM clicks ASOF JOIN visits ON t >= u AND v < w
--> error[unsupported] at 1:23: this condition of an ASOF join is not supported
--> help: write equalities, and one comparison such as left.time >= right.time

-- Bounds on both event times become `within`.
-- with: stream

SELECT w FROM clicks JOIN visits USING (k) WHERE u BETWEEN t - INTERVAL '1 second' AND t + INTERVAL '1 day'
--> from clicks
--> join inner within(before: 1000ms, after: 86400000ms) where(u BETWEEN t - INTERVAL '1 second' AND t + INTERVAL '1 day') on(k) select(u, w)
-->   from visits
--> select w

-- The closest bound counts, and none is negative.
SELECT w FROM clicks JOIN visits USING (k) WHERE u > t + INTERVAL '1 second' AND u < t + INTERVAL '9 seconds' AND u < t + INTERVAL '5 seconds'
--> from clicks
--> join inner within(before: 0ms, after: 5000ms) where(u > t + INTERVAL '1 second' AND u < t + INTERVAL '9 seconds' AND u < t + INTERVAL '5 seconds') on(k) select(u, w)
-->   from visits
--> select w

SELECT w FROM clicks JOIN visits ON t = u
--> from clicks
--> join inner within(before: 0ms, after: 0ms) on(t: u) select(w)
-->   from visits
--> select w

-- A local day can have 25 hours.
-- with: Europe/Berlin
SELECT w FROM clicks JOIN visits USING (k) WHERE u BETWEEN t AND t + INTERVAL '1 day'
--> from clicks
--> join inner within(before: 0ms, after: 90000000ms) where(u BETWEEN t AND (CAST((CAST(t AS TIMESTAMPTZ) AT TIME ZONE 'Europe/Berlin') + (INTERVAL '1 day') AS TIMESTAMP) AT TIME ZONE 'Europe/Berlin')) on(k) select(u, w)
-->   from visits
--> select w

-- One bound is not enough.
SELECT w FROM clicks JOIN visits USING (k) WHERE u >= t
--> from clicks
--> join inner where(u >= t) on(k) select(u, w)
-->   from visits
--> select w

-- A month has no fixed length.
SELECT w FROM clicks JOIN visits USING (k) WHERE u BETWEEN t AND t + INTERVAL '1 month'
--> from clicks
--> join inner where(u BETWEEN t AND t + INTERVAL '1 month') on(k) select(u, w)
-->   from visits
--> select w

-- This time is no event time.
SELECT qty FROM clicks JOIN orders ON t = u
--> from clicks
--> join inner on(t: u) select(qty)
-->   from orders
--> select qty
