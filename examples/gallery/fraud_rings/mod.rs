//! Finds groups of accounts that are linked by shared devices and cards.

mod input;

use std::cmp::Reverse;

use millpond::prelude::*;
use millpond_graph::{Component, Edge, EdgeStream};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::runner::{Io, Page, keep_newest, newest};

const LENGTH: Duration = Duration::from_secs(60);
const SLIDE: Duration = Duration::from_secs(2);
/// Fewer accounts may be a household.
const MIN_ACCOUNTS: usize = 4;
const DRAWN_RINGS: usize = 6;
const DRAWN_LINKS: usize = 200;

/// Draws the largest rings of the newest window.
pub const PAGE: Page =
    Page { title: "Fraud rings", script: include_str!("page.js"), data: |running| newest(running, "largest-rings") };

#[derive(Deserialize)]
struct Order {
    account: String,
    device: String,
    card: String,
}

/// Accounts sort first, so the name of a component is an account.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Kind {
    Account,
    Device,
    Card,
}

type Ring = Component<(Kind, String)>;

// ANCHOR: pipeline
/// Reads `orders`. Writes `rings`.
pub fn pipeline(graph: &Graph, io: &Io) {
    let rings = graph
        .source("orders", io.source::<Order>("orders", input::order))
        .flat_map(|order| {
            // A missing value must not link all accounts that lack it.
            let used =
                [(Kind::Device, order.device), (Kind::Card, order.card)].into_iter().filter(|(_, id)| !id.is_empty());
            used.map(move |used| Edge((Kind::Account, order.account.clone()), used))
        })
        .components_by_window("links", LENGTH, SLIDE)
        .filter(|ring| accounts(ring).len() >= MIN_ACCOUNTS);
    // The components of a slide are in one partition.
    keep_newest(rings.clone().glom().map(largest), "largest-rings", 1);
    rings.map(|ring| (ring.name().1.clone(), json!({ "accounts": accounts(&ring) }))).sink("rings", io.sink("rings"));
}
// ANCHOR_END: pipeline

fn accounts(ring: &Ring) -> Vec<&str> {
    ring.vertices().iter().filter(|(kind, _)| *kind == Kind::Account).map(|(_, id)| id.as_str()).collect()
}

fn largest(mut rings: Vec<Ring>) -> Value {
    rings.sort_by_cached_key(|ring| Reverse(accounts(ring).len()));
    let drawn = rings.iter().take(DRAWN_RINGS).map(|ring| {
        let links = (ring.edges().len() <= DRAWN_LINKS).then_some(ring.edges());
        json!({ "name": ring.name().1, "accounts": accounts(ring).len(), "links": links })
    });
    drawn.collect()
}
