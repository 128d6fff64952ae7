//! Calls and sinks for records with event time.

use millpond_connector::error::{BoxError, Result};
use millpond_connector::sink::{EncodedSink, IntoSink, Records};
use millpond_connector::time::BatchTime;

use super::EventStream;
use crate::compute::rdd::Key;
use crate::graph::stream::DStream;
use crate::operators::calls::settings::{CallFailed, Calls};

/// Kafka refuses records from more than an hour ahead. Brokers have clocks of their own.
const MOST_AHEAD_MS: u64 = 50 * 60_000;

fn with_answers<T: Send + 'static, A: Send + 'static>(
    answered: DStream<'_, ((u64, T), A)>,
) -> DStream<'_, (u64, (T, A))> {
    answered.map(|((time_ms, record), answer)| (time_ms, (record, answer)))
}

impl<'g, T: Send + 'static> EventStream<'g, T> {
    /// Like [`DStream::map_async`]. The records keep their times.
    ///
    /// ```
    /// # use millpond::{MaterializedTable, prelude::*};
    /// # use millpond::event::EventStream;
    /// # async fn score(user: u64) -> std::io::Result<u64> { Ok(user) }
    /// # fn f<'g>(users: EventStream<'g, u64>, calls: millpond::calls::Calls) {
    /// let scored = users.map_async("scores", calls, |user| *user, score);
    /// # }
    /// ```
    pub fn map_async<R, A, E, F>(
        self,
        name: &str,
        calls: Calls,
        request: impl Fn(&T) -> R + Send + Sync + 'static,
        call: impl Fn(R) -> F + Send + Sync + 'static,
    ) -> EventStream<'g, (T, Result<A, CallFailed>)>
    where
        R: Key + Clone,
        A: Key,
        E: Into<BoxError> + 'static,
        F: Future<Output = Result<A, E>> + Send + 'static,
    {
        self.apply(|records| with_answers(records.map_async(name, calls, move |(_, record)| request(record), call)))
    }

    /// Like [`DStream::map_recorded`]. The records keep their times.
    ///
    /// ```
    /// # use millpond::{MaterializedTable, prelude::*};
    /// # use millpond::event::EventStream;
    /// # fn f<'g>(orders: EventStream<'g, u64>) {
    /// let seen = orders.map_recorded("seen", |_| (), |()| std::time::SystemTime::now());
    /// # }
    /// ```
    pub fn map_recorded<R: Key, A: Key>(
        self,
        name: &str,
        request: impl Fn(&T) -> R + Send + Sync + 'static,
        answer: impl Fn(R) -> A + Send + Sync + 'static,
    ) -> EventStream<'g, (T, A)> {
        self.apply(|records| with_answers(records.map_recorded(name, move |(_, record)| request(record), answer)))
    }

    /// Commits each batch's records to a sink, exactly once, like [`DStream::sink`]. Kafka stores their times as timestamps.
    ///
    /// A time more than 50 minutes after that of its batch is stored as these 50 minutes, because brokers refuse timestamps from
    /// more than an hour ahead.
    pub fn sink<M>(self, name: &str, sink: impl EncodedSink<T, M>)
    where
        T: serde::Serialize,
    {
        use millpond_connector::sink::Encode;
        let (sink, encoder) = sink.into_parts();
        self.sink_stamped(name, sink, move |record, _, out| encoder.encode(record, out));
    }

    /// Like [`DStream::sink_records`]. A record that sets no timestamp gets its event time.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(lines: millpond::event::EventStream<'_, String>) {
    /// lines.sink_records("out", FileSink::text("out"), |line, _, out| {
    ///     out.record().value(line).end();
    ///     millpond::Result::<()>::Ok(())
    /// });
    /// # }
    /// ```
    pub fn sink_records<E: Into<BoxError>>(
        self,
        name: &str,
        sink: impl IntoSink,
        encode: impl Fn(&T, BatchTime, &mut Records) -> Result<(), E> + Send + Sync + 'static,
    ) where
        T: serde::Serialize,
    {
        self.sink_stamped(name, sink, move |record, batch, out| {
            encode(record, batch, out).map_err(crate::operators::output::encoding_failed)
        });
    }

    fn sink_stamped(
        self,
        name: &str,
        sink: impl IntoSink,
        encode: impl Fn(&T, BatchTime, &mut Records) -> millpond_connector::Result<()> + Send + Sync + 'static,
    ) where
        T: serde::Serialize,
    {
        let to_value = |(_, record): &(u64, T)| serde_json::to_value(record);
        self.records.sink_encoded(name, sink, to_value, move |(time_ms, record), batch, out| {
            out.stamp(Some((*time_ms).min(batch.as_ms().saturating_add(MOST_AHEAD_MS))));
            let outcome = encode(record, batch, out);
            out.stamp(None);
            outcome
        });
    }
}
