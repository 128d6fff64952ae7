//! All tests of SQL, in one program, because each program links DataFusion.
//!
//! `streams`, `rules` and `data_sets` test queries in pipelines, `tpch` compares with DuckDB, `cluster` has several tasks, and
//! `chaos` kills a pipeline. `upgrade` continues what releases have stored.
//! `state` tests queries over checkpoints, and `programs` the command, its shell and the console.

mod chaos;
mod cluster;
mod data_sets;
mod directories;
mod files;
mod generated;
mod grammar;
mod json;
mod nexmark;
mod programs;
mod rules;
mod state;
mod state_layouts;
mod state_types;
mod streams;
mod tpch;
mod types;
mod upgrade;
mod values;
mod view_upgrade;
mod views;

use serde::{Deserialize, Serialize};

/// Most tests share this type for input and output, which keeps the build short.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Order {
    card: String,
    cents: i64,
}

fn orders(orders: &[(&str, i64)]) -> Vec<Order> {
    orders.iter().map(|&(card, cents)| Order { card: card.into(), cents }).collect()
}

#[track_caller]
fn assert_contains(text: impl ToString, part: &str) {
    let text = text.to_string();
    assert!(text.contains(part), "`{part}` is missing in: {text}");
}
