//! The final table of each query, computed with plain loops over all events, and the comparison with it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use chrono::DateTime;
use nexmark::event::{Auction, Bid, Event};
use serde_json::{Value, json};

use super::Failure;

/// Fails unless `rows` give the right table. A later row replaces an earlier one with its key.
pub(crate) fn check(system: &str, query: u8, events: &[Event], rows: Vec<Value>) -> Result<(), Failure> {
    let (found, wanted) = (table(query, rows), table(query, answer(query, events)));
    if found == wanted && !wanted.is_empty() {
        return Ok(());
    }
    let (difference, found, wanted) = (found.iter().zip(&wanted).find(|(a, b)| a != b), found.len(), wanted.len());
    Err(format!(
        "{system} has {found} rows for query {query}, and {wanted} are right. First difference: {difference:?}"
    )
    .into())
}

fn flat(row: Value) -> Vec<String> {
    if let Value::Array(parts) = row { parts.into_iter().flat_map(flat).collect() } else { vec![row.to_string()] }
}

fn table(query: u8, rows: Vec<Value>) -> Vec<Vec<String>> {
    // Further columns depend on which of two equal bids arrives first.
    let (key, columns) = match query {
        4 | 6 | 15 => (1, usize::MAX),
        9 => (1, 12),
        16 | 17 => (2, usize::MAX),
        18 | 19 => (2, 3),
        _ => (0, usize::MAX),
    };
    let mut rows: Vec<Vec<_>> = rows.into_iter().map(|row| flat(row).into_iter().take(columns).collect()).collect();
    if query == 12 {
        // Its windows depend on the clock, so only each bidder's sum is known.
        rows = rows.iter().flat_map(|row| vec![row[..1].to_vec(); row[1].parse().unwrap_or(0)]).collect();
    } else if key > 0 {
        rows = grouped(rows, |row| row[..key].to_vec()).into_values().filter_map(|mut rows| rows.pop()).collect();
    }
    rows.sort_unstable();
    rows
}

fn grouped<T, K: Ord>(values: impl IntoIterator<Item = T>, key: impl Fn(&T) -> K) -> BTreeMap<K, Vec<T>> {
    let mut groups = BTreeMap::<K, Vec<T>>::new();
    values.into_iter().for_each(|value| groups.entry(key(&value)).or_default().push(value));
    groups
}

/// Returns a part of a text like `2024-10-03 23:59:50`.
fn time(bid: &Bid, part: std::ops::Range<usize>) -> String {
    DateTime::from_timestamp_millis(bid.date_time.cast_signed()).unwrap_or_default().to_string()[part].into()
}

fn short(b: &Bid, rate: usize) -> Value {
    json!([b.auction, b.bidder, b.price * rate, b.date_time, b.extra])
}

fn whole(a: &Auction) -> Value {
    json!([
        a.id,
        a.item_name,
        a.description,
        a.initial_bid,
        a.reserve,
        a.date_time,
        a.expires,
        a.seller,
        a.category,
        a.extra
    ])
}

/// Counts bids, bidders and auctions in each range of prices.
fn counts(bids: &[&Bid]) -> [[usize; 4]; 3] {
    [0, 1, 2].map(|kind| {
        [0..usize::MAX, 0..10_000, 10_000..1_000_000, 1_000_000..usize::MAX].map(|prices| {
            let bids = bids.iter().filter(|b| prices.contains(&b.price)).enumerate();
            bids.map(|(n, b)| [n, b.bidder, b.auction][kind]).collect::<BTreeSet<_>>().len()
        })
    })
}

fn answer(query: u8, events: &[Event]) -> Vec<Value> {
    let (mut people, mut auctions, mut bids) = (BTreeMap::new(), BTreeMap::new(), Vec::new());
    for event in events {
        match event {
            Event::Person(person) => _ = people.insert(person.id, person),
            Event::Auction(auction) => _ = auctions.insert(auction.id, auction),
            Event::Bid(bid) => bids.push(bid),
        }
    }
    let of_auction = grouped(bids.iter().copied(), |b| b.auction);
    let sellers = auctions.values().filter_map(|a| Some((*a, *people.get(&a.seller)?)));
    let sales = auctions.values().filter_map(|a| {
        let valid = of_auction.get(&a.id)?.iter().filter(|b| a.date_time <= b.date_time && b.date_time <= a.expires);
        Some((*a, *valid.min_by_key(|b| Reverse(b.price))?))
    });
    let mean = |sales: &[(&Auction, &Bid)]| sales.iter().map(|(_, b)| b.price).sum::<usize>() / sales.len();
    let (bids, mut rows) = (bids.into_iter(), Vec::new());
    match query {
        0 => rows.extend(bids.map(|b| short(b, 1))),
        1 => rows.extend(bids.map(|b| short(b, 908))),
        2 => rows.extend(bids.filter(|b| b.auction % 123 == 0).map(|b| json!([b.auction, b.price]))),
        3 => {
            let local = sellers.filter(|(a, p)| a.category == 10 && matches!(&*p.state, "or" | "id" | "ca"));
            rows.extend(local.map(|(a, p)| json!([p.name, p.city, p.state, a.id])));
        }
        4 => rows
            .extend(grouped(sales, |(a, _)| a.category).iter().map(|(category, sales)| json!([category, mean(sales)]))),
        5 => {
            let windows = bids.flat_map(|b| (0..5).map(move |later| (b.date_time / 2000 + later, b.auction)));
            for window in grouped(windows, |bid| bid.0).into_values() {
                let by_count = grouped(grouped(window, |bid| bid.1), |(_, bids)| Reverse(bids.len()));
                rows.extend(by_count.values().take(1).flatten().map(|(auction, bids)| json!([auction, bids.len()])));
            }
        }
        6 => {
            for (seller, mut sales) in grouped(sales, |(a, _)| a.seller) {
                sales.sort_by_key(|(a, _)| a.expires);
                rows.push(json!([seller, mean(&sales[sales.len().saturating_sub(10)..])]));
            }
        }
        7 => {
            for window in grouped(bids, |b| b.date_time / 10_000).into_values() {
                rows.extend(grouped(window, |b| Reverse(b.price)).values().take(1).flatten().map(|b| short(b, 1)));
            }
        }
        8 => {
            let new = sellers.filter(|(a, p)| a.date_time / 10_000 == p.date_time / 10_000);
            rows.extend(
                grouped(new, |(_, p)| (p.id, p.name.clone(), p.date_time / 10_000 * 10_000))
                    .keys()
                    .map(|row| json!(row)),
            );
        }
        9 => rows.extend(sales.map(|(a, b)| json!([whole(a), b.price, b.date_time]))),
        10 => rows.extend(bids.map(|b| json!([time(b, 0..10), time(b, 11..16), short(b, 1)]))),
        11 => {
            for (bidder, bids) in grouped(bids, |b| b.bidder) {
                let sessions = bids.chunk_by(|a, b| b.date_time - a.date_time < 10_000);
                rows.extend(
                    sessions.map(|s| json!([bidder, s.len(), s[0].date_time, s[s.len() - 1].date_time + 10_000])),
                );
            }
        }
        12 => rows.extend(bids.map(|b| json!([b.bidder, 1]))),
        13 => rows
            .extend(bids.map(|b| json!([b.auction, b.bidder, b.price, b.date_time, (b.auction % 10_000).to_string()]))),
        14 => {
            for b in bids.filter(|b| b.price as f64 * 0.908 > 1e6 && b.price as f64 * 0.908 < 5e7) {
                let kinds = [
                    ("06", "nightTime"),
                    ("07", "otherTime"),
                    ("18", "dayTime"),
                    ("19", "otherTime"),
                    ("23", "nightTime"),
                ];
                let kind = kinds.iter().find(|(last, _)| *time(b, 11..13) <= **last).map(|kind| kind.1);
                rows.push(json!([kind, b.extra.split('c').count() - 1, short(b, 908)]));
            }
        }
        15 => rows.extend(grouped(bids, |b| time(b, 0..10)).iter().map(|(day, bids)| json!([day, counts(bids)]))),
        16 => {
            for (key, bids) in grouped(bids, |b| (b.channel.clone(), time(b, 0..10))) {
                rows.push(json!([key, time(bids[bids.len() - 1], 11..16), counts(&bids)]));
            }
        }
        17 => {
            for (key, bids) in grouped(bids, |b| (b.auction, time(b, 0..10))) {
                let prices = || bids.iter().map(|b| b.price);
                let sum: usize = prices().sum();
                rows.push(json!([key, counts(&bids)[0], prices().min(), prices().max(), sum / bids.len(), sum]));
            }
        }
        18 => rows.extend(bids.map(|b| json!([b.auction, b.bidder, b.date_time]))),
        19 => {
            for (auction, mut bids) in of_auction.clone() {
                bids.sort_by_key(|b| Reverse(b.price));
                rows.extend((1..=10).zip(bids).map(|(rank, b)| json!([auction, rank, b.price])));
            }
        }
        20 => rows.extend(bids.filter_map(|b| {
            let auction = auctions.get(&b.auction).filter(|a| a.category == 10)?;
            Some(json!([whole(auction), b.price, b.bidder, b.channel, b.url, b.date_time, b.extra]))
        })),
        21 => rows.extend(bids.filter_map(|b| {
            let known = BTreeMap::from([("Apple", "0"), ("Google", "1"), ("Facebook", "2"), ("Baidu", "3")]);
            let id = known.get(&*b.channel).copied().or(b.url.split("&channel_id=").nth(1))?;
            Some(json!([b.auction, b.bidder, b.price, b.channel, id]))
        })),
        22 => rows.extend(
            bids.map(|b| json!([b.auction, b.bidder, b.price, b.channel, b.url.split('/').collect::<Vec<_>>()[3..6]])),
        ),
        _ => {
            of_auction.into_iter().for_each(|(id, bids)| rows.extend(by_time(query, auctions.get(&id).copied(), bids)))
        }
    }
    if query == 27 {
        let sold = BTreeSet::from_iter(rows.drain(..).filter_map(|id| id.as_u64()));
        rows.extend(auctions.values().filter(|a| !sold.contains(&(a.id as u64))).map(|a| json!([a.id, a.reserve])));
    }
    rows
}

/// Returns the rows of the queries from 23 on for the bids of one auction. For query 27, that is its id if a bid has met the reserve.
fn by_time(query: u8, auction: Option<&Auction>, mut bids: Vec<&Bid>) -> Vec<Value> {
    bids.sort_by_key(|b| (b.date_time, b.price));
    let is_within = |from_ms: u64, to_ms: u64| (from_ms..=from_ms + 10_000).contains(&to_ms);
    let pairs = bids.iter().filter_map(|b| Some((auction.filter(|a| a.date_time <= b.date_time)?, *b)));
    let soon = pairs.clone().filter(|(a, b)| is_within(a.date_time, b.date_time));
    match query {
        23 => {
            let sum = |b: &Bid| {
                bids.iter().filter(|of| is_within(of.date_time, b.date_time)).map(|of| of.price).sum::<usize>()
            };
            bids.iter().map(|b| json!([b.auction, b.price, sum(b)])).collect()
        }
        24 => grouped(bids, |b| b.bidder)
            .values()
            .map(|of| json!([of[0].auction, of[0].bidder, of[0].date_time]))
            .collect(),
        25 => pairs.map(|(a, b)| json!([a.id, b.price, a.category])).collect(),
        26 => soon.map(|(a, b)| json!([a.id, a.category, b.price])).collect(),
        27 => soon.filter(|(a, b)| b.price >= a.reserve).map(|(a, _)| json!(a.id)).collect(),
        _ => {
            let (mut rest, mut rows) = (&bids[..], Vec::new());
            while let [a, b, c, ..] = rest {
                let fits = a.price < b.price && b.price < c.price && c.date_time - a.date_time < 10_000;
                rows.extend(fits.then(|| json!([a.auction, a.price, c.price])));
                rest = &rest[if fits { 3 } else { 1 }..];
            }
            rows
        }
    }
}
