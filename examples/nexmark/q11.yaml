# Nexmark query 11: the number of bids in each session of a bidder.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: q11, labels: {example: nexmark}}
spec:
  mode: job
  checkpoint: {interval: 10s}
  sources:
    - name: bids
      generator: {kind: nexmark-bid, rows: 46000}
      eventTime: {column: date_time, allowedLateness: 4s, late: dlq}
  steps:
    - aggregate: {key: [bidder], window: {gap: 10s}, compute: {bids: count(*)}}
  sink:
    name: out
    file: {path: out/nexmark/q11, format: parquet}
---
apiVersion: etl.router/v1
kind: Test
metadata: {name: sessions}
spec:
  pipeline: q11
  given:
    bids:
      - {bidder: 7, date_time: 2015-07-15T00:00:00Z}
      - {bidder: 7, date_time: 2015-07-15T00:00:09Z}
      - {bidder: 7, date_time: 2015-07-15T00:00:19Z}
  expect:
    out:
      - {bidder: 7, window_start: 2015-07-15T00:00:00Z, window_end: 2015-07-15T00:00:19Z, bids: 2}
      - {bidder: 7, window_start: 2015-07-15T00:00:19Z, window_end: 2015-07-15T00:00:29Z, bids: 1}
