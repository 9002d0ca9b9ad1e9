# The same queries in SQL, and query 6.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: nexmark-sql, labels: {example: nexmark}}
spec:
  mode: job
  laterRuns: separate
  checkpoint: {interval: 10s}
  sources:
    - {name: persons, generator: {kind: nexmark-person, rows: 1000}, eventTime: {column: date_time}}
    - {name: auctions, generator: {kind: nexmark-auction, rows: 3000}, eventTime: {column: date_time}}
    - {name: bids, generator: {kind: nexmark-bid, rows: 46000}, eventTime: {column: date_time}}
    - {name: side, file: {path: examples/nexmark/side.csv}}
  steps:
    - name: q0
      sql: |
        SELECT auction, bidder, price, date_time, extra FROM bids
    - name: q1
      sql: |
        SELECT auction, bidder, 0.908e0 * price AS price, date_time, extra FROM bids
    - name: q2
      sql: |
        SELECT auction, price FROM bids WHERE mod(auction, 123) = 0
    - name: q3
      sql: |
        SELECT p.name, p.city, p.state, a.id FROM auctions a JOIN persons p ON a.seller = p.id
        WHERE a.category = 10 AND p.state IN ('OR', 'ID', 'CA')
    - name: q4
      sql: |
        SELECT category, avg(CAST(winning AS DOUBLE)) AS average FROM (
          SELECT a.category, max(b.price) AS winning FROM auctions a JOIN bids b ON a.id = b.auction
          WHERE b.date_time BETWEEN a.date_time AND a.expires GROUP BY a.id, a.category
        ) GROUP BY category
    - name: q5
      sql: |
        SELECT auction, count(*) AS bids, window_end FROM hop(bids, INTERVAL '10 seconds', INTERVAL '2 seconds')
        GROUP BY auction, window_end QUALIFY rank() OVER (PARTITION BY window_end ORDER BY count(*) DESC) = 1
    - name: q6
      sql: |
        SELECT seller, id, avg(price) OVER (PARTITION BY seller ORDER BY expires, id ROWS 9 PRECEDING) AS average FROM (
          SELECT a.seller, a.id, a.expires, max(b.price) AS price FROM auctions a JOIN bids b ON a.id = b.auction
          WHERE b.date_time BETWEEN a.date_time AND a.expires GROUP BY ALL
        )
    - name: q7
      sql: |
        SELECT auction, bidder, price, date_time, extra FROM tumble(bids, INTERVAL '10 seconds')
        QUALIFY rank() OVER (PARTITION BY window_end ORDER BY price DESC) = 1
    - name: q8
      sql: |
        WITH p AS (SELECT id, name, window_start FROM tumble(persons, INTERVAL '10 seconds') GROUP BY ALL),
          a AS (SELECT seller, window_start FROM tumble(auctions, INTERVAL '10 seconds') GROUP BY ALL)
        SELECT p.* FROM p JOIN a ON p.id = a.seller AND p.window_start = a.window_start
    - name: q9
      sql: |
        SELECT a.*, b.bidder, b.price, b.date_time AS bid_time, b.extra AS bid_extra FROM auctions a JOIN bids b ON a.id = b.auction
        WHERE b.date_time BETWEEN a.date_time AND a.expires
        QUALIFY row_number() OVER (PARTITION BY a.id ORDER BY b.price DESC, b.date_time) = 1
    - name: q10
      sql: |
        SELECT auction, bidder, price, date_time, extra, strftime(date_time, '%Y-%m-%d') AS dt, strftime(date_time, '%H-%M') AS hm FROM bids
    - name: q11
      sql: |
        SELECT bidder, window_start, window_end, count(*) AS bids FROM session(bids, INTERVAL '10 seconds') GROUP BY ALL
    - name: q13
      sql: |
        SELECT auction, bidder, price, date_time, label FROM bids JOIN side ON auction % 100 = slot
    - name: q14
      sql: |
        SELECT auction, bidder, 0.908e0 * price AS price,
          CASE WHEN hour(date_time) >= 8 AND hour(date_time) <= 18 THEN 'dayTime'
               WHEN hour(date_time) <= 6 OR hour(date_time) >= 20 THEN 'nightTime' ELSE 'otherTime' END AS time_of_day,
          date_time, extra, char_length(extra) - char_length(replace(extra, 'c', '')) AS c_count
        FROM bids WHERE 0.908e0 * price > 1000000 AND 0.908e0 * price < 50000000
    - name: q15
      sql: |
        SELECT dt,
          count(*) AS bids,
          count(*) FILTER (WHERE price < 10000) AS low_bids,
          count(*) FILTER (WHERE price >= 10000 AND price < 1000000) AS middle_bids,
          count(*) FILTER (WHERE price >= 1000000) AS high_bids,
          count(DISTINCT bidder) AS bidders,
          count(DISTINCT bidder) FILTER (WHERE price < 10000) AS low_bidders,
          count(DISTINCT bidder) FILTER (WHERE price >= 10000 AND price < 1000000) AS middle_bidders,
          count(DISTINCT bidder) FILTER (WHERE price >= 1000000) AS high_bidders,
          count(DISTINCT auction) AS auctions,
          count(DISTINCT auction) FILTER (WHERE price < 10000) AS low_auctions,
          count(DISTINCT auction) FILTER (WHERE price >= 10000 AND price < 1000000) AS middle_auctions,
          count(DISTINCT auction) FILTER (WHERE price >= 1000000) AS high_auctions
        FROM (SELECT *, CAST(date_time AS DATE) AS dt FROM bids) GROUP BY dt
    - name: q16
      sql: |
        SELECT channel, dt,
          max(date_time) AS latest,
          count(*) AS bids,
          count(*) FILTER (WHERE price < 10000) AS low_bids,
          count(*) FILTER (WHERE price >= 10000 AND price < 1000000) AS middle_bids,
          count(*) FILTER (WHERE price >= 1000000) AS high_bids,
          count(DISTINCT bidder) AS bidders,
          count(DISTINCT bidder) FILTER (WHERE price < 10000) AS low_bidders,
          count(DISTINCT bidder) FILTER (WHERE price >= 10000 AND price < 1000000) AS middle_bidders,
          count(DISTINCT bidder) FILTER (WHERE price >= 1000000) AS high_bidders,
          count(DISTINCT auction) AS auctions,
          count(DISTINCT auction) FILTER (WHERE price < 10000) AS low_auctions,
          count(DISTINCT auction) FILTER (WHERE price >= 10000 AND price < 1000000) AS middle_auctions,
          count(DISTINCT auction) FILTER (WHERE price >= 1000000) AS high_auctions
        FROM (SELECT *, CAST(date_time AS DATE) AS dt FROM bids) GROUP BY channel, dt
    - name: q17
      sql: |
        SELECT auction, dt,
          count(*) AS bids,
          count(*) FILTER (WHERE price < 10000) AS low_bids,
          count(*) FILTER (WHERE price >= 10000 AND price < 1000000) AS middle_bids,
          count(*) FILTER (WHERE price >= 1000000) AS high_bids,
          min(price) AS lowest,
          max(price) AS highest,
          avg(CAST(price AS DOUBLE)) AS average,
          sum(price) AS total
        FROM (SELECT *, CAST(date_time AS DATE) AS dt FROM bids) GROUP BY auction, dt
    - name: q18
      sql: |
        SELECT auction, bidder, price, channel, url, date_time, extra
        FROM (SELECT *, row_number() OVER (PARTITION BY bidder, auction ORDER BY date_time DESC) AS place FROM bids) WHERE place <= 1
    - name: q19
      sql: |
        SELECT * FROM (SELECT *, row_number() OVER (PARTITION BY auction ORDER BY price DESC, date_time) AS place FROM bids) WHERE place <= 10
    - name: q20
      sql: |
        SELECT b.*, item_name, description, initial_bid, reserve, a.date_time AS opened, expires, seller, category, a.extra AS auction_extra
        FROM bids b JOIN auctions a ON b.auction = a.id WHERE category = 10
    - name: q21
      sql: |
        SELECT auction, bidder, price, channel,
          CASE lower(channel) WHEN 'apple' THEN '0' WHEN 'google' THEN '1' WHEN 'facebook' THEN '2' WHEN 'baidu' THEN '3'
            ELSE regexp_match(url, '(&|^)channel_id=([^&]*)')[2] END AS channel_id
        FROM bids
        WHERE lower(channel) IN ('apple', 'google', 'facebook', 'baidu') OR regexp_match(url, '(&|^)channel_id=([^&]*)')[2] <> ''
    - name: q22
      sql: |
        SELECT auction, bidder, price, channel,
          split_part(url, '/', 4) AS dir1, split_part(url, '/', 5) AS dir2, split_part(url, '/', 6) AS dir3
        FROM bids
  sinks:
    - {name: q0, from: q0, file: {path: out/nexmark/sql/q0, format: parquet}}
    - {name: q1, from: q1, file: {path: out/nexmark/sql/q1, format: parquet}}
    - {name: q2, from: q2, file: {path: out/nexmark/sql/q2, format: parquet}}
    - {name: q3, from: q3, file: {path: out/nexmark/sql/q3, format: parquet}}
    - {name: q4, from: q4, file: {path: out/nexmark/sql/q4, format: parquet}}
    - {name: q5, from: q5, file: {path: out/nexmark/sql/q5, format: parquet}}
    - {name: q6, from: q6, file: {path: out/nexmark/sql/q6, format: parquet}}
    - {name: q7, from: q7, file: {path: out/nexmark/sql/q7, format: parquet}}
    - {name: q8, from: q8, file: {path: out/nexmark/sql/q8, format: parquet}}
    - {name: q9, from: q9, file: {path: out/nexmark/sql/q9, format: parquet}}
    - {name: q10, from: q10, file: {path: out/nexmark/sql/q10, format: csv, partitionBy: [dt, hm]}}
    - {name: q11, from: q11, file: {path: out/nexmark/sql/q11, format: parquet}}
    - {name: q13, from: q13, file: {path: out/nexmark/sql/q13, format: parquet}}
    - {name: q14, from: q14, file: {path: out/nexmark/sql/q14, format: parquet}}
    - {name: q15, from: q15, file: {path: out/nexmark/sql/q15, format: parquet}}
    - {name: q16, from: q16, file: {path: out/nexmark/sql/q16, format: parquet}}
    - {name: q17, from: q17, file: {path: out/nexmark/sql/q17, format: parquet}}
    - {name: q18, from: q18, file: {path: out/nexmark/sql/q18, format: parquet}}
    - {name: q19, from: q19, file: {path: out/nexmark/sql/q19, format: parquet}}
    - {name: q20, from: q20, file: {path: out/nexmark/sql/q20, format: parquet}}
    - {name: q21, from: q21, file: {path: out/nexmark/sql/q21, format: parquet}}
    - {name: q22, from: q22, file: {path: out/nexmark/sql/q22, format: parquet}}
---
apiVersion: etl.router/v1
kind: Test
metadata: {name: moving-average}
spec:
  pipeline: nexmark-sql
  given:
    persons:
      - {id: 7, name: Kate, city: Bend, state: OR, date_time: 2015-07-15T00:00:00Z}
    auctions:
      - {id: 1, seller: 7, category: 10, date_time: 2015-07-15T00:00:00Z, expires: 2015-07-15T00:00:05Z, item_name: lamp, description: old, initial_bid: 1, reserve: 2, extra: x}
      - {id: 2, seller: 7, category: 10, date_time: 2015-07-15T00:00:01Z, expires: 2015-07-15T00:00:09Z}
    bids:
      - {auction: 1, bidder: 8, price: 20, date_time: 2015-07-15T00:00:02Z, channel: Apple, url: x, extra: x}
      - {auction: 2, bidder: 8, price: 41, date_time: 2015-07-15T00:00:07Z}
    side:
      - {slot: 1, label: one}
  expect:
    q6:
      - {id: 1, average: 20}
      - {id: 2, average: 30.5}
