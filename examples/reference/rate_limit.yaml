apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: rate-limit}
spec:
  mode: job
  source: {name: orders, file: {path: examples/reference/orders.csv}}
  steps:
    - rate_limit: {rowsPerSecond: 100, burst: 2}
  sink: {name: out, file: {path: out/rate_limit.csv}}
