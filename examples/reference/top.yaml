apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: top}
spec:
  mode: job
  source: {name: orders, file: {path: examples/reference/orders.csv}}
  steps:
    - top: {key: [country], orderBy: [amount DESC, at], limit: 1, as: place}
  sink: {name: out, file: {path: out/top.csv}}
