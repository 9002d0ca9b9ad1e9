# Nexmark query 14: a filter and several computed columns.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: q14, labels: {example: nexmark}}
spec:
  mode: job
  checkpoint: {interval: 10s}
  sources:
    - name: bids
      generator: {kind: nexmark-bid, rows: 46000}
  steps:
    - sql: >-
        SELECT auction, bidder, 0.908e0 * price AS price,
          CASE WHEN extract(hour FROM date_time) BETWEEN 8 AND 18 THEN 'dayTime'
               WHEN extract(hour FROM date_time) NOT BETWEEN 7 AND 19 THEN 'nightTime'
               ELSE 'otherTime' END AS time_of_day,
          date_time, extra, length(extra) - length(replace(extra, 'c', '')) AS c_count
        FROM input WHERE 0.908e0 * price > 1000000 AND 0.908e0 * price < 50000000
  sink:
    name: out
    file: {path: out/nexmark/q14, format: parquet}
---
apiVersion: etl.router/v1
kind: Test
metadata: {name: times-of-day}
spec:
  pipeline: q14
  given:
    bids:
      - {auction: 1, bidder: 7, price: 2000000, date_time: 2015-07-15T00:00:00Z, extra: cocoa}
      - {auction: 2, bidder: 7, price: 2000000, date_time: 2015-07-15T07:00:00Z, extra: x}
      - {auction: 3, bidder: 7, price: 2000000, date_time: 2015-07-15T08:00:00Z, extra: c}
      - {auction: 4, bidder: 7, price: 5, date_time: 2015-07-15T08:00:00Z, extra: x}
  expect:
    out:
      - {auction: 1, time_of_day: nightTime, c_count: 2}
      - {auction: 2, time_of_day: otherTime, c_count: 0}
      - {auction: 3, time_of_day: dayTime, c_count: 1}
