# Nexmark query 3: who sells in category 10 in three states? A seller has registered at most 50 s before the auction.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: q3, labels: {example: nexmark}}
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
    - {name: locals, from: persons, filter: "state IN ('OR', 'ID', 'CA')"}
    - {from: auctions, filter: category = 10}
    - join: {with: locals, on: {seller: id}, within: 1m, select: [name, city, state]}
    - select: [name, city, state, id]
  sink:
    name: out
    file: {path: out/nexmark/q3, format: parquet}
---
apiVersion: etl.router/v1
kind: Test
metadata: {name: local-sellers}
spec:
  pipeline: q3
  given:
    persons:
      - {id: 7, name: Kate, city: Bend, state: OR, date_time: 2015-07-15T00:00:00Z}
      - {id: 8, name: Paul, city: Kent, state: WA, date_time: 2015-07-15T00:00:01Z}
    auctions:
      - {id: 1, seller: 7, category: 10, date_time: 2015-07-15T00:00:02Z}
      - {id: 2, seller: 7, category: 11, date_time: 2015-07-15T00:00:03Z}
      - {id: 3, seller: 8, category: 10, date_time: 2015-07-15T00:00:04Z}
  expect:
    out:
      - {name: Kate, id: 1}
