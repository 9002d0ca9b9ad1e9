# Nexmark query 8: the persons who opened an auction in the 10 s in which they registered.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: q8, labels: {example: nexmark}}
spec:
  mode: job
  checkpoint: {interval: 10s}
  sources:
    - name: persons
      generator: {kind: nexmark-person, rows: 1000}
      eventTime: {column: date_time, allowedLateness: 4s, late: dlq}
    - name: auctions
      generator: {kind: nexmark-auction, rows: 3000}
      eventTime: {column: date_time, allowedLateness: 4s, late: dlq}
  steps:
    - name: sellers
      from: auctions
      aggregate: {key: [seller], window: {size: 10s}, compute: {opened: count(*)}}
    - from: persons
      aggregate: {key: [id, name], window: {size: 10s}, compute: {registered: count(*)}}
    - join: {with: sellers, on: {id: seller, window_end: window_end}, select: [opened]}
    - select: [id, name, window_start]
  sink:
    name: out
    file: {path: out/nexmark/q8, format: parquet}
---
apiVersion: etl.router/v1
kind: Test
metadata: {name: same-window}
spec:
  pipeline: q8
  given:
    persons:
      - {id: 7, name: Kate, date_time: 2015-07-15T00:00:01Z}
      - {id: 8, name: Paul, date_time: 2015-07-15T00:00:09Z}
    auctions:
      - {seller: 7, date_time: 2015-07-15T00:00:02Z}
      - {seller: 7, date_time: 2015-07-15T00:00:03Z}
      - {seller: 8, date_time: 2015-07-15T00:00:10Z}
  expect:
    out:
      - {id: 7, name: Kate, window_start: 2015-07-15T00:00:00Z}
