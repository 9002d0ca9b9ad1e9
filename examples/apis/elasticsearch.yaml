# A document for each product, in an index for each shop.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: elasticsearch}
spec:
  mode: job
  delivery: at_least_once
  source: {name: products, file: {path: examples/apis/products.ndjson}}
  steps:
    - filter: stock > 0
  sink:
    name: out
    http:
      url: https://api.example/_bulk
      secretHeaders: {Authorization: {secret: {env: ELASTIC_AUTH}}}     # ApiKey …
      bulk: {index: 'products-{shop}'}
      key: [sku]
