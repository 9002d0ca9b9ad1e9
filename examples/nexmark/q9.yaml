# Nexmark query 9: the winning bid of each auction.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: q9, labels: {example: nexmark}}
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
        select: {bidder: bidder, price: price, date_time: bid_time, extra: bid_extra}
        where: bid_time <= expires
    - top: {key: [id], orderBy: [price DESC, bid_time], limit: 1, emit: updates}
  sink:
    name: out
    file: {path: out/nexmark/q9, format: parquet}
---
apiVersion: etl.router/v1
kind: Test
metadata: {name: the-earlier-bid-wins}
spec:
  pipeline: q9
  given:
    auctions:
      - {id: 1, date_time: 2015-07-15T00:00:00Z, expires: 2015-07-15T00:00:05Z}
    bids:
      - {auction: 1, bidder: 6, price: 10, date_time: 2015-07-15T00:00:01Z, extra: x}
      - {auction: 1, bidder: 7, price: 20, date_time: 2015-07-15T00:00:02Z, extra: x}
      - {auction: 1, bidder: 8, price: 20, date_time: 2015-07-15T00:00:03Z, extra: x}
      - {auction: 1, bidder: 9, price: 99, date_time: 2015-07-15T00:00:06Z, extra: x}
  expect:
    out:
      - {id: 1, bidder: 7, price: 20}
