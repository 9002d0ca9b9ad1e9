apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: compute}
spec:
  mode: job
  source: {name: orders, file: {path: examples/reference/orders.csv}}
  steps:
    - compute: {net: "round(amount / 1.2, 2)", large: amount >= 100}
  sink: {name: out, file: {path: out/compute.csv}}
