# Nexmark query 21: the id of the channel, from its name or from the URL.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: q21, labels: {example: nexmark}}
spec:
  mode: job
  checkpoint: {interval: 10s}
  sources:
    - name: bids
      generator: {kind: nexmark-bid, rows: 46000}
  steps:
    - sql: >-
        SELECT auction, bidder, price, channel,
          CASE lower(channel) WHEN 'apple' THEN '0' WHEN 'google' THEN '1' WHEN 'facebook' THEN '2' WHEN 'baidu' THEN '3'
            ELSE regexp_match(url, '(&|^)channel_id=([^&]*)')[2] END AS channel_id
        FROM input
        WHERE lower(channel) IN ('apple', 'google', 'facebook', 'baidu') OR regexp_like(url, '(&|^)channel_id=')
  sink:
    name: out
    file: {path: out/nexmark/q21, format: parquet}
---
apiVersion: etl.router/v1
kind: Test
metadata: {name: ids}
spec:
  pipeline: q21
  given:
    bids:
      - {auction: 1, bidder: 7, price: 5, channel: Google, url: /item}
      - {auction: 2, bidder: 7, price: 5, channel: other, url: "/item?a=1&channel_id=42"}
      - {auction: 3, bidder: 7, price: 5, channel: other, url: /item}
  expect:
    out:
      - {auction: 1, channel_id: "1"}
      - {auction: 2, channel_id: "42"}
