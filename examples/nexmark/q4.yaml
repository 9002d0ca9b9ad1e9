# Nexmark query 4: the average winning price in each category, at the end of the input.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: q4, labels: {example: nexmark}}
spec:
  mode: job
  checkpoint: {interval: 10s}
  sources:
    - name: auctions
      generator: {kind: nexmark-auction, rows: 3000}
      eventTime: {column: date_time, allowedLateness: 4s, late: dlq}
    - name: bids
      generator: {kind: nexmark-bid, rows: 46000}
      eventTime: {column: date_time, allowedLateness: 4s, late: dlq}
  steps:
    - from: auctions
      join:
        with: bids
        on: {id: auction}
        within: {before: 0s, after: 20s}   # the longest auction
        select: {price: price, date_time: bid_time}
        where: bid_time <= expires
    - aggregate: {key: [id, category], compute: {winning: max(price)}}
    - aggregate: {key: [category], compute: {average: avg(winning)}}
  sink:
    name: out
    file: {path: out/nexmark/q4, format: parquet}
---
apiVersion: etl.router/v1
kind: Test
metadata: {name: expired-bids-do-not-count}
spec:
  pipeline: q4
  given:
    auctions:
      - {id: 1, category: 10, date_time: 2015-07-15T00:00:00Z, expires: 2015-07-15T00:00:05Z}
      - {id: 2, category: 10, date_time: 2015-07-15T00:00:01Z, expires: 2015-07-15T00:00:09Z}
    bids:
      - {auction: 1, price: 10, date_time: 2015-07-15T00:00:02Z}
      - {auction: 1, price: 20, date_time: 2015-07-15T00:00:05Z}
      - {auction: 1, price: 99, date_time: 2015-07-15T00:00:06Z}
      - {auction: 2, price: 41, date_time: 2015-07-15T00:00:07Z}
  expect:
    out:
      - {category: 10, average: 30.5}
