# Nexmark query 1: converts prices from dollars to euros.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: q1, labels: {example: nexmark}}
spec:
  mode: job
  checkpoint: {interval: 10s}
  sources:
    - name: bids
      generator: {kind: nexmark-bid, rows: 46000}
  steps:
    - sql: SELECT auction, bidder, 0.908e0 * price AS price, date_time, extra FROM input
  sink:
    name: out
    file: {path: out/nexmark/q1, format: parquet}
---
apiVersion: etl.router/v1
kind: Test
metadata: {name: euros}
spec:
  pipeline: q1
  given:
    bids:
      - {auction: 1, bidder: 7, price: 1000, date_time: 2015-07-15T00:00:01Z, extra: x}
  expect:
    out:
      - {auction: 1, price: 908}
