apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: console}
spec:
  mode: job
  source: {name: orders, file: {path: examples/reference/orders.csv}}
  sink: {name: shown, console: {limit: 2}}
