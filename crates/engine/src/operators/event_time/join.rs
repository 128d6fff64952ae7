//! Joins of records whose times are close to each other.

use std::time::Duration;

use millpond_connector::error::Result;
use serde::{Deserialize, Serialize};

use super::EventStream;
use super::logic::{CallOf, Holds, Rules};
use super::watermarks::ms;
use crate::compute::rdd::{Key, Value};
use crate::graph::key_forms::GraphKeyForms;
use crate::graph::key_forms::KeyForms;
use crate::graph::key_forms::StreamKeyForms;
use crate::operators::calls::{Show, json};
use crate::operators::state::{Part, Timeline};

/// A record of one of the two streams of a join.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Side<V, W> {
    /// From the stream on which the join was called.
    Left(V),
    /// From the other stream.
    Right(W),
}

impl<'g, K: Key, V: Value> EventStream<'g, (K, V)> {
    /// Joins each record with those of `right` that have the same key and are at most `before` earlier or `after` later. The time of a
    /// pair is the later one.
    ///
    /// A record that is older than the watermark is late. The records that [`split_late`](EventStream::split_late) returns are
    /// `(K, Side<V, W>)`.
    ///
    /// ```
    /// # use millpond::{event::EventStream, prelude::*};
    /// # fn f<'g>(orders: EventStream<'g, (u64, String)>, payments: EventStream<'g, (u64, u32)>) {
    /// // Orders with the payments that came within half an hour after them.
    /// let paid = orders.join_between("paid", payments, seconds(0), minutes(30));
    /// paid.map(|(order, (article, cents))| format!("{order}: {article} for {cents}")).into_stream().print();
    /// # }
    /// ```
    pub fn join_between<W: Value>(
        self,
        name: &str,
        right: EventStream<'g, (K, W)>,
        before: Duration,
        after: Duration,
    ) -> EventStream<'g, (K, (V, W))> {
        let pairs = self.pairs(name, right, Join::new(before, after, false));
        let scope = pairs.records.scope.clone();
        pairs.convert(|pairs| {
            let pairs = pairs.flat_map(|(key, (left, right))| right.map(|right| (key, (left, right))));
            pairs.apply(|records| records.in_scope(scope))
        })
    }

    /// Like [`join_between`](EventStream::join_between), and returns each record without a partner once, when none can come any more.
    /// It then has its own time, which is up to `after` older than the watermark. Windows that follow wait for it.
    ///
    /// ```
    /// # use millpond::{event::EventStream, prelude::*};
    /// # fn f<'g>(orders: EventStream<'g, (u64, String)>, payments: EventStream<'g, (u64, u32)>) {
    /// let all = orders.left_join_between("paid", payments, seconds(0), minutes(30));
    /// let unpaid = all.filter(|(_order, (_article, cents))| cents.is_none());
    /// unpaid.map(|(order, _)| order).into_stream().print();
    /// # }
    /// ```
    pub fn left_join_between<W: Value>(
        self,
        name: &str,
        right: EventStream<'g, (K, W)>,
        before: Duration,
        after: Duration,
    ) -> EventStream<'g, (K, (V, Option<W>))> {
        self.pairs(name, right, Join::new(before, after, true))
    }

    fn pairs<W: Value>(
        self,
        name: &str,
        right: EventStream<'g, (K, W)>,
        rules: Join<V, W>,
    ) -> EventStream<'g, (K, (V, Option<W>))> {
        let left = self.map_values(Side::Left);
        let right = right.map_values(Side::Right);
        let held_ms = if rules.is_left { rules.after_ms } else { 0 };
        left.union(right).keyed(name, rules, held_ms)
    }
}

/// Methods of `EventStream` for extensions.
#[easy_ext::ext(EventKeyForms)]
impl<'g, K: Key, V: Value> EventStream<'g, (K, V)> {
    /// Like [`DStream::key_forms`](crate::graph::stream::DStream::key_forms).
    pub fn key_forms(&self) -> KeyForms {
        self.records.key_forms(|(_, (key, _))| key)
    }

    /// Like [`Graph::joins_keys`](crate::graph::Graph::joins_keys), with this stream as the left side.
    pub fn joins_keys(&self, place: &str, right: KeyForms) {
        self.records.graph.joins_keys(place, [self.key_forms(), right]);
    }
}

/// Methods of `EventStream` for extensions.
#[easy_ext::ext(EventPartners)]
impl<'g, K: Key, V: Value> EventStream<'g, (K, V)> {
    /// Like [`left_join_between`](EventStream::left_join_between), where only a record that passes `test` is a partner. With
    /// `is_once`, a record comes out with its first partner only.
    pub fn left_join_if<W: Value>(
        self,
        name: &str,
        right: EventStream<'g, (K, W)>,
        [before, after]: [Duration; 2],
        is_once: bool,
        test: impl Fn(&V, &W) -> bool + Send + Sync + 'static,
    ) -> EventStream<'g, (K, (V, Option<W>))> {
        self.pairs(name, right, Join { is_once, test: Some(Box::new(test)), ..Join::new(before, after, true) })
    }
}

type Test<V, W> = Box<dyn Fn(&V, &W) -> bool + Send + Sync>;

struct Join<V, W> {
    before_ms: u64,
    after_ms: u64,
    /// Records of the left side without a partner are put out too.
    is_left: bool,
    /// A record of the left side leaves with its first partner.
    is_once: bool,
    test: Option<Test<V, W>>,
}

impl<V, W> Join<V, W> {
    fn new(before: Duration, after: Duration, is_left: bool) -> Self {
        Join { before_ms: ms(before), after_ms: ms(after), is_left, is_once: false, test: None }
    }

    fn accepts(&self, left: &V, right: &W) -> bool {
        self.test.as_ref().is_none_or(|test| test(left, right))
    }
}

/// The records of a key that can still get a partner, by time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Waiting<V, W> {
    /// With whether they had a partner.
    left: Vec<(u64, V, bool)>,
    right: Vec<(u64, W)>,
}

impl<V, W> Default for Waiting<V, W> {
    fn default() -> Self {
        Waiting { left: Vec::new(), right: Vec::new() }
    }
}

impl<V: Value, W: Value> Rules<Side<V, W>> for Join<V, W> {
    const KIND: &'static str = "event_time_join";
    type State = Waiting<V, W>;
    type Output = (V, Option<W>);
    const SHOW: Show<Self::Output> = json;
    type First = (u64, V, bool);
    type Second = (u64, W);

    fn parts() -> Vec<Part> {
        vec![Part::at::<V>(&["state", "left", "*", "1"]), Part::at::<W>(&["state", "right", "*", "1"])]
    }

    fn pages() -> Vec<Vec<Part>> {
        vec![vec![Part::at::<V>(&["Leaf", "*", "1"])], vec![Part::at::<W>(&["Leaf", "*", "1"])]]
    }

    fn settings(&self) -> String {
        let Join { before_ms, after_ms, is_left, .. } = self;
        format!(
            "a{} join from {before_ms} ms before to {after_ms} ms after",
            if *is_left { " left" } else { "n inner" }
        )
    }

    fn holds(&self) -> Holds {
        if self.is_left { Holds::Records } else { Holds::Nothing }
    }

    fn add(&self, state: &mut Waiting<V, W>, time_ms: u64, value: Side<V, W>, call: &mut CallOf<Self, Side<V, W>>) {
        let mut left = Timeline::new(&mut state.left, &mut call.first);
        let mut right = Timeline::new(&mut state.right, &mut call.second);
        match value {
            Side::Left(value) => {
                let (until_ms, mut has_partner) = (time_ms.saturating_add(self.after_ms), false);
                for place in right.position(time_ms.saturating_sub(self.before_ms)).. {
                    let Some((at_ms, right)) = right.get(place).filter(|(at_ms, _)| *at_ms <= until_ms) else { break };
                    if self.accepts(&value, right) {
                        has_partner = true;
                        call.out.push((time_ms.max(*at_ms), (value.clone(), Some(right.clone()))));
                        if self.is_once {
                            return;
                        }
                    }
                }
                left.add((time_ms, value, has_partner));
            }
            Side::Right(value) => {
                let until_ms = time_ms.saturating_add(self.before_ms);
                let mut place = left.position(time_ms.saturating_sub(self.after_ms));
                while let Some(&(at_ms, ref partner, had_partner)) =
                    left.get(place).filter(|(at_ms, ..)| *at_ms <= until_ms)
                {
                    if self.accepts(partner, &value) {
                        call.out.push((time_ms.max(at_ms), (partner.clone(), Some(value.clone()))));
                        if self.is_once {
                            left.remove(place);
                            continue;
                        }
                        if !had_partner && let Some((.., has_partner)) = left.get_mut(place) {
                            *has_partner = true;
                        }
                    }
                    place += 1;
                }
                right.add((time_ms, value));
            }
        }
    }

    /// A partner may have the time of the watermark.
    fn due_ms(&self, state: &Waiting<V, W>) -> Option<u64> {
        let left_ms = state.left.first().map(|(at_ms, ..)| at_ms.saturating_add(self.after_ms));
        let right_ms = state.right.first().map(|(at_ms, _)| at_ms.saturating_add(self.before_ms));
        left_ms.into_iter().chain(right_ms).min().map(|last_ms| last_ms.saturating_add(1))
    }

    fn complete(
        &self,
        state: &mut Waiting<V, W>,
        _: &[u8],
        watermark_ms: u64,
        call: &mut CallOf<Self, Side<V, W>>,
    ) -> Result<()> {
        Timeline::new(&mut state.left, &mut call.first).drain(
            |(at_ms, ..)| at_ms.saturating_add(self.after_ms) < watermark_ms,
            |(at_ms, value, has_partner)| {
                call.out.extend((self.is_left && !has_partner).then_some((at_ms, (value, None))))
            },
        );
        Timeline::new(&mut state.right, &mut call.second)
            .drain(|(at_ms, _)| at_ms.saturating_add(self.before_ms) < watermark_ms, drop);
        Ok(())
    }
}
