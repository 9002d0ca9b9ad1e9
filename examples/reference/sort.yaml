apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: sort}
spec:
  mode: job
  source: {name: orders, file: {path: examples/reference/orders.csv}}
  steps:
    - sort: [amount DESC, at]
  sink: {name: out, file: {path: out/sort.csv}}
