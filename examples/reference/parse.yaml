apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: parse}
spec:
  mode: job
  source: {name: orders, file: {path: examples/reference/requests.log}}
  steps:
    - parse: {column: line, format: key_value, fields: {status: int64, ms: int64, path: string}}
  sink: {name: out, file: {path: out/parse.csv}}
