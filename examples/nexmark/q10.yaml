# Nexmark query 10: writes all bids to files, in a folder for each minute.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: q10, labels: {example: nexmark}}
spec:
  mode: job
  checkpoint: {interval: 10s}
  sources:
    - name: bids
      generator: {kind: nexmark-bid, rows: 46000}
  steps:
    - select: [auction, bidder, price, date_time, extra]
    - compute:
        dt: to_char(date_time, '%Y-%m-%d')
        hm: to_char(date_time, '%H-%M')
  sink:
    name: out
    file: {path: out/nexmark/q10, format: csv, partitionBy: [dt, hm]}
---
apiVersion: etl.router/v1
kind: Test
metadata: {name: folders}
spec:
  pipeline: q10
  given:
    bids:
      - {auction: 1, bidder: 7, price: 500, date_time: 2015-07-15T01:02:05Z, extra: x}
  expect:
    out:
      - {auction: 1, dt: 2015-07-15, hm: 01-02}
