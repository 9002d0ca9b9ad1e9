# Queries 1 and 2 of the Nexmark benchmark, as two branches over bids generated from a fixed seed.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: nexmark, labels: {example: nexmark}}
spec:
  mode: job
  parallelism: 2
  sources:
    - name: bids
      generator: {kind: nexmark-bid, rows: 50000, seed: 1}
  steps:
    - name: euros          # query 1: prices in another currency
      from: bids
      sql: SELECT auction, bidder, price * 0.908 AS price_eur, date_time FROM input
    - name: some-auctions  # query 2: bids on some auctions
      from: bids
      filter: auction % 123 = 0
    - name: some-columns
      from: some-auctions
      select: [auction, price, date_time]
  sinks:
    - name: dear
      from: euros
      when: price_eur >= 10000
      file: {path: out/nexmark/dear.ndjson}
    - name: cheap
      from: euros
      when: price_eur < 10000
      file: {path: out/nexmark/cheap, format: parquet}
    - name: picked
      from: some-columns
      file: {path: out/nexmark/picked.ndjson}
    - name: sample
      from: some-columns
      console: {limit: 5}
