//! Runs the queries of `nexmark.sql`. The tests of SQL use this file too.

use millpond::event::Watermarks;
use millpond::prelude::*;
use millpond::source::{Queue, QueueSource};
use millpond_sql::Views;
use nexmark::event::Event;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::output::Output;

const SQL: &str = include_str!("nexmark.sql");

/// Query 12 needs the clock.
pub(crate) fn all() -> impl Iterator<Item = u8> {
    (0..=28).filter(|query| *query != 12)
}

#[derive(Clone, Serialize, Deserialize)]
struct Version {
    category: usize,
    opened: u64,
}

fn inputs<'g>(query: u8, events: DStream<'g, Event>) -> millpond::Result<Views<'g>> {
    let bid = |event| if let Event::Bid(bid) = event { Some(bid) } else { None };
    let auction = |event| if let Event::Auction(auction) = event { Some(auction) } else { None };
    let person = |event| if let Event::Person(person) = event { Some(person) } else { None };
    let watermarks = Watermarks::bounded_out_of_orderness(seconds(4)).at_most_ahead(Duration::MAX).stand_still();
    let (views, timed) =
        (Views::new(), |events: DStream<'g, Event>| events.event_time("time", Event::timestamp, watermarks));
    let with_auctions = |views: Views<'g>| {
        views.stream("auctions", events.clone().flat_map(auction)).map(|views| views.retain_forever("auctions"))
    };
    match query {
        3 => Ok(with_auctions(views)?.stream("people", events.flat_map(person))?.retain_forever("people")),
        4 | 6 | 9 | 20 => Ok(with_auctions(views)?.stream("bids", events.flat_map(bid))?.retain_forever("bids")),
        5 | 7 | 11 | 23 | 24 | 28 => views.events("bids", timed(events).flat_map(bid)),
        8 => {
            let events = timed(events);
            views.events("people", events.clone().flat_map(person))?.events("auctions", events.flat_map(auction))
        }
        13 => {
            let side = Queue::new();
            side.push(Vec::from_iter((0..10_000_u64).map(|key| (key, key.to_string()))));
            let side = events.graph().source("side", QueueSource::one_at_a_time(&side).replayable());
            views.table("side", &side.into_table("sides"))?.stream("bids", events.flat_map(bid))
        }
        25 => {
            let versions =
                events.clone().flat_map(auction).map(|a| (a.id, Version { category: a.category, opened: a.date_time }));
            let versions = versions.into_table("versions").versioned(seconds(4)).valid_from(|row| row.opened);
            views.table("auctions", &versions)?.events("bids", timed(events).flat_map(bid))
        }
        26 | 27 => {
            let events = timed(events);
            views.events("bids", events.clone().flat_map(bid))?.events("auctions", events.flat_map(auction))
        }
        _ => views.stream("bids", events.flat_map(bid)),
    }
}

/// Like Flink, the view computes each change of its result. The model needs only the new rows.
fn run<T: Serialize + DeserializeOwned + Clone + Send + 'static>(
    views: Views<'_>,
    sql: &str,
    out: &Output,
) -> millpond::Result<()> {
    let changes = views.view::<T>("result", sql)?.weighted()?;
    out.take(changes.flat_map(|(row, copies)| std::iter::repeat_n(row, copies.max(0) as usize)));
    Ok(())
}

fn stream<T: Serialize + DeserializeOwned + Send + 'static>(
    views: Views<'_>,
    sql: &str,
    out: &Output,
) -> millpond::Result<()> {
    views.view::<T>("result", sql)?.stream().map(|rows| out.take(rows))
}

pub(crate) fn describe(query: u8, events: DStream<'_, Event>, _: Duration, out: &Output) {
    type N = u64;
    type S = String;
    let run = match query {
        0 | 1 | 7 | 13 => run::<(N, N, N, N, S)>,
        2 | 4..=6 => run::<(N, N)>,
        3 => run::<(S, S, S, N)>,
        8 => run::<(N, S, N)>,
        9 => run::<(N, S, S, N, N, N, N, N, N, S, N, N, N, S)>,
        10 => run::<(S, S, N, N, N, N, S)>,
        11 => run::<(N, N, N, N)>,
        14 => run::<(S, N, N, N, N, N, S)>,
        15 => run::<(S, N, N, N, N, N, N, N, N, N, N, N, N)>,
        16 => run::<(S, S, S, N, N, N, N, N, N, N, N, N, N, N, N)>,
        17 => run::<(N, S, N, N, N, N, N, N, N, N)>,
        18 => run::<(N, N, N, N, S, S, S)>,
        19 => run::<(N, N, N, N, S, S, N, S)>,
        20 => run::<(N, S, S, N, N, N, N, N, N, S, N, N, S, S, N, S)>,
        21 => run::<(N, N, N, S, S)>,
        22 => run::<(N, N, N, S, S, S, S)>,
        27 => stream::<(N, N)>,
        _ => stream::<(N, N, N)>,
    };
    let part =
        |name: &str| SQL.split("\n-- ").find_map(|part| part.strip_prefix(&format!("{name}\n"))).unwrap_or_default();
    let expand = |sql: String, name| sql.replace(&format!("${name}"), &format!("({}) as {name}", part(name)));
    let sql = ["classed", "offers", "lots"].into_iter().fold(part(&format!("q{query}")).into(), expand);
    let graph = events.graph();
    if let Err(error) = inputs(query, events).and_then(|views| run(views, &sql, out)) {
        graph.fail(format!("query {query}: {error}"));
    }
}
