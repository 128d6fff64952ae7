//! A limit order book with price-time priority. It is plain Rust; deriving serde's traits lets Millpond store it.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Side {
    Buy,
    Sell,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Order {
    id: u64,
    side: Side,
    cents: u32,
    quantity: u32,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Trade {
    /// Counts the book's trades from 1, without gaps.
    number: u64,
    /// The order that was in the book. It sets the price.
    maker: u64,
    taker: u64,
    cents: u32,
    quantity: u32,
}

/// Prices with their open quantities, best first.
#[derive(Serialize)]
pub(super) struct Depth {
    bids: Vec<(u32, u64)>,
    asks: Vec<(u32, u64)>,
}

/// Open orders by price, oldest first. No price has an empty queue.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Book {
    bids: BTreeMap<u32, VecDeque<Order>>,
    asks: BTreeMap<u32, VecDeque<Order>>,
    trades: u64,
}

impl Book {
    /// Fills as much of the order as its limit allows, and keeps the rest.
    pub(super) fn place(&mut self, mut order: Order, trades: &mut Vec<Trade>) {
        while order.quantity > 0 {
            let (best, own_side) = match order.side {
                Side::Buy => (self.asks.first_entry().filter(|ask| *ask.key() <= order.cents), &mut self.bids),
                Side::Sell => (self.bids.last_entry().filter(|bid| *bid.key() >= order.cents), &mut self.asks),
            };
            let Some(mut level) = best else {
                own_side.entry(order.cents).or_default().push_back(order);
                return;
            };
            let maker = &mut level.get_mut()[0];
            let quantity = maker.quantity.min(order.quantity);
            maker.quantity -= quantity;
            order.quantity -= quantity;
            self.trades += 1;
            trades.push(Trade { number: self.trades, maker: maker.id, taker: order.id, cents: maker.cents, quantity });
            if maker.quantity == 0 {
                level.get_mut().pop_front();
            }
            if level.get().is_empty() {
                level.remove();
            }
        }
    }

    /// Removes what is left of an order, if anything. Scans the whole book.
    pub(super) fn cancel(&mut self, id: u64) {
        for side in [&mut self.bids, &mut self.asks] {
            side.retain(|_, orders| {
                orders.retain(|order| order.id != id);
                !orders.is_empty()
            });
        }
    }

    pub(super) fn depth(&self, levels: usize) -> Depth {
        let sum = |(cents, orders): (&u32, &VecDeque<Order>)| {
            (*cents, orders.iter().map(|order| u64::from(order.quantity)).sum())
        };
        Depth {
            bids: self.bids.iter().rev().take(levels).map(sum).collect(),
            asks: self.asks.iter().take(levels).map(sum).collect(),
        }
    }
}
