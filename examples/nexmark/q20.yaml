# Nexmark query 20: each bid with its auction, in category 10. An auction is at most 17 s older than its bids.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: q20, labels: {example: nexmark}}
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
    - {name: chosen, from: auctions, filter: category = 10}
    - from: bids
      join:
        with: chosen
        on: {auction: id}
        within: 1m
        select: [item_name, description, initial_bid, reserve, {date_time: opened}, expires, seller, category, {extra: auction_extra}]
  sink:
    name: out
    file: {path: out/nexmark/q20, format: parquet}
---
apiVersion: etl.router/v1
kind: Test
metadata: {name: category}
spec:
  pipeline: q20
  given:
    auctions:
      - {id: 1, category: 10, date_time: 2015-07-15T00:00:00Z, item_name: lamp, description: old, initial_bid: 1, reserve: 2, expires: 2015-07-15T00:00:09Z, seller: 7, extra: x}
    bids:
      - {auction: 1, price: 5, date_time: 2015-07-15T00:00:01Z}
      - {auction: 2, price: 6, date_time: 2015-07-15T00:00:02Z}
  expect:
    out:
      - {auction: 1, price: 5, item_name: lamp, opened: 2015-07-15T00:00:00Z}
