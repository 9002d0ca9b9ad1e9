apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: flatten}
spec:
  mode: job
  source: {name: orders, file: {path: examples/reference/nested.ndjson}}
  steps:
    - flatten: {columns: [customer]}       # customer_name, customer_city
    - flatten: {explode: items}            # a row for each item
    - flatten: {columns: [items]}
  sink: {name: out, file: {path: out/flatten.csv}}
