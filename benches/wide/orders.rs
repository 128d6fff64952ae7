//! The input of all rows: orders of a shop, whose users are skewed.

use millpond_benches::generated::{mix, uniform};
use serde::{Deserialize, Serialize};

/// The time of the first order. Each batch has those of one second.
pub(crate) const START_MS: u64 = 1_800_000_000_000;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Order {
    pub(crate) id: u64,
    pub(crate) user: String,
    pub(crate) item: String,
    pub(crate) cents: i64,
    pub(crate) at_ms: u64,
}

#[derive(Clone, Copy)]
pub(crate) struct Load {
    pub(crate) name: &'static str,
    pub(crate) records: u64,
    pub(crate) users: u64,
    pub(crate) batch: u64,
}

pub(crate) const LOADS: [Load; 2] = [
    Load { name: "small", records: 50_000, users: 1000, batch: 1000 },
    Load { name: "large", records: 600_000, users: 200_000, batch: 50_000 },
];

pub(crate) fn user(number: u64) -> String {
    format!("user-{number}")
}

impl Load {
    pub(crate) fn order(self, id: u64) -> Order {
        let (draw, at_ms) = (uniform(id, self.users), START_MS + id * 1000 / self.batch);
        let (user, item) = (user(draw * draw / self.users), format!("sku-{}", mix(id) % 5000));
        Order { id, user, item, cents: (mix(!id) % 10_000) as i64, at_ms: at_ms - mix(id) % 500 }
    }

    pub(crate) fn orders(self) -> impl Iterator<Item = Order> {
        (0..self.records).map(move |id| self.order(id))
    }

    pub(crate) fn batches(self) -> impl Iterator<Item = impl Iterator<Item = Order>> {
        (0..self.records / self.batch)
            .map(move |at| (at * self.batch..(at + 1) * self.batch).map(move |id| self.order(id)))
    }
}

/// A state with texts.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Profile {
    orders: u64,
    cents: i64,
    first_item: String,
    last_item: String,
}

impl Profile {
    pub(crate) fn add(mut self, order: Order) -> Profile {
        if self.orders == 0 {
            self.first_item = order.item.clone();
        }
        Profile { orders: self.orders + 1, cents: self.cents + order.cents, last_item: order.item, ..self }
    }
}

/// Keeps the last 50 items.
pub(crate) fn remember(items: &mut std::collections::VecDeque<String>, order: Order) -> usize {
    items.push_front(order.item);
    items.truncate(50);
    items.len()
}
