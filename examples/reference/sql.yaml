apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: sql}
spec:
  mode: job
  source: {name: orders, file: {path: examples/reference/orders.csv}}
  steps:
    - sql: SELECT id, upper(customer) AS buyer, amount * 2 AS twice FROM input WHERE amount > 20
  sink: {name: out, file: {path: out/sql.csv}}
