# Nexmark query 7: the highest bids of each 10 s.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: q7, labels: {example: nexmark}}
spec:
  mode: job
  checkpoint: {interval: 10s}
  sources:
    - name: bids
      generator: {kind: nexmark-bid, rows: 46000}
      eventTime: {column: date_time, allowedLateness: 4s, late: dlq}
  steps:
    - top: {window: {size: 10s}, orderBy: [price DESC], limit: 1, ties: true}
    - select: [auction, bidder, price, date_time, extra]
  sink:
    name: out
    file: {path: out/nexmark/q7, format: parquet}
---
apiVersion: etl.router/v1
kind: Test
metadata: {name: highest}
spec:
  pipeline: q7
  given:
    bids:
      - {auction: 1, bidder: 7, price: 50, date_time: 2015-07-15T00:00:01Z, extra: x}
      - {auction: 2, bidder: 7, price: 40, date_time: 2015-07-15T00:00:02Z, extra: x}
      - {auction: 3, bidder: 8, price: 50, date_time: 2015-07-15T00:00:09Z, extra: x}
      - {auction: 4, bidder: 8, price: 10, date_time: 2015-07-15T00:00:10Z, extra: x}
  expect:
    out:
      - {auction: 1, price: 50}
      - {auction: 3, price: 50}
      - {auction: 4, price: 10}
