"""Makes the tables of events.toml and clicks.toml: `FOLDER SCALE`. Scale 1 has 5 million events with skewed keys and long text."""

import os
import sys

import duckdb

os.makedirs(sys.argv[1])
os.chdir(sys.argv[1])
events = int(5_000_000 * float(sys.argv[2]))
users, pages = events // 10, events // 25
duckdb.execute(f"""
CREATE MACRO even(i, salt, n) AS (hash(i * 64 + salt) % n)::BIGINT;
CREATE MACRO skewed(i, salt, n) AS floor(pow(even(i, salt, 1000000007) / 1000000007, 4) * n)::BIGINT;
CREATE MACRO word(n) AS ['garden', 'kitchen', 'Travel', 'books', 'music', 'Sport', 'toys', 'office', 'café', 'tools', 'shoes'][1 + n % 11];
CREATE MACRO url_of(n) AS 'https://www.' || word(n // 7) || n % 300 || '.example.com/' || word(n) || '/' || substr(md5(n::TEXT), 1, 8 + n % 24) || '?page=' || n;
CREATE MACRO time_of(i) AS TIMESTAMP '2026-03-01' + to_milliseconds(i * 500 + even(i, 0, 500));
COPY (SELECT i AS id, time_of(i) AS time, skewed(i, 1, {users}) AS user_id, md5((user_id * 8 + i * 8 // {events})::TEXT) AS session,
    ['view', 'click', 'scroll', 'search', 'cart', 'purchase'][1 + skewed(i, 2, 6)] AS kind, skewed(i, 3, 200)::INTEGER AS region,
    url_of(skewed(i, 4, {pages})) AS url, 'Mozilla/5.0 (' || word(user_id) || '; rv:' || user_id % 90 || ') Gecko/20100101 Browser/' || user_id % 7 AS agent,
    if(even(i, 5, 7) = 0, word(even(i, 6, 11)) || ' for ' || word(even(i, 7, 11)) || ' ' || skewed(i, 8, 5000), '') AS phrase,
    if(even(i, 9, 10) > 0, skewed(i, 10, 10000000) / 1000, NULL) AS amount, skewed(i, 11, 60000)::INTEGER AS duration,
    json_object('device', json_object('os', word(user_id), 'width', 320 + user_id % 1600), 'tags', [word(i), word(i // 3)],
        'campaign', 'spring-' || skewed(i, 12, 500), 'score', even(i, 13, 1000) / 10)::TEXT AS details
    FROM range({events}) t(i)) TO 'events.parquet';
COPY (SELECT i AS user_id, 'user' || i || '@' || word(i) || '.example.org' AS email, word(even(i, 1, 11)) AS segment
    FROM range({users}) t(i) WHERE even(i, 2, 10) > 0) TO 'users.parquet';
COPY (SELECT url_of(i) AS url, word(i) || ' ' || i AS title, word(i // 5) AS topic FROM range({pages}) t(i) WHERE even(i, 3, 5) > 0) TO 'pages.parquet';
COPY (SELECT even(i, 4, 200)::INTEGER AS region, time_of(i * 25) AS time, even(i, 5, 1000) / 500 AS rate FROM range({pages}) t(i)) TO 'rates.parquet';
SET threads = 1;
COPY (SELECT id, time, user_id, kind, amount FROM 'events.parquet') TO 'small_files' (FORMAT parquet, ROW_GROUP_SIZE 2048, ROW_GROUPS_PER_FILE 1);
""")
