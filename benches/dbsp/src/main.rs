//! Six queries of Nexmark in `dbsp`, with state in memory: `nexmark-dbsp QUERY EVENTS [ROWS]`.
//!
//! Prints its CPU seconds, and writes the final table to the file `ROWS`. Inputs have only the rows and columns that a query
//! needs, and are indexed from the beginning, so that nothing else is sorted.

#[path = "../../nexmark/events.rs"]
mod events;

use std::collections::HashMap;
use std::hint::black_box;

use dbsp::operator::{Max, Min};
use dbsp::typed_batch::IndexedZSetReader;
use dbsp::utils::{Tup2, Tup3, Tup4, Tup9};
use dbsp::{DBData, OrdIndexedZSet, RootCircuit, Runtime, Stream};
use nexmark::event::Event;
use rustix::time::{ClockId, clock_gettime};
use serde_json::{Value, json};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

type Failure = Box<dyn std::error::Error>;
type Indexed<K, V> = Stream<RootCircuit, OrdIndexedZSet<K, V>>;

/// Where an event goes.
enum To<K, L, R> {
    Left(K, L),
    Right(K, R),
    Nowhere,
}

fn cpu_seconds() -> f64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

fn run<K: DBData, L: DBData, R: DBData, V: DBData>(
    route: impl Fn(Event) -> To<K, L, R>,
    query: fn(Indexed<K, L>, Indexed<K, R>) -> Indexed<u64, V>,
    row: impl Fn(u64, V) -> Value,
) -> Result<(), Failure> {
    let events = events::generate(std::env::args().nth(2).ok_or("name the number of events")?.parse()?);
    let (file, began) = (std::env::args().nth(3), cpu_seconds());
    let workers = std::thread::available_parallelism()?.get();
    let (mut circuit, (left, right, output)) = Runtime::init_circuit(workers, move |circuit| {
        let (left, right) = (circuit.add_input_indexed_zset(), circuit.add_input_indexed_zset());
        Ok((left.1, right.1, query(left.0, right.0).accumulate_output()))
    })?;
    let mut table = HashMap::<String, i64>::new();
    for step in events.chunks(events::BATCH) {
        let (mut lefts, mut rights) = (Vec::new(), Vec::new());
        for event in step {
            // Millpond's source copies each event too.
            match route(black_box(event.clone())) {
                To::Left(key, value) => lefts.push(Tup2(key, Tup2(value, 1))),
                To::Right(key, value) => rights.push(Tup2(key, Tup2(value, 1))),
                To::Nowhere => {}
            }
        }
        left.append(&mut lefts);
        right.append(&mut rights);
        circuit.transaction()?;
        let changes = output.concat();
        if file.is_some() {
            for (key, value, weight) in changes.consolidate().iter() {
                *table.entry(format!("{}\n", row(key, value))).or_default() += weight;
            }
        }
    }
    println!("{}", cpu_seconds() - began);
    if let Some(file) = file {
        let rows = table.into_iter().map(|(row, weight)| usize::try_from(weight).map(|times| row.repeat(times)));
        std::fs::write(file, rows.collect::<Result<String, _>>()?)?;
    }
    Ok(())
}

/// Returns the values with the largest number in each window.
fn largest<V: DBData>(values: Indexed<Tup2<u64, u64>, V>) -> Indexed<u64, V> {
    let most = values.map_index(|(Tup2(window, number), _)| (*window, *number)).aggregate(Max);
    most.map_index(|(window, number)| (Tup2(*window, *number), ()))
        .join_index(&values, |Tup2(_, number), (), value| Some((*number, value.clone())))
}

fn q3() -> Result<(), Failure> {
    run(
        |event| match event {
            Event::Person(p) if ["or", "id", "ca"].contains(&&*p.state) => {
                To::Left(p.id as u64, Tup3(p.name, p.city, p.state))
            }
            Event::Auction(a) if a.category == 10 => To::Right(a.seller as u64, a.id as u64),
            _ => To::Nowhere,
        },
        |people, auctions| people.join_index(&auctions, |_, person, id| Some((*id, person.clone()))),
        |id, Tup3(name, city, state)| json!([name, city, state, id]),
    )
}

fn q4() -> Result<(), Failure> {
    run(
        |event| match event {
            Event::Auction(a) => To::Left(a.id as u64, Tup3(a.category as u64, a.date_time, a.expires)),
            Event::Bid(b) => To::Right(b.auction as u64, Tup2(b.price as i64, b.date_time)),
            Event::Person(_) => To::Nowhere,
        },
        |auctions, bids| {
            auctions
                .join_index(&bids, |id, Tup3(category, from, to), Tup2(price, at)| {
                    (from..=to).contains(&at).then_some((Tup2(*id, *category), *price))
                })
                .aggregate(Max)
                .map_index(|(Tup2(_, category), price)| (*category, *price))
                .average(|price| *price)
        },
        |category, price| json!([category, price]),
    )
}

fn q5() -> Result<(), Failure> {
    run(
        |event| match event {
            Event::Bid(b) => To::<_, _, ()>::Left(b.date_time / 2000, b.auction as u64),
            _ => To::Nowhere,
        },
        // The bids for an auction in a pane are one row with a weight.
        |panes, _| {
            let windows =
                panes.flat_map_index(|(&pane, &auction)| (pane..pane + 5).map(move |end| (Tup2(end, auction), ())));
            largest(
                windows.weighted_count().map_index(|(Tup2(end, auction), bids)| (Tup2(*end, *bids as u64), *auction)),
            )
        },
        |bids, auction| json!([auction, bids]),
    )
}

fn q7() -> Result<(), Failure> {
    run(
        |event| match event {
            Event::Bid(b) => To::<_, _, ()>::Left(
                Tup2(b.date_time / 10_000, b.price as u64),
                Tup4(b.auction as u64, b.bidder as u64, b.date_time, b.extra),
            ),
            _ => To::Nowhere,
        },
        |bids, _| largest(bids),
        |price, Tup4(auction, bidder, at, extra)| json!([auction, bidder, price, at, extra]),
    )
}

fn q8() -> Result<(), Failure> {
    run(
        |event| match event {
            Event::Person(p) => To::Left(Tup2(p.date_time / 10_000, p.id as u64), p.name),
            Event::Auction(a) => To::Right(Tup2(a.date_time / 10_000, a.seller as u64), ()),
            Event::Bid(_) => To::Nowhere,
        },
        |people, sellers| {
            people
                .join_index(&sellers.distinct(), |Tup2(window, id), name, ()| Some((*id, Tup2(name.clone(), *window))))
        },
        |id, Tup2(name, window)| json!([id, name, window * 10_000]),
    )
}

fn q9() -> Result<(), Failure> {
    run(
        |event| match event {
            Event::Auction(a) => {
                let [id, first, reserve, seller, category] =
                    [a.id, a.initial_bid, a.reserve, a.seller, a.category].map(|n| n as u64);
                To::Left(
                    id,
                    Tup9(a.item_name, a.description, first, reserve, a.date_time, a.expires, seller, category, a.extra),
                )
            }
            Event::Bid(b) => {
                To::Right(b.auction as u64, Tup4(-(b.price as i64), b.date_time, b.bidder as u64, b.extra))
            }
            Event::Person(_) => To::Nowhere,
        },
        // Only the winner is joined with the long columns of its auction.
        |auctions, bids| {
            auctions
                .join_index(&bids, |id, auction, bid| {
                    (auction.4..=auction.5).contains(&bid.1).then(|| (*id, bid.clone()))
                })
                .aggregate(Min)
                .join_index(&auctions, |id, bid, auction| Some((*id, Tup2(auction.clone(), bid.clone()))))
        },
        |id, Tup2(a, b)| json!([id, a.0, a.1, a.2, a.3, a.4, a.5, a.6, a.7, a.8, -b.0, b.1, b.2, b.3]),
    )
}

fn main() -> Result<(), Failure> {
    match std::env::args().nth(1).as_deref() {
        Some("3") => q3(),
        Some("4") => q4(),
        Some("5") => q5(),
        Some("7") => q7(),
        Some("8") => q8(),
        Some("9") => q9(),
        _ => Err("the first argument must be one of the queries 3, 4, 5, 7, 8 and 9".into()),
    }
}
