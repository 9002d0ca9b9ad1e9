apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: rename}
spec:
  mode: job
  source: {name: orders, file: {path: examples/reference/orders.csv}}
  steps:
    - rename: {customer: buyer}
  sink: {name: out, file: {path: out/rename.csv}}
