# Run `--pipeline to-clickhouse`, then `--pipeline from-clickhouse`.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: to-clickhouse}
spec:
  mode: job
  source: {name: in, file: {path: examples/reference/orders.csv}}
  sink:
    name: out
    clickhouse: {url: 'http://127.0.0.1:8123', table: shop.orders, mode: upsert, key: [id]}
---
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: from-clickhouse}
spec:
  mode: job
  source:
    name: in
    clickhouse: {url: 'http://127.0.0.1:8123', query: 'SELECT id, customer FROM shop.orders FINAL ORDER BY id'}
  sink: {name: out, file: {path: out/clickhouse.ndjson}}
