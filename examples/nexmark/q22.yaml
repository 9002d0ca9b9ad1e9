# Nexmark query 22: the first three parts of the path of the URL.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: q22, labels: {example: nexmark}}
spec:
  mode: job
  checkpoint: {interval: 10s}
  sources:
    - name: bids
      generator: {kind: nexmark-bid, rows: 46000}
  steps:
    - sql: >-
        SELECT auction, bidder, price, channel,
          split_part(url, '/', 4) AS dir1, split_part(url, '/', 5) AS dir2, split_part(url, '/', 6) AS dir3
        FROM input
  sink:
    name: out
    file: {path: out/nexmark/q22, format: parquet}
---
apiVersion: etl.router/v1
kind: Test
metadata: {name: parts}
spec:
  pipeline: q22
  given:
    bids:
      - {auction: 1, bidder: 7, price: 5, channel: Apple, url: "https://example.com/a/b/c/item.htm"}
  expect:
    out:
      - {dir1: a, dir2: b, dir3: c}
