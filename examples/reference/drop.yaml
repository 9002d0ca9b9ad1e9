apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: drop}
spec:
  mode: job
  source: {name: orders, file: {path: examples/reference/orders.csv}}
  steps:
    - drop: [note, at]
  sink: {name: out, file: {path: out/drop.csv}}
