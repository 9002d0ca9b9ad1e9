# Nexmark query 17: statistics of the prices of each auction and day.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: q17, labels: {example: nexmark}}
spec:
  mode: job
  checkpoint: {interval: 10s}
  sources:
    - name: bids
      generator: {kind: nexmark-bid, rows: 46000}
  steps:
    - compute: {dt: CAST(date_time AS DATE)}
    - aggregate:
        key: [auction, dt]
        emit: updates
        compute:
          bids: count(*)
          low_bids: count(*) FILTER (WHERE price < 10000)
          middle_bids: count(*) FILTER (WHERE price >= 10000 AND price < 1000000)
          high_bids: count(*) FILTER (WHERE price >= 1000000)
          lowest: min(price)
          highest: max(price)
          average: avg(price)
          total: sum(price)
  sink:
    name: out
    file: {path: out/nexmark/q17, format: parquet}
---
apiVersion: etl.router/v1
kind: Test
metadata: {name: prices}
spec:
  pipeline: q17
  given:
    bids:
      - {auction: 1, price: 5, date_time: 2015-07-15T00:00:01Z}
      - {auction: 1, price: 10000, date_time: 2015-07-15T00:00:02Z}
  expect:
    out:
      - {auction: 1, bids: 2, middle_bids: 1, lowest: 5, highest: 10000, average: 5002.5, total: 10005}
