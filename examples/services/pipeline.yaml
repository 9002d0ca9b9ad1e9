# The report of examples/flights, with a Python lookup, a Go transform and a Python sink that writes to SQLite exactly once.
# From the root of the repository: `conveyorctl run examples/services/pipeline.yaml`. It needs Go, and a `python3` that has pyarrow.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: service-flights}
spec:
  mode: job
  delivery: exactly_once
  checkpoint: {interval: 10s}
  parallelism: 2
  sources:
    - name: flights
      file: {path: examples/flights/data/flights-*.csv, format: csv, nullValues: [NA]}
      schema: {dep_time: int32, arr_time: int32, dep_delay: int32, air_time: int32, distance: int32, time_hour: timestamp}
      eventTime: {column: time_hour, allowedLateness: 24h, idleTimeout: 30s}
  steps:
    # Rejects cancelled flights (no departure), diverted ones (no air time) and the invalid time 2400.
    - validate:
        rules:
          departed: dep_time IS NOT NULL
          landed: air_time IS NOT NULL
          arrival-clock: arr_time < 2400
        onFail: dlq
    - filter: dep_delay > 15
    # Four airports in Puerto Rico and the Virgin Islands are not in the table.
    - lookup: {table: airports, on: {dest: faa}, select: {name: dest_name, tzone: dest_zone}, onMiss: dlq}
    - lookup: {table: airlines, on: {carrier: carrier}, select: {name: airline}, onMiss: fail}
    - lookup: {table: planes, on: {tailnum: tailnum}, select: {model: plane_model, seats: seats, year: built}, onMiss: keep}
    - lookup: {table: weather, on: [origin, time_hour], select: [temp, wind_speed, visib], onMiss: keep}
    - name: speed
      command: {run: [go, run, .], dir: examples/services/speed}
    - compute:
        delay_class: CASE WHEN dep_delay < 60 THEN 'short' WHEN dep_delay < 120 THEN 'medium' ELSE 'long' END
    - mask: {tailnum: hash}
    - name: report
      select: [time_hour, origin, dest, dest_name, dest_zone, carrier, airline, flight, tailnum, plane_model, built, seats,
               dep_delay, delay_class, air_time, distance, speed_mph, temp, wind_speed, visib]
  sink:
    name: delays
    python: {file: examples/services/sqlite_sink.py, function: Sqlite}
    config: {path: out/services/flights.db}
  dlq: {path: out/services/dlq, maxRatio: 0.25}
---
apiVersion: etl.router/v1
kind: Lookup
metadata: {name: airports}
spec:
  file: {path: examples/flights/data/airports.csv}
---
apiVersion: etl.router/v1
kind: Lookup
metadata: {name: airlines}
spec:
  file: {path: examples/flights/data/airlines.csv}
  refresh: 5m
---
apiVersion: etl.router/v1
kind: Lookup
metadata: {name: planes}
spec:
  python: {file: examples/services/planes.py, function: planes}
---
apiVersion: etl.router/v1
kind: Lookup
metadata: {name: weather}
spec:
  file: {path: examples/flights/data/weather-2013-01.csv, nullValues: [NA]}
  schema: {time_hour: timestamp, temp: float64, wind_speed: float64, visib: float64}
