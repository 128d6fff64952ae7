-- Nexmark's queries as views, with the columns that ../nexmark/model.rs expects. `$name` stands for one of the first three parts.
-- Queries 23 to 28 are Millpond's own, one for each kind of query over event time.

-- classed
select *, cast(to_timestamp_millis(date_time) as date) as on_day, date_trunc('minute', to_timestamp_millis(date_time)) as in_minute,
    price < 10000 as low, price between 10000 and 999999 as middle, price >= 1000000 as high
from bids
-- lots
select id, item_name, description, initial_bid, reserve, date_time as opened, expires, seller, category, extra as details from auctions
-- offers
select lots.*, price, date_time, bidder, extra from $lots join bids on id = auction and date_time between opened and expires
-- q0
select auction, bidder, price, date_time, extra from bids
-- q1
select auction, bidder, price * 908, date_time, extra from bids
-- q2
select auction, price from bids where auction % 123 = 0
-- q3
select name, city, state, lots.id from $lots join people on seller = people.id where category = 10 and state in ('or', 'id', 'ca')
-- q4
select category, sum(paid) / count(*) from (select category, max(price) as paid from $offers group by id, category) group by category
-- q5
with counts as (
    select auction, window_end, count(*) as n from hop(table bids, descriptor(date_time), interval '2' second, interval '10' second)
    group by auction, window_end
), most as (select window_end, max(n) as n from counts group by window_end)
select auction, n from counts join most using (window_end, n)
-- q6
with sales as (select id, seller, expires, max(price) as paid from $offers group by id, seller, expires),
    latest as (select * from sales qualify row_number() over (partition by seller order by expires desc, id desc) <= 10)
select seller, sum(paid) / count(*) from latest group by seller
-- q7
with slices as (select * from tumble(bids, date_time, interval '10 seconds')),
    highest as (select window_end, max(price) as price from slices group by window_end)
select auction, bidder, price, date_time, extra from slices join highest using (window_end, price)
-- q8
with joined as (select distinct id, name, window_start from tumble(people, date_time, interval '10 seconds')),
    selling as (select distinct seller as id, window_start from tumble(auctions, date_time, interval '10 seconds'))
select id, name, to_unixtime(window_start) * 1000 from joined join selling using (id, window_start)
-- q9
select * from $offers qualify row_number() over (partition by id order by price desc, date_time) = 1
-- q10
select on_day, to_char(in_minute, '%H:%M'), auction, bidder, price, date_time, extra from $classed
-- q11
select bidder, count(*), cast(round(extract(epoch from window_start) * 1000) as bigint), cast(round(extract(epoch from window_end) * 1000) as bigint)
from session(bids, date_time, interval '10 seconds') group by bidder, window_start, window_end
-- q13
select auction, bidder, price, date_time, value from bids join side for system_time as of batch_time() on auction % 10000 = key
-- q14
select case when hours between 8 and 18 then 'dayTime' when hours in (7, 19) then 'otherTime' else 'nightTime' end,
    char_length(extra) - char_length(replace(extra, 'c', '')), auction, bidder, price * 908, date_time, extra
from (select *, extract(hour from in_minute) as hours from $classed) where price * 908 between 1000000001 and 49999999999
-- q15
select on_day,
    count(*), count(*) filter (where low), count(*) filter (where middle), count(*) filter (where high),
    count(distinct bidder), count(distinct bidder) filter (where low), count(distinct bidder) filter (where middle), count(distinct bidder) filter (where high),
    count(distinct auction), count(distinct auction) filter (where low), count(distinct auction) filter (where middle), count(distinct auction) filter (where high)
from $classed group by on_day
-- q16
select channel, on_day, to_char(max(in_minute), '%H:%M'),
    count(*), count(*) filter (where low), count(*) filter (where middle), count(*) filter (where high),
    count(distinct bidder), count(distinct bidder) filter (where low), count(distinct bidder) filter (where middle), count(distinct bidder) filter (where high),
    count(distinct auction), count(distinct auction) filter (where low), count(distinct auction) filter (where middle), count(distinct auction) filter (where high)
from $classed group by channel, on_day
-- q17
select auction, on_day, count(*), count(*) filter (where low), count(*) filter (where middle), count(*) filter (where high),
    min(price), max(price), sum(price) / count(*), sum(price)
from $classed group by auction, on_day
-- q18
select auction, bidder, date_time, price, channel, url, extra
from bids qualify row_number() over (partition by auction, bidder order by date_time desc) = 1
-- q19
select auction, row_number() over (partition by auction order by price desc) as place, price, bidder, channel, url, date_time, extra
from bids qualify place <= 10
-- q20
select lots.*, price, bidder, channel, url, date_time, extra from $lots join bids on id = auction where category = 10
-- q21
select * from (
    select auction, bidder, price, channel,
        case lower(channel) when 'apple' then '0' when 'google' then '1' when 'facebook' then '2' when 'baidu' then '3'
        else nullif(split_part(split_part(url, '&channel_id=', 2), '&', 1), '') end as channel_id
    from bids
) where channel_id is not null
-- q22
select auction, bidder, price, channel, split_part(url, '/', 4), split_part(url, '/', 5), split_part(url, '/', 6) from bids
-- q23
select auction, price, sum(price) over (partition by auction order by date_time range 10000 preceding) from bids
-- q24
select auction, bidder, date_time from bids qualify row_number() over (partition by auction, bidder order by date_time) = 1
-- q25
select auction, price, category from bids join auctions for system_time as of bids.date_time on auction = key
-- q26
select id, category, price from auctions a join bids b on id = auction and b.date_time between a.date_time and a.date_time + 10000
-- q27
select id, reserve from auctions a where not exists (
    select 1 from bids b where id = auction and price >= reserve and b.date_time between a.date_time and a.date_time + 10000)
-- q28
select * from bids match_recognize (
    partition by auction order by date_time, price measures A.price as lowest, C.price as highest
    pattern (A B C) within interval '10' second define B as B.price > A.price, C as C.price > B.price)
