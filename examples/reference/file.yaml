apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: file}
spec:
  mode: job
  source: {name: orders, file: {path: examples/reference/orders.csv, nullValues: [gift]}}
  sink: {name: out, file: {path: out/file.ndjson}}
