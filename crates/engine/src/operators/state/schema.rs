//! What a program calls to change the type of stored values.

use std::any::type_name;
use std::sync::Arc;

use super::{AnyOperator, Step};
use crate::compute::rdd::{Key, Value};
use crate::graph::Graph;
use crate::graph::stream::DStream;

impl<'g, T: Send + 'static> DStream<'g, T> {
    /// Sets the schema version of the values that the preceding operator or window stores. `migrate` converts a value of the
    /// previous version. All stored values are migrated once, at the next start. A new field with a default and a new variant need
    /// no migration.
    ///
    /// Keep the calls for earlier versions: older state then passes through each of them. They must be made directly on the
    /// operator's result; otherwise opening the context fails.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(words: DStream<'_, (String, u64)>) {
    /// words
    ///     .update_active_by_key("counts", |ones, total: Option<i64>| Some(total.unwrap_or(0) + ones.sum() as i64))
    ///     .schema(2, |stored: u32| u64::from(stored))
    ///     .schema(3, |stored: u64| stored as i64)
    ///     .sink("out", FileSink::text("out"));
    /// # }
    /// ```
    pub fn schema<Old: Value, New: Value>(
        self,
        version: u32,
        migrate: impl Fn(Old) -> New + Send + Sync + Clone + 'static,
    ) -> DStream<'g, T> {
        self.graph.add_step(self.operator(), &self.label, Step::new(version.saturating_sub(1), false, migrate));
        self
    }

    /// Converts the values of an older schema version to the current one in one step. See [`schema`](Self::schema).
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(amounts: DStream<'_, (String, i64)>) -> DStream<'_, (String, i64)> {
    /// let totals = amounts.fold_state("totals", 0_i64, |total, amount| total + amount);
    /// totals.schema(3, |old: i32| i64::from(old)).migrate_from(1, |old: u16| i64::from(old))
    /// # }
    /// ```
    pub fn migrate_from<Old: Value, New: Value>(
        self,
        version: u32,
        migrate: impl Fn(Old) -> New + Send + Sync + 'static,
    ) -> DStream<'g, T> {
        self.graph.add_step(self.operator(), &self.label, Step::new(version, true, migrate));
        self
    }

    /// Replaces the states of the preceding operator that cannot be decoded. `rescue` gets the key and the stored bytes, and returns
    /// a new state, or `None` to remove the key. Every start reads all states while the program has this call.
    ///
    /// A state that decodes to a wrong value is not unreadable, and cannot be found.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # use serde_json::Value;
    /// # fn f(notes: DStream<'_, (u64, Option<Value>)>) -> DStream<'_, (u64, Option<Value>)> {
    /// notes.fold_state("notes", None, |_, new| new).on_unreadable(|account: &u64, bytes| {
    ///     eprintln!("the note of {account} was {bytes:?}");
    ///     Some(None::<Value>)
    /// })
    /// # }
    /// ```
    pub fn on_unreadable<K: Key, S: Value>(
        self,
        rescue: impl Fn(&K, &[u8]) -> Option<S> + Send + Sync + 'static,
    ) -> DStream<'g, T> {
        let types = self.operator().and_then(|operator| operator.stored_types());
        if !types.is_some_and(|types| types.set_rescue(rescue)) {
            let (label, key, state) = (&self.label, type_name::<K>(), type_name::<S>());
            self.graph.fail(format!("on_unreadable(..) on `{label}`, which does not keep a {state} for each {key}. A window takes drop_unreadable()"));
        }
        self
    }

    /// Drops what the preceding window or operator has stored and cannot decode, with a warning. Every start reads all its
    /// state while the program has this call.
    ///
    /// A window loses up to 2,048 values of one batch with each unreadable one, because they are stored together. The results
    /// of their keys can be wrong for one length of the window, and are exact afterwards.
    pub fn drop_unreadable(self) -> DStream<'g, T> {
        self.graph.drop_unreadable(self.operator(), &self.label);
        self
    }
}

impl Graph<'_> {
    pub(crate) fn drop_unreadable(&self, operator: Option<&Arc<dyn AnyOperator>>, label: &str) {
        match operator.and_then(|operator| operator.stored_types()) {
            Some(types) => types.drop_unreadable(),
            None => self.fail(format!("drop_unreadable() on `{label}`, which keeps no state")),
        }
    }

    pub(crate) fn add_step(&self, operator: Option<&Arc<dyn AnyOperator>>, label: &str, step: Step) {
        match operator.and_then(|operator| operator.stored_types()) {
            Some(types) => types.add(step),
            None => self.fail(format!("{} on `{label}`, which keeps no state", step.call())),
        }
    }
}
