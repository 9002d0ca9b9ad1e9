apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: every-step}
spec:
  mode: job
  parallelism: 2
  sources:
    - {name: left, file: {path: in.ndjson}, eventTime: {column: at}}
    - {name: right, file: {path: in.ndjson}, eventTime: {column: at}}
  merge: {strategy: event_time, maxBytes: 1MiB}
  steps:
    - dedupe: {key: [id], within: 1h}
    - filter: id > 0
    - compute: {twice: id * 2}
    - cast: {twice: float64}
    - parse: {column: body, format: json, fields: {carrier: string, note: string}}
    - flatten: {columns: [geo]}
    - flatten: {explode: tags}
    - validate: {rules: {small: id < 100}, onFail: drop}
    - lookup: {table: airlines, on: carrier, result: prefix, as: a_}
    - lookup: {file: {path: airlines.csv}, on: carrier, result: nest, as: airline}
    - mask: {note: hash, tags: redact}
    - mask: {geo_lon: nullify}
    - rate_limit: {rowsPerSecond: 1000}
    - rename: {geo_lat: lat}
    - drop: [a_country]
    - use: last
    - split: {odd: id % 2 = 1}
  sink: {name: out, from: odd, file: {path: out.ndjson}}
---
apiVersion: etl.router/v1
kind: Transform
metadata: {name: last}
spec:
  steps:
    - select: [id, twice, note, lat, {name: a_name}, airline]
    - sql: SELECT id, twice, note, lat, name, airline FROM input
---
apiVersion: etl.router/v1
kind: Lookup
metadata: {name: airlines}
spec: {file: {path: airlines.csv}}
