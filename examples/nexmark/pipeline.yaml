# Writes the 50,000 events that the queries in this folder read, so that another engine can be given the same ones.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: nexmark, labels: {example: nexmark}}
spec:
  mode: job
  sources:
    - {name: persons, generator: {kind: nexmark-person, rows: 1000}}
    - {name: auctions, generator: {kind: nexmark-auction, rows: 3000}}
    - {name: bids, generator: {kind: nexmark-bid, rows: 46000}}
  sinks:
    - {name: persons, from: persons, file: {path: out/nexmark/persons, format: parquet}}
    - {name: auctions, from: auctions, file: {path: out/nexmark/auctions, format: parquet}}
    - {name: bids, from: bids, file: {path: out/nexmark/bids, format: parquet}}
