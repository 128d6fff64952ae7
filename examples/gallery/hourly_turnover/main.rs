//! Prices each new order as it was at its commit, and keeps the turnover by region and hour in a table.
//! The arguments are a connection string and the name of that table.

use millpond::{event::Watermarks, postgres::ChangeKind, prelude::*};
use serde::{Deserialize, Serialize};

#[derive(Deserialize)]
struct Order {
    region: String,
    item: i64,
    pieces: i64,
}

#[derive(Clone, Serialize, Deserialize)]
struct Price {
    item: i64,
    cents: i64,
}

fn main() -> millpond::Result<()> {
    let [shop, name] = [1, 2].map(|at| std::env::args().nth(at).expect("usage: hourly_turnover CONNECTION TABLE"));
    let follow = |table| PostgresSource::table(&shop, table).slot(format!("{name}_{table}"));
    let builder = StreamingContext::builder(&name).directory(format!("{name}.pond"));
    let context = builder.open(|graph| {
        let prices = graph.source("prices", follow("prices").changes::<Price>()).as_table(|price| price.item);
        graph
            .source("orders", follow("orders").changes::<Order>())
            .event_time("at", |change| change.time_ms, Watermarks::bounded_out_of_orderness(minutes(1)))
            .flat_map(|change| if let ChangeKind::Insert(order) = change.kind { Some(order) } else { None })
            .map(|order| (order.item, (order.region, order.pieces)))
            .join_table(&prices.versioned(seconds(2)))
            .map(|(_item, ((region, pieces), price))| (region, pieces * price.cents))
            .tumbling(minutes(60))
            .early_results()
            .reduce("sums", |a, b| a + b)
            .into_table("hours")
            .mirror("out", PostgresSink::to(&shop, &name));
        Ok(())
    })?;
    context.run_until_signal()
}
