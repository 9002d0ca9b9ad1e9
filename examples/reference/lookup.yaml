apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: lookup}
spec:
  mode: job
  source: {name: orders, file: {path: examples/reference/orders.csv}}
  steps:
    - lookup: {file: {path: examples/reference/customers.csv}, on: {customer: name}, select: [segment]}
  sink: {name: out, file: {path: out/lookup.csv}}
