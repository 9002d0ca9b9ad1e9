# Nexmark query 15: bids, bidders and auctions of each day, by price range.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: q15, labels: {example: nexmark}}
spec:
  mode: job
  checkpoint: {interval: 10s}
  sources:
    - name: bids
      generator: {kind: nexmark-bid, rows: 46000}
  steps:
    - compute: {dt: CAST(date_time AS DATE)}
    - aggregate:
        key: [dt]
        emit: updates
        compute:
          bids: count(*)
          low_bids: count(*) FILTER (WHERE price < 10000)
          middle_bids: count(*) FILTER (WHERE price >= 10000 AND price < 1000000)
          high_bids: count(*) FILTER (WHERE price >= 1000000)
          bidders: count(DISTINCT bidder)
          low_bidders: count(DISTINCT bidder) FILTER (WHERE price < 10000)
          middle_bidders: count(DISTINCT bidder) FILTER (WHERE price >= 10000 AND price < 1000000)
          high_bidders: count(DISTINCT bidder) FILTER (WHERE price >= 1000000)
          auctions: count(DISTINCT auction)
          low_auctions: count(DISTINCT auction) FILTER (WHERE price < 10000)
          middle_auctions: count(DISTINCT auction) FILTER (WHERE price >= 10000 AND price < 1000000)
          high_auctions: count(DISTINCT auction) FILTER (WHERE price >= 1000000)
  sink:
    name: out
    file: {path: out/nexmark/q15, format: parquet}
---
apiVersion: etl.router/v1
kind: Test
metadata: {name: distinct}
spec:
  pipeline: q15
  given:
    bids:
      - {auction: 1, bidder: 7, price: 5, date_time: 2015-07-15T00:00:01Z}
      - {auction: 2, bidder: 7, price: 6, date_time: 2015-07-15T00:00:02Z}
      - {auction: 2, bidder: 8, price: 10000, date_time: 2015-07-15T00:00:03Z}
  expect:
    out:
      - {dt: 2015-07-15, bids: 3, low_bids: 2, bidders: 2, low_bidders: 1, auctions: 2, high_auctions: 0}
