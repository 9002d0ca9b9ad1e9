apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: over}
spec:
  mode: job
  source: {name: orders, file: {path: examples/reference/orders.csv}}
  steps:
    - over: {key: [customer], orderBy: [at], compute: {previous: lag(amount), so_far: sum(amount)}}
  sink: {name: out, file: {path: out/over.csv}}
