apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: stdout}
spec:
  mode: job
  source: {name: orders, file: {path: examples/reference/orders.csv}}
  sink: {name: shown, stdout: {format: ndjson}}
