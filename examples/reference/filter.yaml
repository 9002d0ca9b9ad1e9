apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: filter}
spec:
  mode: job
  source: {name: orders, file: {path: examples/reference/orders.csv}}
  steps:
    - filter: country = 'GB' AND amount > 100
  sink: {name: out, file: {path: out/filter.csv}}
