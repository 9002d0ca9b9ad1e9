# The flights example as Kubernetes resources: mappings whose order matters are lists.
# It also works with `conveyorctl run`. For a cluster, replace the paths with ones that its pods can reach.
apiVersion: etl.router/v1
kind: EtlPipeline
metadata: {name: late-flights, labels: {example: flights}}
spec:
  mode: job
  delivery: exactly_once
  checkpoint: {interval: 10s}
  parallelism: 2
  sources:
    - name: flights
      file: {path: examples/flights/data/flights-*.csv, format: csv, nullValues: [NA]}
      schema: [{dep_time: int32}, {arr_time: int32}, {dep_delay: int32}, {air_time: int32}, {distance: int32}, {time_hour: timestamp}]
      eventTime: {column: time_hour, allowedLateness: 24h, idleTimeout: 30s}
  steps:
    # Rejects cancelled flights (no departure), diverted ones (no air time) and the invalid time 2400.
    - validate:
        rules:
          - {name: departed, rule: dep_time IS NOT NULL}
          - {name: landed, rule: air_time IS NOT NULL}
          - {name: arrival-clock, rule: arr_time < 2400}
        onFail: dlq
    - filter: dep_delay > 15
    # Four airports in Puerto Rico and the Virgin Islands are not in the table.
    - lookup: {table: airports, on: {dest: faa}, select: [{name: dest_name}, {tzone: dest_zone}], onMiss: dlq}
    - lookup: {table: airlines, on: {carrier: carrier}, select: {name: airline}, onMiss: fail}
    - lookup: {table: planes, on: {tailnum: tailnum}, select: [{model: plane_model}, {seats: seats}, {year: built}], onMiss: keep}
    - lookup: {table: weather, on: [origin, time_hour], select: [temp, wind_speed, visib], onMiss: keep}
    - compute:
        - speed_mph: distance / (air_time / 60.0)
        - delay_class: CASE WHEN dep_delay < 60 THEN 'short' WHEN dep_delay < 120 THEN 'medium' ELSE 'long' END
    - mask: {tailnum: hash}
    - name: report
      select: [time_hour, origin, dest, dest_name, dest_zone, carrier, airline, flight, tailnum, plane_model, built, seats,
               dep_delay, delay_class, air_time, distance, speed_mph, temp, wind_speed, visib]
    - filter: dep_delay >= 300   # a second branch, for the console
    - name: headlines
      select: [time_hour, airline, flight, dest_name, dep_delay, speed_mph]
  sinks:
    - name: late
      from: report
      when: dep_delay < 120
      file: {path: out/flights/late, format: parquet, partitionBy: [origin]}
    - name: very-late
      from: report
      when: dep_delay >= 120
      file: {path: out/flights/very-late.ndjson}
    - name: sample
      from: headlines
      console: {limit: 10}
  dlq: {path: out/flights/dlq, maxRetries: 3, maxRatio: 0.25}
---
apiVersion: etl.router/v1
kind: EtlLookup
metadata: {name: airports}
spec:
  file: {path: examples/flights/data/airports.csv}
---
apiVersion: etl.router/v1
kind: EtlLookup
metadata: {name: airlines}
spec:
  file: {path: examples/flights/data/airlines.csv}
  refresh: 5m
---
apiVersion: etl.router/v1
kind: EtlLookup
metadata: {name: planes}
spec:
  file: {path: examples/flights/data/planes.csv, nullValues: [NA]}
---
apiVersion: etl.router/v1
kind: EtlLookup
metadata: {name: weather}
spec:
  file: {path: examples/flights/data/weather-2013-01.csv, nullValues: [NA]}
  schema: [{time_hour: timestamp}, {temp: float64}, {wind_speed: float64}, {visib: float64}]
