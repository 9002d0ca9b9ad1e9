# Nexmark query 16: bids, bidders and auctions of each channel and day, by price range.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: q16, labels: {example: nexmark}}
spec:
  mode: job
  checkpoint: {interval: 10s}
  sources:
    - name: bids
      generator: {kind: nexmark-bid, rows: 46000}
  steps:
    - compute: {dt: CAST(date_time AS DATE)}
    - aggregate:
        key: [channel, dt]
        emit: updates
        compute:
          latest: max(date_time)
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
    file: {path: out/nexmark/q16, format: parquet}
---
apiVersion: etl.router/v1
kind: Test
metadata: {name: channels}
spec:
  pipeline: q16
  given:
    bids:
      - {channel: Apple, auction: 1, bidder: 7, price: 5, date_time: 2015-07-15T00:00:01Z}
      - {channel: Baidu, auction: 1, bidder: 7, price: 6, date_time: 2015-07-15T00:00:02Z}
      - {channel: Apple, auction: 2, bidder: 7, price: 1000000, date_time: 2015-07-15T00:00:03Z}
  expect:
    out:
      - {channel: Apple, latest: 2015-07-15T00:00:03Z, bids: 2, bidders: 1, high_auctions: 1}
      - {channel: Baidu, latest: 2015-07-15T00:00:02Z, bids: 1, bidders: 1, high_auctions: 0}
