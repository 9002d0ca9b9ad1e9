apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: use}
spec:
  mode: job
  source: {name: orders, file: {path: examples/reference/orders.csv}}
  steps:
    - use: with-vat
  sink: {name: out, file: {path: out/use.csv}}
---
apiVersion: etl.router/v1
kind: Transform
metadata: {name: with-vat}
spec:
  steps:
    - filter: amount > 0
    - compute: {gross: "round(amount * 1.2, 2)"}
