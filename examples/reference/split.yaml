apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: split}
spec:
  mode: job
  source: {name: orders, file: {path: examples/reference/orders.csv}}
  steps:
    - split: {large: amount >= 100, small: amount < 100}
  sinks:
    - {name: large-orders, from: large, file: {path: out/large.csv}}
    - {name: small-orders, from: small, file: {path: out/small.csv}}
