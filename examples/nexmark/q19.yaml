# Nexmark query 19: the ten highest bids on each auction.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: q19, labels: {example: nexmark}}
spec:
  mode: job
  checkpoint: {interval: 10s}
  sources:
    - name: bids
      generator: {kind: nexmark-bid, rows: 46000}
  steps:
    - top: {key: [auction], orderBy: [price DESC, date_time], limit: 10, as: place, emit: updates}
  sink:
    name: out
    file: {path: out/nexmark/q19, format: parquet}
---
apiVersion: etl.router/v1
kind: Test
metadata: {name: places}
spec:
  pipeline: q19
  given:
    bids:
      - {auction: 1, price: 5, date_time: 2015-07-15T00:00:01Z}
      - {auction: 2, price: 6, date_time: 2015-07-15T00:00:02Z}
      - {auction: 1, price: 9, date_time: 2015-07-15T00:00:03Z}
  expect:
    out:
      - {auction: 1, price: 9, place: 1}
      - {auction: 1, price: 5, place: 2}
      - {auction: 2, price: 6, place: 1}
