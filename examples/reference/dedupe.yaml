apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: dedupe}
spec:
  mode: job
  source: {name: orders, file: {path: examples/reference/orders.csv}}
  steps:
    - dedupe: {key: [id], within: 1h, eventTime: at}
  sink: {name: out, file: {path: out/dedupe.csv}}
