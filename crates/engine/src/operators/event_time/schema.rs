//! What a program calls to change the type of values that an operator over event time stores.

use std::sync::Arc;

use super::EventStream;
use crate::compute::rdd::Value;
use crate::operators::state::{AnyOperator, Step};

impl<'g, T: Send + 'static> EventStream<'g, T> {
    /// Like [`DStream::schema`](crate::DStream::schema), for the values of windows, for states, and for the records that wait in
    /// the preceding operator. If it stores two types, as a join does, the types of `migrate` say which one is meant.
    ///
    /// ```
    /// # use millpond::{event::EventStream, prelude::*};
    /// # fn f(amounts: EventStream<'_, (String, i64)>) {
    /// let sums = amounts.tumbling(minutes(60)).reduce("sums", |a, b| a + b).schema(2, |old: u32| i64::from(old));
    /// # }
    /// ```
    pub fn schema<Old: Value, New: Value>(
        self,
        version: u32,
        migrate: impl Fn(Old) -> New + Send + Sync + 'static,
    ) -> EventStream<'g, T> {
        self.with_step(Step::new(version.saturating_sub(1), false, migrate))
    }

    /// Like [`DStream::migrate_from`](crate::DStream::migrate_from).
    ///
    /// ```
    /// # use millpond::{event::EventStream, prelude::*};
    /// # fn f(amounts: EventStream<'_, (String, i64)>) {
    /// let ordered = amounts.in_time_order("ordered").schema(3, |old: u32| i64::from(old));
    /// let ordered = ordered.migrate_from(1, |old: u16| i64::from(old));
    /// # }
    /// ```
    pub fn migrate_from<Old: Value, New: Value>(
        self,
        version: u32,
        migrate: impl Fn(Old) -> New + Send + Sync + 'static,
    ) -> EventStream<'g, T> {
        self.with_step(Step::new(version, true, migrate))
    }

    /// Like [`DStream::drop_unreadable`](crate::DStream::drop_unreadable). A key with an unreadable value loses its state, its
    /// open windows and its waiting records, because they are stored together.
    pub fn drop_unreadable(self) -> EventStream<'g, T> {
        self.records.graph.drop_unreadable(self.preceding_operator().as_ref(), &self.records.label);
        self
    }

    fn with_step(self, step: Step) -> Self {
        self.records.graph.add_step(self.preceding_operator().as_ref(), &self.records.label, step);
        self
    }

    fn preceding_operator(&self) -> Option<Arc<dyn AnyOperator>> {
        if let Some(values) = self.lates.as_ref()?.values.get() {
            return Some(values.clone());
        }
        let name = &*self.lates.as_ref()?.operator;
        self.records
            .graph
            .with_program(|parts| parts.state.operators.iter().find(|known| known.name() == name).cloned())
    }
}
