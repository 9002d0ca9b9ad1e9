# Nexmark query 13: adds a value from a table to each bid.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: q13, labels: {example: nexmark}}
spec:
  mode: job
  checkpoint: {interval: 10s}
  sources:
    - name: bids
      generator: {kind: nexmark-bid, rows: 46000}
  steps:
    - compute: {slot: auction % 100}
    - lookup: {table: side, on: [slot], select: [label], onMiss: drop}
    - select: [auction, bidder, price, date_time, label]
  sink:
    name: out
    file: {path: out/nexmark/q13, format: parquet}
---
apiVersion: etl.router/v1
kind: Lookup
metadata: {name: side}
spec:
  file: {path: examples/nexmark/side.csv}
---
apiVersion: etl.router/v1
kind: Test
metadata: {name: labels}
spec:
  pipeline: q13
  given:
    bids:
      - {auction: 1001, bidder: 7, price: 5, date_time: 2015-07-15T00:00:01Z}
      - {auction: 1002, bidder: 7, price: 5, date_time: 2015-07-15T00:00:02Z}
    side:
      - {slot: 1, label: one}
  expect:
    out:
      - {auction: 1001, label: one}
