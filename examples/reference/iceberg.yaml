# Run `--pipeline to-iceberg`, then `--pipeline from-iceberg`.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: to-iceberg}
spec:
  mode: job
  source: {name: in, file: {path: examples/reference/orders.csv}}
  sink:
    name: out
    iceberg: {catalog: {url: 'http://127.0.0.1:8181'}, table: shop.orders, mode: upsert, key: [id], partitionBy: ['bucket(2, id)']}
---
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: from-iceberg}
spec:
  mode: job
  source:
    name: in
    iceberg: {catalog: {url: 'http://127.0.0.1:8181'}, table: shop.orders}
  steps: [{select: [id, customer]}]
  sink: {name: out, file: {path: out/iceberg.ndjson}}
