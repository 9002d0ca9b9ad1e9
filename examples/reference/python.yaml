apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: python}
spec:
  mode: job
  source: {name: orders, file: {path: examples/reference/orders.csv}}
  steps:
    - python: {file: examples/reference/net.py, function: net}
  sink: {name: out, file: {path: out/python.csv}}
