apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: table}
spec:
  mode: job
  source: {name: orders, file: {path: examples/reference/orders.csv}}
  steps:
    - table: {key: [id]}
    - sql: SELECT country, sum(amount) AS total FROM input GROUP BY country
  sink: {name: out, file: {path: out/table.csv}}
