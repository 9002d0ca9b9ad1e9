# Nexmark query 5: the auctions with the most bids in the last 10 s, every 2 s.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: q5, labels: {example: nexmark}}
spec:
  mode: job
  checkpoint: {interval: 10s}
  sources:
    - name: bids
      generator: {kind: nexmark-bid, rows: 46000}
      eventTime: {column: date_time, allowedLateness: 4s, late: dlq}
  steps:
    - aggregate: {key: [auction], window: {size: 10s, every: 2s}, compute: {bids: count(*)}}
    - top: {key: [window_end], orderBy: [bids DESC], limit: 1, ties: true}
    - select: [auction, bids, window_end]
  sink:
    name: out
    file: {path: out/nexmark/q5, format: parquet}
---
apiVersion: etl.router/v1
kind: Test
metadata: {name: ties-are-kept}
spec:
  pipeline: q5
  given:
    bids:
      - {auction: 1, date_time: 2015-07-15T00:00:00Z}
      - {auction: 2, date_time: 2015-07-15T00:00:01Z}
      - {auction: 2, date_time: 2015-07-15T00:00:02Z}
  expect:
    out:
      - {auction: 1, bids: 1, window_end: 2015-07-15T00:00:02Z}
      - {auction: 2, bids: 1, window_end: 2015-07-15T00:00:02Z}
      - {auction: 2, bids: 2, window_end: 2015-07-15T00:00:04Z}
      - {auction: 2, bids: 2, window_end: 2015-07-15T00:00:06Z}
      - {auction: 2, bids: 2, window_end: 2015-07-15T00:00:08Z}
      - {auction: 2, bids: 2, window_end: 2015-07-15T00:00:10Z}
      - {auction: 2, bids: 1, window_end: 2015-07-15T00:00:12Z}
