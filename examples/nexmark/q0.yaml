# Nexmark query 0: passes bids through.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: q0, labels: {example: nexmark}}
spec:
  mode: job
  checkpoint: {interval: 10s}
  sources:
    - name: bids
      generator: {kind: nexmark-bid, rows: 46000}
  steps:
    - select: [auction, bidder, price, date_time, extra]
  sink:
    name: out
    file: {path: out/nexmark/q0, format: parquet}
---
apiVersion: etl.router/v1
kind: Test
metadata: {name: unchanged}
spec:
  pipeline: q0
  given:
    bids:
      - {auction: 1, bidder: 7, price: 500, date_time: 2015-07-15T00:00:01Z, extra: x}
  expect:
    out:
      - {auction: 1, bidder: 7, price: 500, date_time: 2015-07-15T00:00:01Z, extra: x}
