//! The rows of SQL in `make bench ONLY=wide`. `make bench-views ARGS=wide` runs them alone.

use millpond::event::Watermarks;
use millpond::prelude::*;
use millpond_benches::Failure;
use millpond_benches::generated::Generated;
use millpond_sql::{Sql, Views};
use serde::{Deserialize, Serialize};

use crate::floors;
use crate::orders::{Load, user};
use crate::rows::{Operator, Orders, of_operator, report};

const VALID: &str = "the query is valid";

#[derive(Clone, Serialize, Deserialize)]
struct User {
    name: String,
    tier: String,
}

fn view(views: millpond::Result<Views<'_>>, query: &str) {
    views.and_then(|views| views.view::<(String, i64)>("result", query)?.weighted()).expect(VALID).discard();
}

fn stream(orders: Orders<'_>) -> millpond::Result<Views<'_>> {
    Views::new().stream("orders", orders)
}

fn table(orders: Orders<'_>, load: Load) -> millpond::Result<Views<'_>> {
    let users = Generated::new([load.users], 4, |number| {
        (user(number), User { name: user(number), tier: format!("tier-{}", number % 4) })
    });
    let users = orders.graph().source("users-in", users.by_the_clock()).into_table("users");
    Views::new()
        .table("orders", &orders.key_by(move |order| order.id % load.users).into_table("rows"))?
        .table("users", &users)
}

fn events(orders: Orders<'_>) -> millpond::Result<Views<'_>> {
    Views::new().events(
        "orders",
        orders.event_time("time", |order| order.at_ms, Watermarks::bounded_out_of_orderness(seconds(1))),
    )
}

const ROWS: &[Operator] = &[
    ("filter", floors::each, |orders, _| view(stream(orders), "select item, cents * 2 from orders where cents > 5000")),
    ("reduce_by_key", floors::sums_of_batches, |orders, _| {
        orders.sql::<(String, i64)>(r#"select "user", sum(cents) from batch group by 1"#).expect(VALID).discard();
    }),
    ("fold_state", floors::sums, |orders, _| {
        view(stream(orders), r#"select "user", sum(cents) from orders group by 1"#)
    }),
    ("Map", floors::sets, |orders, _| {
        view(stream(orders), r#"select "user", count(distinct item) from orders group by 1"#)
    }),
    ("top", floors::sums, |orders, _| {
        let ranked =
            r#"select "user", cents, row_number() over (partition by "user" order by cents desc) as place from orders"#;
        view(stream(orders), &format!(r#"select "user", cents from ({ranked}) where place <= 3"#));
    }),
    ("tumbling", floors::window_sums, |orders, _| {
        let windows = "tumble(orders, at_ms, interval '2 seconds')";
        view(events(orders), &format!(r#"select "user", sum(cents) from {windows} group by 1, window_start"#));
    }),
    ("join_by", floors::look_ups, |orders, load| {
        view(table(orders, load), r#"select tier, cents from orders join users on "user" = name"#);
    }),
    ("group_by-sum", floors::sums_of_rows, |orders, load| {
        view(table(orders, load), "select item, sum(cents) from orders group by 1")
    }),
    ("group_by-max", floors::sums_of_rows, |orders, load| {
        view(table(orders, load), "select item, max(cents) from orders group by 1")
    }),
];

pub(crate) fn run() -> Result<(), Failure> {
    report(
        "sql",
        ROWS.iter().map(of_operator).collect(),
        std::env::args().skip_while(|argument| argument != "wide").skip(1),
    )
}
