-- Nexmark's queries for Flink, with the columns that ../nexmark/model.rs expects.

CREATE TABLE events (
    Person ROW<id BIGINT, name STRING, email_address STRING, credit_card STRING, city STRING, state STRING, date_time BIGINT, extra STRING>,
    Auction ROW<id BIGINT, item_name STRING, description STRING, initial_bid BIGINT, reserve BIGINT, date_time BIGINT, expires BIGINT,
        seller BIGINT, category BIGINT, extra STRING>,
    Bid ROW<auction BIGINT, bidder BIGINT, price BIGINT, channel STRING, url STRING, date_time BIGINT, extra STRING>,
    ts AS TO_TIMESTAMP_LTZ(CASE WHEN Bid IS NOT NULL THEN Bid.date_time WHEN Auction IS NOT NULL THEN Auction.date_time ELSE Person.date_time END, 3),
    WATERMARK FOR ts AS ts - INTERVAL '4' SECOND
) WITH (
    'connector' = 'kafka', 'topic' = '$TOPIC', 'format' = 'json', 'properties.bootstrap.servers' = '$BROKERS',
    'properties.isolation.level' = 'read_committed', 'scan.startup.mode' = 'earliest-offset', 'scan.bounded.mode' = 'latest-offset'
);
CREATE VIEW people AS SELECT Person.id, Person.name, Person.city, Person.state, ts FROM events WHERE Person IS NOT NULL;
CREATE VIEW auctions AS SELECT Auction.id, Auction.item_name, Auction.description, Auction.initial_bid, Auction.reserve,
    Auction.date_time AS opened, Auction.expires, Auction.seller, Auction.category, Auction.extra AS details, ts
FROM events WHERE Auction IS NOT NULL;
CREATE VIEW bids AS SELECT Bid.auction, Bid.bidder, Bid.price, Bid.channel, Bid.url, Bid.date_time AS made, Bid.extra, ts
FROM events WHERE Bid IS NOT NULL;
CREATE VIEW versions AS SELECT id, category, ts
FROM (SELECT id, category, ts, ROW_NUMBER() OVER (PARTITION BY id ORDER BY ts DESC) AS place FROM auctions) WHERE place = 1;
CREATE VIEW arrivals AS SELECT bidder, PROCTIME() AS arrived FROM bids;
CREATE VIEW classed AS SELECT *, DATE_FORMAT(ts, 'yyyy-MM-dd') AS on_day, DATE_FORMAT(ts, 'HH:mm') AS in_minute,
    price < 10000 AS low, price BETWEEN 10000 AND 999999 AS middle, price >= 1000000 AS high
FROM bids;
CREATE VIEW offers AS SELECT id, item_name, description, initial_bid, reserve, opened, expires, seller, category, details, price, made, bidder, extra
FROM auctions JOIN bids ON id = auction AND made BETWEEN opened AND expires;

-- q0
SELECT auction, bidder, price, made, extra FROM bids;
-- q1
SELECT auction, bidder, price * 908, made, extra FROM bids;
-- q2
SELECT auction, price FROM bids WHERE auction % 123 = 0;
-- q3
SELECT name, city, state, auctions.id FROM auctions JOIN people ON seller = people.id WHERE category = 10 AND state IN ('or', 'id', 'ca');
-- q4
WITH sales AS (SELECT category, MAX(price) AS paid FROM offers GROUP BY id, category)
SELECT category, AVG(paid) FROM sales GROUP BY category;
-- q5
WITH counts AS (
    SELECT auction, window_start, window_end, COUNT(*) AS n FROM HOP(TABLE bids, DESCRIPTOR(ts), INTERVAL '2' SECOND, INTERVAL '10' SECOND)
    GROUP BY auction, window_start, window_end
), most AS (SELECT window_start, window_end, MAX(n) AS n FROM counts GROUP BY window_start, window_end)
SELECT auction, n FROM counts JOIN most USING (window_start, window_end, n);
-- q7
WITH slices AS (SELECT * FROM TUMBLE(TABLE bids, DESCRIPTOR(ts), INTERVAL '10' SECOND)),
    highest AS (SELECT window_start, window_end, MAX(price) AS price FROM slices GROUP BY window_start, window_end)
SELECT auction, bidder, price, made, extra FROM slices JOIN highest USING (window_start, window_end, price);
-- q8
WITH joined AS (SELECT DISTINCT id, name, window_start, window_end FROM TUMBLE(TABLE people, DESCRIPTOR(ts), INTERVAL '10' SECOND)),
    selling AS (SELECT DISTINCT seller AS id, window_start, window_end FROM TUMBLE(TABLE auctions, DESCRIPTOR(ts), INTERVAL '10' SECOND))
SELECT id, name, window_start FROM joined JOIN selling USING (id, window_start, window_end);
-- q9
SELECT id, item_name, description, initial_bid, reserve, opened, expires, seller, category, details, price, made, bidder, extra
FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY id ORDER BY price DESC, made) AS place FROM offers) WHERE place = 1;
-- q10
SELECT on_day, in_minute, auction, bidder, price, made, extra FROM classed;
-- q11
SELECT bidder, COUNT(*), SESSION_START(ts, INTERVAL '10' SECOND), SESSION_END(ts, INTERVAL '10' SECOND)
FROM bids GROUP BY bidder, SESSION(ts, INTERVAL '10' SECOND);
-- q12
SELECT bidder, COUNT(*) FROM TUMBLE(TABLE arrivals, DESCRIPTOR(arrived), INTERVAL '10' SECOND) GROUP BY bidder, window_start, window_end;
-- q13
SELECT auction, bidder, price, made, side_value(auction % 10000) FROM bids;
-- q14
SELECT CASE WHEN HOUR(ts) BETWEEN 8 AND 18 THEN 'dayTime' WHEN HOUR(ts) IN (7, 19) THEN 'otherTime' ELSE 'nightTime' END,
    CHAR_LENGTH(extra) - CHAR_LENGTH(REPLACE(extra, 'c', '')), auction, bidder, price * 908, made, extra
FROM bids WHERE price * 908 BETWEEN 1000000001 AND 49999999999;
-- q15
SELECT on_day,
    COUNT(*), COUNT(*) FILTER (WHERE low), COUNT(*) FILTER (WHERE middle), COUNT(*) FILTER (WHERE high),
    COUNT(DISTINCT bidder), COUNT(DISTINCT bidder) FILTER (WHERE low), COUNT(DISTINCT bidder) FILTER (WHERE middle), COUNT(DISTINCT bidder) FILTER (WHERE high),
    COUNT(DISTINCT auction), COUNT(DISTINCT auction) FILTER (WHERE low), COUNT(DISTINCT auction) FILTER (WHERE middle), COUNT(DISTINCT auction) FILTER (WHERE high)
FROM classed GROUP BY on_day;
-- q16
SELECT channel, on_day, MAX(in_minute),
    COUNT(*), COUNT(*) FILTER (WHERE low), COUNT(*) FILTER (WHERE middle), COUNT(*) FILTER (WHERE high),
    COUNT(DISTINCT bidder), COUNT(DISTINCT bidder) FILTER (WHERE low), COUNT(DISTINCT bidder) FILTER (WHERE middle), COUNT(DISTINCT bidder) FILTER (WHERE high),
    COUNT(DISTINCT auction), COUNT(DISTINCT auction) FILTER (WHERE low), COUNT(DISTINCT auction) FILTER (WHERE middle), COUNT(DISTINCT auction) FILTER (WHERE high)
FROM classed GROUP BY channel, on_day;
-- q17
SELECT auction, on_day, COUNT(*), COUNT(*) FILTER (WHERE low), COUNT(*) FILTER (WHERE middle), COUNT(*) FILTER (WHERE high),
    MIN(price), MAX(price), AVG(price), SUM(price)
FROM classed GROUP BY auction, on_day;
-- q18
SELECT auction, bidder, made, price, channel, url, extra
FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY auction, bidder ORDER BY ts DESC) AS place FROM bids) WHERE place = 1;
-- q19
SELECT auction, ROW_NUMBER() OVER (PARTITION BY auction ORDER BY price DESC) AS place, price, bidder, channel, url, made, extra
FROM bids QUALIFY place <= 10;
-- q20
SELECT id, item_name, description, initial_bid, reserve, opened, expires, seller, category, details, price, bidder, channel, url, made, extra
FROM auctions JOIN bids ON id = auction WHERE category = 10;
-- q21
SELECT * FROM (
    SELECT auction, bidder, price, channel,
        CASE LOWER(channel) WHEN 'apple' THEN '0' WHEN 'google' THEN '1' WHEN 'facebook' THEN '2' WHEN 'baidu' THEN '3'
        ELSE SPLIT_INDEX(SPLIT_INDEX(url, '&channel_id=', 1), '&', 0) END AS channel_id
    FROM bids
) WHERE channel_id IS NOT NULL;
-- q22
SELECT auction, bidder, price, channel, SPLIT_INDEX(url, '/', 3), SPLIT_INDEX(url, '/', 4), SPLIT_INDEX(url, '/', 5) FROM bids;
-- q23
SELECT auction, price, SUM(price) OVER (PARTITION BY auction ORDER BY ts RANGE INTERVAL '10' SECOND PRECEDING) FROM bids;
-- q24
SELECT auction, bidder, made FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY auction, bidder ORDER BY ts) AS place FROM bids) WHERE place = 1;
-- q25
SELECT auction, price, category FROM bids JOIN versions FOR SYSTEM_TIME AS OF bids.ts ON auction = id;
-- q26
SELECT id, category, price FROM auctions a JOIN bids b ON id = auction AND b.ts BETWEEN a.ts AND a.ts + INTERVAL '10' SECOND;
-- q27
SELECT id, reserve FROM auctions a LEFT JOIN bids b ON id = auction AND price >= reserve AND b.ts BETWEEN a.ts AND a.ts + INTERVAL '10' SECOND
WHERE price IS NULL;
-- q28
SELECT * FROM (SELECT auction, price, ts FROM bids) MATCH_RECOGNIZE (
    PARTITION BY auction ORDER BY ts, price MEASURES A.price AS lowest, C.price AS highest AFTER MATCH SKIP PAST LAST ROW
    PATTERN (A B C) WITHIN INTERVAL '10' SECOND DEFINE B AS B.price > A.price, C AS C.price > B.price
);
