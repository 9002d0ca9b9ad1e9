# Nexmark query 18: the last bid of each bidder on each auction.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: q18, labels: {example: nexmark}}
spec:
  mode: job
  checkpoint: {interval: 10s}
  sources:
    - name: bids
      generator: {kind: nexmark-bid, rows: 46000}
  steps:
    - top: {key: [bidder, auction], orderBy: [date_time DESC], limit: 1, emit: updates}
  sink:
    name: out
    file: {path: out/nexmark/q18, format: parquet}
---
apiVersion: etl.router/v1
kind: Test
metadata: {name: last}
spec:
  pipeline: q18
  given:
    bids:
      - {auction: 1, bidder: 7, price: 9, date_time: 2015-07-15T00:00:01Z}
      - {auction: 1, bidder: 8, price: 6, date_time: 2015-07-15T00:00:02Z}
      - {auction: 1, bidder: 7, price: 5, date_time: 2015-07-15T00:00:03Z}
  expect:
    out:
      - {bidder: 7, price: 5}
      - {bidder: 8, price: 6}
