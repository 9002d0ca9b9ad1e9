-- A time zone. `t` is an instant, and `wall` a local time.
-- with: Asia/Tokyo

-- To instants.
TIMESTAMPTZ '2026-01-02 03:00'
CAST(s AS TIMESTAMPTZ)
CAST(wall AS TIMESTAMPTZ)
CAST(t AS TIMESTAMPTZ)
--> CAST(iso_time('2026-01-02 03:00', 'Asia/Tokyo') AS TIMESTAMPTZ)
--> CAST(iso_time(s, 'Asia/Tokyo') AS TIMESTAMPTZ)
--> CAST((CAST(wall AS TIMESTAMP) AT TIME ZONE 'Asia/Tokyo') AS TIMESTAMPTZ)
--> unchanged

-- To local times.
CAST(t AS DATE)
CAST(t AS TIME)
extract(hour FROM t)
date_part('day', t)
to_char(t, '%H')
--> CAST((CAST(t AS TIMESTAMPTZ) AT TIME ZONE 'Asia/Tokyo') AS DATE)
--> CAST((CAST(t AS TIMESTAMPTZ) AT TIME ZONE 'Asia/Tokyo') AS TIME)
--> EXTRACT(HOUR FROM (CAST(t AS TIMESTAMPTZ) AT TIME ZONE 'Asia/Tokyo'))
--> date_part('day', (CAST(t AS TIMESTAMPTZ) AT TIME ZONE 'Asia/Tokyo'))
--> to_char((CAST(t AS TIMESTAMPTZ) AT TIME ZONE 'Asia/Tokyo'), '%H')

-- These need no zone.
extract(epoch FROM t)
date_part('epoch', t)
extract(hour FROM wall)
CAST(t AS BIGINT)
wall > d
--> unchanged
--> unchanged
--> unchanged
--> unchanged
--> unchanged

-- A day is a step in the calendar, and hours are elapsed time.
t + INTERVAL '1 day'
t + INTERVAL '24 hours'
wall + INTERVAL '1 day'
--> (CAST((CAST(t AS TIMESTAMPTZ) AT TIME ZONE 'Asia/Tokyo') + (INTERVAL '1 day') AS TIMESTAMP) AT TIME ZONE 'Asia/Tokyo')
--> unchanged
--> unchanged

-- What meets an instant becomes one.
t > d
t - wall
t IS DISTINCT FROM wall
t BETWEEN d AND '2027-01-01'
t IN (d)
coalesce(t, wall)
CASE WHEN ok THEN t ELSE d END
--> t > (CAST(d AS TIMESTAMP) AT TIME ZONE 'Asia/Tokyo')
--> t - (CAST(wall AS TIMESTAMP) AT TIME ZONE 'Asia/Tokyo')
--> t IS DISTINCT FROM (CAST(wall AS TIMESTAMP) AT TIME ZONE 'Asia/Tokyo')
--> t BETWEEN (CAST(d AS TIMESTAMP) AT TIME ZONE 'Asia/Tokyo') AND CAST(iso_time('2027-01-01', 'Asia/Tokyo') AS TIMESTAMPTZ)
--> t IN ((CAST(d AS TIMESTAMP) AT TIME ZONE 'Asia/Tokyo'))
--> coalesce(t, (CAST(wall AS TIMESTAMP) AT TIME ZONE 'Asia/Tokyo'))
--> CASE WHEN ok THEN t ELSE (CAST(d AS TIMESTAMP) AT TIME ZONE 'Asia/Tokyo') END

date_trunc('day', t)
date_trunc('hour', t)
date_trunc('minute', t)
date_trunc('day', wall)
--> (CAST(date_trunc('day', (CAST(t AS TIMESTAMPTZ) AT TIME ZONE 'Asia/Tokyo')) AS TIMESTAMP) AT TIME ZONE 'Asia/Tokyo')
--> (CAST(t AS TIMESTAMPTZ) - ((CAST(t AS TIMESTAMPTZ) AT TIME ZONE 'Asia/Tokyo') - date_trunc('hour', (CAST(t AS TIMESTAMPTZ) AT TIME ZONE 'Asia/Tokyo'))))
--> unchanged
--> unchanged

date_diff('day', d, t)
date_diff('hour', t, t)
--> (CAST(FLOOR(date_part('epoch', to_local_time(CAST((CAST(t AS TIMESTAMPTZ) AT TIME ZONE 'Asia/Tokyo') AS TIMESTAMP))) / 86400) - (FLOOR(date_part('epoch', to_local_time(CAST(d AS TIMESTAMP))) / 86400)) AS BIGINT))
--> unchanged

-- An unknown zone is refused only where it is needed.
-- with: Mars/Olympus
CAST(t AS DATE)
n + 1
--> error[invalid-constant]: there is no time zone `Mars/Olympus`; give a name of the IANA database, as in `timeZone: America/New_York`
--> unchanged

-- with: Etc/UTC
CAST(t AS DATE)
--> unchanged
