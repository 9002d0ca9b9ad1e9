apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: cast}
spec:
  mode: job
  source: {name: orders, file: {path: examples/reference/orders.csv}}
  steps:
    - cast: {id: string, amount: 'decimal(10, 2)'}
  sink: {name: out, file: {path: out/cast.csv}}
