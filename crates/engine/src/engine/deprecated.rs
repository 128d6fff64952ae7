//! Names of earlier releases, which forward to the current ones.

use std::fmt::Display;
use std::time::Duration;

use millpond_connector::BatchTime;
use millpond_connector::sink::{Encoded, IntoSink, Json};
use millpond_connector::source::MalformedRecord;
use serde::Serialize;

use super::Builder;
use crate::rdd::{Key, Value};
use crate::stream::{DStream, Values};

impl Builder {
    #[deprecated(note = "use `truncate_corrupt_log`")]
    #[doc(hidden)]
    pub fn keep_log_before_damage(self) -> Self {
        self.truncate_corrupt_log()
    }

    #[deprecated(note = "use `memory`, which limits all memory of the context")]
    #[doc(hidden)]
    pub fn memory_limit_bytes(mut self, bytes: u64) -> Self {
        self.settings.fixed_parts.state = Some(bytes);
        self
    }

    #[deprecated(note = "use `memory`, which limits all memory of the context")]
    #[doc(hidden)]
    pub fn waiting_limit_bytes(mut self, bytes: u64) -> Self {
        self.settings.fixed_parts.input = Some(bytes);
        self
    }

    #[deprecated(note = "remove the call: any number of missed batches is computed in pieces")]
    #[doc(hidden)]
    pub fn max_missed_batches(mut self, batches: u64) -> Self {
        self.settings.max_missed_batches = Some(batches);
        self
    }
}

impl<'g, T: Send + 'static> DStream<'g, T> {
    #[deprecated(note = "use `sink`")]
    #[doc(hidden)]
    pub fn sink_text(self, name: &str, sink: impl IntoSink)
    where
        T: Serialize + Display,
    {
        self.sink_value(name, sink, |record| record.to_string());
    }

    #[deprecated(note = "use `sink` with `FileSink::json`, `KafkaSink::json` or `Encoded(sink, Json)`")]
    #[doc(hidden)]
    pub fn sink_json(self, name: &str, sink: impl IntoSink)
    where
        T: Serialize,
    {
        self.sink(name, Encoded(sink, Json));
    }

    #[deprecated(note = "use `split_malformed`")]
    #[doc(hidden)]
    pub fn split_refused(self) -> (Self, DStream<'g, MalformedRecord>) {
        self.split_malformed()
    }

    #[deprecated(note = "use `reduce_by_window`")]
    #[doc(hidden)]
    pub fn reduce_by_window_without_inverse(
        self,
        name: &str,
        f: impl Fn(T, T) -> T + Send + Sync + 'static,
        length: Duration,
        slide: Duration,
    ) -> Self
    where
        T: Value,
    {
        self.reduce_by_window(name, f, length, slide)
    }
}

impl<'g, K: Key, V: Send + 'static> DStream<'g, (K, V)> {
    #[deprecated(note = "use `update_active_by_key`")]
    #[doc(hidden)]
    pub fn update_touched_by_key<S: Value>(
        self,
        name: &str,
        f: impl Fn(Values<'_, V>, Option<S>) -> Option<S> + Send + Sync + 'static,
    ) -> DStream<'g, (K, S)> {
        self.update_active_by_key(name, f)
    }

    #[deprecated(note = "use `update_active_by_key_with`")]
    #[doc(hidden)]
    pub fn update_touched_by_key_with<S: Value>(
        self,
        name: &str,
        f: impl Fn(BatchTime, &K, Values<'_, V>, Option<S>) -> Option<S> + Send + Sync + 'static,
    ) -> DStream<'g, (K, S)> {
        self.update_active_by_key_with(name, f)
    }
}

impl<'g, K: Key + Clone, V: Value> DStream<'g, (K, V)> {
    #[deprecated(note = "use `reduce_by_key_and_window`")]
    #[doc(hidden)]
    pub fn reduce_by_key_and_window_without_inverse(
        self,
        name: &str,
        f: impl Fn(V, V) -> V + Send + Sync + 'static,
        length: Duration,
        slide: Duration,
    ) -> DStream<'g, (K, V)> {
        self.reduce_by_key_and_window(name, f, length, slide)
    }

    #[deprecated(note = "use `reduce_by_key_and_window_incremental_filtered`")]
    #[doc(hidden)]
    pub fn reduce_by_key_and_window_filtered(
        self,
        name: &str,
        f: impl Fn(V, V) -> V + Send + Sync + 'static,
        inverse: impl Fn(V, V) -> V + Send + Sync + 'static,
        keep: impl Fn(&K, &V) -> bool + Send + Sync + 'static,
        length: Duration,
        slide: Duration,
    ) -> DStream<'g, (K, V)> {
        self.reduce_by_key_and_window_incremental_filtered(name, f, inverse, keep, length, slide)
    }
}
