-- The answers to examples/nexmark, in DuckDB's SQL. benches/nexmark gives Flink the same text where flink.sql has no other.

-- q0
SELECT auction, bidder, price, date_time, extra FROM bids;

-- q1
SELECT auction, bidder, 0.908e0 * price AS price, date_time, extra FROM bids;

-- q2
SELECT auction, price FROM bids WHERE mod(auction, 123) = 0;

-- q3
SELECT p.name, p.city, p.state, a.id FROM auctions a JOIN persons p ON a.seller = p.id
WHERE a.category = 10 AND p.state IN ('OR', 'ID', 'CA');

-- q4
SELECT category, avg(CAST(winning AS DOUBLE)) AS average FROM (
  SELECT a.category, max(b.price) AS winning FROM auctions a JOIN bids b ON a.id = b.auction
  WHERE b.date_time BETWEEN a.date_time AND a.expires GROUP BY a.id, a.category
) GROUP BY category;

-- q5
SELECT auction, count(*) AS bids, time_bucket(INTERVAL 2 SECOND, date_time) + to_seconds(2 * hop) AS window_end
FROM bids, range(1, 6) hops(hop) GROUP BY auction, window_end
QUALIFY rank() OVER (PARTITION BY window_end ORDER BY count(*) DESC) = 1;

-- q6
SELECT seller, id, avg(price) OVER (PARTITION BY seller ORDER BY expires, id ROWS 9 PRECEDING) AS average FROM (
  SELECT a.seller, a.id, a.expires, max(b.price) AS price FROM auctions a JOIN bids b ON a.id = b.auction
  WHERE b.date_time BETWEEN a.date_time AND a.expires GROUP BY ALL
);

-- q7
SELECT auction, bidder, price, date_time, extra FROM bids
QUALIFY rank() OVER (PARTITION BY time_bucket(INTERVAL 10 SECOND, date_time) ORDER BY price DESC) = 1;

-- q8
SELECT DISTINCT p.id, p.name, time_bucket(INTERVAL 10 SECOND, p.date_time) AS window_start FROM persons p JOIN auctions a
ON p.id = a.seller AND time_bucket(INTERVAL 10 SECOND, p.date_time) = time_bucket(INTERVAL 10 SECOND, a.date_time);

-- q9
SELECT a.*, b.bidder, b.price, b.date_time AS bid_time, b.extra AS bid_extra FROM auctions a JOIN bids b ON a.id = b.auction
WHERE b.date_time BETWEEN a.date_time AND a.expires
QUALIFY row_number() OVER (PARTITION BY a.id ORDER BY b.price DESC, b.date_time) = 1;

-- q10
SELECT auction, bidder, price, date_time, extra, strftime(date_time, '%Y-%m-%d') AS dt, strftime(date_time, '%H-%M') AS hm FROM bids;

-- q11
WITH gaps AS (SELECT *, date_time - lag(date_time) OVER (PARTITION BY bidder ORDER BY date_time) AS gap FROM bids),
numbered AS (SELECT *, count(*) FILTER (gap >= INTERVAL 10 SECOND) OVER (PARTITION BY bidder ORDER BY date_time) AS number FROM gaps)
SELECT bidder, min(date_time) AS window_start, max(date_time) + INTERVAL 10 SECOND AS window_end, count(*) AS bids
FROM numbered GROUP BY bidder, number;

-- q13
SELECT auction, bidder, price, date_time, label FROM bids JOIN side ON auction % 100 = slot;

-- q14
SELECT auction, bidder, 0.908e0 * price AS price,
  CASE WHEN hour(date_time) >= 8 AND hour(date_time) <= 18 THEN 'dayTime'
       WHEN hour(date_time) <= 6 OR hour(date_time) >= 20 THEN 'nightTime' ELSE 'otherTime' END AS time_of_day,
  date_time, extra, char_length(extra) - char_length(replace(extra, 'c', '')) AS c_count
FROM bids WHERE 0.908e0 * price > 1000000 AND 0.908e0 * price < 50000000;

-- q15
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
FROM (SELECT *, CAST(date_time AS DATE) AS dt FROM bids) GROUP BY dt;

-- q16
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
FROM (SELECT *, CAST(date_time AS DATE) AS dt FROM bids) GROUP BY channel, dt;

-- q17
SELECT auction, dt,
  count(*) AS bids,
  count(*) FILTER (WHERE price < 10000) AS low_bids,
  count(*) FILTER (WHERE price >= 10000 AND price < 1000000) AS middle_bids,
  count(*) FILTER (WHERE price >= 1000000) AS high_bids,
  min(price) AS lowest,
  max(price) AS highest,
  avg(CAST(price AS DOUBLE)) AS average,
  sum(price) AS total
FROM (SELECT *, CAST(date_time AS DATE) AS dt FROM bids) GROUP BY auction, dt;

-- q18
SELECT auction, bidder, price, channel, url, date_time, extra
FROM (SELECT *, row_number() OVER (PARTITION BY bidder, auction ORDER BY date_time DESC) AS place FROM bids) WHERE place <= 1;

-- q19
SELECT * FROM (SELECT *, row_number() OVER (PARTITION BY auction ORDER BY price DESC, date_time) AS place FROM bids) WHERE place <= 10;

-- q20
SELECT b.*, item_name, description, initial_bid, reserve, a.date_time AS opened, expires, seller, category, a.extra AS auction_extra
FROM bids b JOIN auctions a ON b.auction = a.id WHERE category = 10;

-- q21
SELECT auction, bidder, price, channel,
  CASE lower(channel) WHEN 'apple' THEN '0' WHEN 'google' THEN '1' WHEN 'facebook' THEN '2' WHEN 'baidu' THEN '3'
    ELSE regexp_extract(url, '(&|^)channel_id=([^&]*)', 2) END AS channel_id
FROM bids
WHERE lower(channel) IN ('apple', 'google', 'facebook', 'baidu') OR regexp_extract(url, '(&|^)channel_id=([^&]*)', 2) <> '';

-- q22
SELECT auction, bidder, price, channel,
  split_part(url, '/', 4) AS dir1, split_part(url, '/', 5) AS dir2, split_part(url, '/', 6) AS dir3
FROM bids;
