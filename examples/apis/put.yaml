# Each product to its own URL.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: put}
spec:
  mode: job
  delivery: at_least_once
  source: {name: products, file: {path: examples/apis/products.ndjson}}
  steps:
    - filter: stock > 0
  sink:
    name: out
    http:
      url: https://api.example/products/{sku}
      method: PUT
      format: object
      key: [sku]
