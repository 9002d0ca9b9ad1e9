# Nexmark query 2: the bids on some auctions.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: q2, labels: {example: nexmark}}
spec:
  mode: job
  checkpoint: {interval: 10s}
  sources:
    - name: bids
      generator: {kind: nexmark-bid, rows: 46000}
  steps:
    - sql: SELECT auction, price FROM input WHERE auction % 123 = 0
  sink:
    name: out
    file: {path: out/nexmark/q2, format: parquet}
---
apiVersion: etl.router/v1
kind: Test
metadata: {name: multiples}
spec:
  pipeline: q2
  given:
    bids:
      - {auction: 246, price: 5}
      - {auction: 247, price: 6}
  expect:
    out:
      - {auction: 246, price: 5}
