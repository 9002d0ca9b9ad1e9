apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: select}
spec:
  mode: job
  source: {name: orders, file: {path: examples/reference/orders.csv}}
  steps:
    - select: [id, {buyer: customer}]
  sink: {name: out, file: {path: out/select.csv}}
