//! Queries 0 to 22. Times are in ms. A query that updates its rows puts their keys first.

use std::cmp::{Ordering, Reverse};
use std::collections::HashMap;
use std::ops::RangeInclusive;

use chrono::DateTime;
use millpond::event::{EventStream, Watermarks};
use millpond::prelude::*;
use millpond::rdd::{Key, Value};
use nexmark::event::{Auction, Bid, Event};
use serde::{Deserialize, Serialize};

use crate::output::Output;

type Events<'g> = DStream<'g, Event>;

pub(crate) fn all() -> impl Iterator<Item = u8> {
    0..=22
}

/// Adds a query to the graph. `interval` is that of the batches.
pub(crate) fn describe(query: u8, events: Events<'_>, interval: Duration, out: &Output) {
    match query {
        0 => out.take(events.flat_map(bid).map(short)),
        1 => out.take(events.flat_map(bid).map(|b| short(Bid { price: b.price * 908, ..b }))),
        2 => out.take(events.flat_map(bid).filter(|b| b.auction % 123 == 0).map(|b| (b.auction, b.price))),
        3 => local_sellers(events, out),
        4 => average_by_category(events, out),
        5 => hot_items(events, out),
        6 => average_by_seller(events, out),
        7 => highest_bids(events, out),
        8 => new_sellers(events, out),
        9 => winning_bids(events, out),
        10 => out.take(events.flat_map(bid).map(|b| (date(day_number(&b)), clock(minute(&b)), short(b)))),
        11 => {
            let sessions = timed(events).flat_map(|event| Some((bid(event)?.bidder, 1_u64))).session(seconds(10));
            let counts = sessions.reduce("bids", |a, b| a + b).into_stream();
            out.take(counts.map(|((bidder, session), bids)| (bidder, bids, session.start_ms, session.end_ms)));
        }
        12 => {
            let ones = events.flat_map(|event| Some((bid(event)?.bidder, 1_u64)));
            out.take(ones.reduce_by_key_and_window("bids", |a, b| a + b, 10 * interval, 10 * interval));
        }
        13 => {
            let side: HashMap<usize, String> = (0..10_000).map(|key| (key, key.to_string())).collect();
            let joined = move |b: Bid| {
                Some((b.auction, b.bidder, b.price, b.date_time, side.get(&(b.auction % 10_000))?.clone()))
            };
            out.take(events.flat_map(bid).flat_map(joined));
        }
        14 => out.take(events.flat_map(bid).flat_map(calculated)),
        15 => out.take(statistics(events, |b| day_number(&b)).map(|(day, (_, counts))| (date(day), counts))),
        16 => {
            let rows = statistics(events, |b| (day_number(&b), b.channel));
            out.take(rows.map(|((day, channel), (minute, counts))| (channel, date(day), clock(minute), counts)));
        }
        17 => auction_statistics(events, out),
        18 => {
            let bids = events
                .flat_map(bid)
                .map(|b| ((b.auction, b.bidder), (b.date_time, b.price, b.channel, b.url, b.extra)));
            out.take(bids.update_active_by_key("last", |bids, last| last.into_iter().chain(bids).max_by_key(|b| b.0)));
        }
        19 => {
            let best = events.flat_map(bid).map(|b| (b.auction, long(b))).top_by_key("best", 10, |b| b.0);
            out.take(best.flat_map(|(auction, bids)| (1_u8..).zip(bids).map(move |ranked| (auction, ranked))));
        }
        20 => bids_with_auctions(events, out),
        21 => out.take(
            events.flat_map(bid).flat_map(|b| channel_id(&b).map(|id| (b.auction, b.bidder, b.price, b.channel, id))),
        ),
        _ => out.take(events.flat_map(bid).map(|b| {
            let mut parts = b.url.split('/').skip(3).map(str::to_owned);
            (b.auction, b.bidder, b.price, b.channel, parts.next(), parts.next(), parts.next())
        })),
    }
}

fn bid(event: Event) -> Option<Bid> {
    if let Event::Bid(bid) = event { Some(bid) } else { None }
}

fn timed(events: Events<'_>) -> EventStream<'_, Event> {
    let watermarks = Watermarks::bounded_out_of_orderness(seconds(4)).at_most_ahead(Duration::MAX).stand_still();
    events.event_time("time", Event::timestamp, watermarks)
}

fn short(b: Bid) -> (usize, usize, usize, u64, String) {
    (b.auction, b.bidder, b.price, b.date_time, b.extra)
}

fn long(b: Bid) -> (usize, usize, String, String, u64, String) {
    (b.price, b.bidder, b.channel, b.url, b.date_time, b.extra)
}

fn columns(a: Auction) -> (String, String, usize, usize, u64, u64, usize, usize, String) {
    (a.item_name, a.description, a.initial_bid, a.reserve, a.date_time, a.expires, a.seller, a.category, a.extra)
}

fn day_number(bid: &Bid) -> u64 {
    bid.date_time / 86_400_000
}

fn date(day: u64) -> String {
    (DateTime::UNIX_EPOCH + seconds(day * 86_400)).date_naive().to_string()
}

fn minute(bid: &Bid) -> u16 {
    (bid.date_time / 60_000 % 1440) as u16
}

fn clock(minute: u16) -> String {
    format!("{:02}:{:02}", minute / 60, minute % 60)
}

fn calculated(bid: Bid) -> Option<impl Serialize + Send> {
    let price = Some(bid.price * 908).filter(|price| (1_000_000_001..50_000_000_000).contains(price))?;
    let time = match minute(&bid) / 60 {
        8..=18 => "dayTime",
        7 | 19 => "otherTime",
        _ => "nightTime",
    };
    Some((time, bid.extra.matches('c').count(), short(Bid { price, ..bid })))
}

fn channel_id(bid: &Bid) -> Option<String> {
    match ["apple", "google", "facebook", "baidu"].iter().position(|name| bid.channel.eq_ignore_ascii_case(name)) {
        Some(id) => Some(id.to_string()),
        None => bid.url.split('&').find_map(|part| part.strip_prefix("channel_id=")).map(str::to_owned),
    }
}

/// A side of a join in which a key has one row on the left, and many on the right.
#[derive(Clone, Serialize, Deserialize)]
enum Side<L, R> {
    One(L),
    Many(R),
}

/// Pairs each row with the one of its key, which can arrive later. That is `None` if a filter has rejected it.
fn join<L: Value, R: Value>(rows: DStream<'_, (usize, Side<Option<L>, R>)>) -> DStream<'_, (usize, L, R)> {
    rows.map_with_state("join", |_, key, row, state: &mut State<Side<Option<L>, Vec<R>>>| {
        let pair = |one: &Option<L>, row| Some((*key, one.clone()?, row));
        match (row?, state.get()) {
            (Side::Many(row), Some(Side::One(one))) => return pair(one, row).map(|pair| vec![pair]),
            (Side::Many(row), _) => match state.get_mut() {
                Some(Side::Many(waiting)) => waiting.push(row),
                _ => state.update(Side::Many(vec![row])),
            },
            (Side::One(one), _) => {
                let waiting =
                    if let Some(Side::Many(waiting)) = state.get_mut() { std::mem::take(waiting) } else { Vec::new() };
                let pairs = waiting.into_iter().map(|row| pair(&one, row)).collect();
                state.update(Side::One(one));
                return pairs;
            }
        }
        None
    })
    .flat_map(|pairs| pairs)
}

fn local_sellers(events: Events<'_>, out: &Output) {
    let rows = events.flat_map(|event| match event {
        Event::Person(p) if ["or", "id", "ca"].contains(&&*p.state) => {
            Some((p.id, Side::One(Some((p.name, p.city, p.state)))))
        }
        Event::Auction(a) if a.category == 10 => Some((a.seller, Side::Many(a.id))),
        _ => None,
    });
    out.take(join(rows).map(|(_, seller, auction)| (seller, auction)));
}

fn bids_with_auctions(events: Events<'_>, out: &Output) {
    out.take(join(events.flat_map(|event| match event {
        Event::Auction(a) => Some((a.id, Side::One((a.category == 10).then(|| columns(a))))),
        Event::Bid(b) => Some((b.auction, Side::Many(long(b)))),
        Event::Person(_) => None,
    })));
}

/// An auction with the time in which it is open, or a bid with its price and time.
type Step<A, B> = Side<(RangeInclusive<u64>, A), (usize, u64, B)>;

/// The state of an auction.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Sale<A, B> {
    auction: Option<(RangeInclusive<u64>, A)>,
    /// The bids that have overtaken the auction.
    early: Vec<(usize, u64, B)>,
    /// The highest bid, and of equal ones the first.
    best: Option<(usize, u64, B)>,
    /// The highest price before the newest batch.
    before: Option<usize>,
}

impl<A, B> Sale<A, B> {
    fn after(mut self, step: Step<A, B>) -> Self {
        let rank = |bid: &(usize, u64, B)| (bid.0, Reverse(bid.1));
        match (step, &self.auction) {
            (Side::One(auction), _) => {
                self.auction = Some(auction);
                return std::mem::take(&mut self.early).into_iter().map(Side::Many).fold(self, Self::after);
            }
            (Side::Many(bid), None) => self.early.push(bid),
            (Side::Many(bid), Some((open, _))) => {
                if open.contains(&bid.1) && Some(rank(&bid)) > self.best.as_ref().map(rank) {
                    self.best = Some(bid);
                }
            }
        }
        self
    }
}

fn step<A, B>(
    event: Event,
    of_auction: impl Fn(Auction) -> A,
    of_bid: impl Fn(Bid) -> B,
) -> Option<(usize, Step<A, B>)> {
    match event {
        Event::Auction(a) => Some((a.id, Side::One((a.date_time..=a.expires, of_auction(a))))),
        Event::Bid(b) => Some((b.auction, Side::Many((b.price, b.date_time, of_bid(b))))),
        Event::Person(_) => None,
    }
}

fn sales<A: Value + Default, B: Value + Default>(
    steps: DStream<'_, (usize, Step<A, B>)>,
) -> DStream<'_, (usize, Sale<A, B>)> {
    steps.update_active_by_key("auctions", |steps, sale: Option<Sale<A, B>>| {
        let sale = sale.unwrap_or_default();
        Some(steps.fold(Sale { before: sale.best.as_ref().map(|bid| bid.0), ..sale }, Sale::after))
    })
}

fn average_by_category(events: Events<'_>, out: &Output) {
    let raises = sales(events.flat_map(|event| step(event, |a| a.category, drop))).as_events().flat_map(|(_, sale)| {
        Some((sale.auction?.1, (sale.best?.0 - sale.before.unwrap_or(0), usize::from(sale.before.is_none()))))
    });
    out.take(raises.fold_state("prices", (0, 0), |a, b| (a.0 + b.0, a.1 + b.1)).map_values(|(sum, count)| sum / count));
}

fn winning_bids(events: Events<'_>, out: &Output) {
    let steps = events.flat_map(|event| step(event, |a| Box::new(columns(a)), |b| (b.bidder, b.extra)));
    out.take(sales(steps).flat_map(|(id, sale)| Some((id, sale.auction?.1, sale.best?))));
}

/// The average price of each seller's ten auctions that have closed last.
fn average_by_seller(events: Events<'_>, out: &Output) {
    let steps = timed(events).flat_map(|event| step(event, |a| a.seller, drop));
    let closed = steps.map_with_state("auctions", |time_ms, id, step, state: &mut State<Sale<usize, ()>>| {
        let end = |sale: &Sale<usize, ()>| sale.auction.as_ref().map(|(open, _)| *open.end());
        let sale = state.get().cloned().unwrap_or_default();
        if let Some(step) = step {
            let sale = sale.after(step);
            state.set_timer(end(&sale).unwrap_or(time_ms) + 1);
            state.update(sale);
        } else if end(&sale).is_none_or(|end| end < time_ms) {
            state.remove();
            return Some((sale.auction?.1, (time_ms, *id, sale.best?.0)));
        }
        None
    });
    let last = closed.into_stream().top_by_key("last-ten", 10, |sale| *sale);
    out.take(last.map_values(|sales| sales.iter().map(|sale| sale.2).sum::<usize>() / sales.len()));
}

/// Returns the larger number, with all that have it.
fn larger<T>(mut a: (usize, Vec<T>), b: (usize, Vec<T>)) -> (usize, Vec<T>) {
    match a.0.cmp(&b.0) {
        Ordering::Less => return b,
        Ordering::Equal => a.1.extend(b.1),
        Ordering::Greater => {}
    }
    a
}

fn hot_items(events: Events<'_>, out: &Output) {
    let ones = timed(events).flat_map(|event| Some((bid(event)?.auction, 1)));
    let counts = ones.sliding(seconds(10), seconds(2)).reduce("bids", |a, b| a + b).into_stream();
    // A window closes for all keys in the same batch.
    let most = counts.map(|((auction, window), bids)| (window.end_ms, (bids, vec![auction]))).reduce_by_key(larger);
    out.take(most.flat_map(|(_, (bids, auctions))| auctions.into_iter().map(move |auction| (auction, bids))));
}

fn highest_bids(events: Events<'_>, out: &Output) {
    let bids = timed(events).flat_map(|event| bid(event).map(|b| ((), (b.price, vec![short(b)]))));
    out.take(bids.tumbling(seconds(10)).reduce("highest", larger).into_stream().flat_map(|(_, (_, bids))| bids));
}

fn new_sellers(events: Events<'_>, out: &Output) {
    let signs = timed(events).flat_map(|event| match event {
        Event::Person(person) => Some((person.id, (Some(person.name), false))),
        Event::Auction(auction) => Some((auction.seller, (None, true))),
        Event::Bid(_) => None,
    });
    let people = signs.tumbling(seconds(10)).reduce("sellers", |a, b| (a.0.or(b.0), a.1 | b.1)).into_stream();
    out.take(people.flat_map(|((id, window), (name, sells))| Some((id, name.filter(|_| sells)?, window.start_ms))));
}

/// A number in all, and for each of three ranges of prices.
type Ranks = [u32; 4];

fn ranks(bid: &Bid) -> Ranks {
    [true, bid.price < 10_000, (10_000..1_000_000).contains(&bid.price), bid.price >= 1_000_000].map(u32::from)
}

fn add(a: Ranks, b: Ranks) -> Ranks {
    std::array::from_fn(|rank| a[rank] + b[rank])
}

/// The last minute, and the numbers of bids, of bidders and of auctions.
type Statistics = (u16, [Ranks; 3]);

fn statistics<G: Key + Clone>(events: Events<'_>, group: fn(Bid) -> G) -> DStream<'_, (G, Statistics)> {
    let merge = |a: Statistics, b: Statistics| (a.0.max(b.0), std::array::from_fn(|kind| add(a.1[kind], b.1[kind])));
    events
        .flat_map(bid)
        .flat_map(move |b| {
            let (value, bidder, auction, group) = ((minute(&b), ranks(&b)), b.bidder, b.auction, group(b));
            [((group.clone(), true, bidder), value), ((group, false, auction), value)]
        })
        .reduce_by_key(|a, b| (a.0.max(b.0), add(a.1, b.1)))
        .map_with_state("seen", |_, (group, is_bidder, _), value, seen: &mut State<[bool; 4]>| {
            let ((minute, bids), before) = (value?, seen.get().copied().unwrap_or_default());
            let new = std::array::from_fn(|rank| u32::from(bids[rank] > 0 && !before[rank]));
            seen.update(std::array::from_fn(|rank| bids[rank] > 0 || before[rank]));
            Some((group.clone(), (minute, if *is_bidder { [bids, new, [0; 4]] } else { [[0; 4], [0; 4], new] })))
        })
        .fold_state("statistics", Statistics::default(), merge)
}

fn auction_statistics(events: Events<'_>, out: &Output) {
    let prices = events.flat_map(bid).map(|b| ((b.auction, day_number(&b)), (ranks(&b), b.price)));
    let sums = prices.fold_state("prices", ([0; 4], usize::MAX, 0, 0), |(bids, min, max, sum), (ranks, price)| {
        (add(bids, ranks), price.min(min), price.max(max), sum + price)
    });
    out.take(sums.map(|((auction, day), (bids, min, max, sum))| {
        (auction, date(day), bids, min, max, sum / bids[0] as usize, sum)
    }));
}
