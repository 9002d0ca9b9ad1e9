# Batches of products inside an object, with their shop in a header.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: envelope}
spec:
  mode: job
  delivery: at_least_once
  source: {name: products, file: {path: examples/apis/products.ndjson}}
  steps:
    - filter: stock > 0
  sink:
    name: out
    http:
      url: https://api.example/import
      headers: {X-Shop: '{shop}'}
      envelope: '{"source": "conveyor", "records": {rows}}'
