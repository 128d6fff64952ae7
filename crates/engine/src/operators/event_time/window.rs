//! Windows over event time: tumbling, sliding, and sessions. A window puts its results out once, when the watermark has passed its end.

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use millpond_connector::error::Result;
use millpond_state::hash;
use serde::{Deserialize, Serialize};

#[cfg(feature = "calendar")]
use super::calendar::{Calendar, Period, Periods};
use super::logic::{CallOf, Rules};
use super::panes::{Panes, Shape};
use super::session::Sessions;
use super::watermarks::ms;
use super::wiring::Combine;
use super::{EventStream, combine};
use crate::compute::rdd::{Key, Value};
use crate::operators::calls::json;
use crate::operators::state::Part;

/// A stretch of event time, in ms since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Window {
    /// The first time in the window.
    pub start_ms: u64,
    /// The first time after it.
    pub end_ms: u64,
}

/// A keyed stream that is divided into windows of event time.
#[must_use = "choose what to compute for each window: reduce or fold"]
pub struct Windowed<'g, K, V> {
    pub(super) stream: EventStream<'g, (K, V)>,
    pub(super) extent: Extent,
}

pub(super) enum Extent {
    Fixed(Shape),
    Session {
        gap_ms: u64,
    },
    #[cfg(feature = "calendar")]
    Calendar(Calendar),
}

impl<'g, K: Key, V: Send + 'static> EventStream<'g, (K, V)> {
    /// Divides event time into windows of this size, one after the other. They begin at multiples of their size since 1970.
    ///
    /// ```
    /// # use millpond::{event::EventStream, prelude::*};
    /// # fn f<'g>(payments: EventStream<'g, (String, u64)>) {
    /// // The turnover of each shop and hour.
    /// payments.tumbling(minutes(60)).reduce("per-hour", |a, b| a + b).into_stream().print();
    /// # }
    /// ```
    pub fn tumbling(self, size: Duration) -> Windowed<'g, K, V> {
        self.sliding(size, size)
    }

    /// Begins a window of this size at every multiple of `slide`. A record belongs to several of them.
    ///
    /// ```
    /// # use millpond::{event::EventStream, prelude::*};
    /// # fn f<'g>(payments: EventStream<'g, (String, u64)>) {
    /// // The turnover of each shop in the last hour, every minute.
    /// payments.sliding(minutes(60), minutes(1)).reduce("last-hour", |a, b| a + b).into_stream().print();
    /// # }
    /// ```
    pub fn sliding(self, size: Duration, slide: Duration) -> Windowed<'g, K, V> {
        let shape = Shape::of_ms(ms(size), ms(slide));
        if !shape.is_valid() {
            self.records.graph.fail(format!(
                "windows of `{}`: their slide is {slide:?} and their size {size:?}. The slide must be at least a millisecond, and not \
                 longer than the size",
                self.records.label
            ));
        }
        Windowed { stream: self, extent: Extent::Fixed(shape) }
    }

    /// Divides event time into the days, weeks or months of a time zone, which has its IANA name. Needs the feature `calendar`.
    /// Opening the context fails if the zone is unknown.
    ///
    /// ```
    /// # use millpond::event::{EventStream, Period};
    /// # fn f<'g>(payments: EventStream<'g, (String, u64)>) {
    /// payments.calendar(Period::Day, "Europe/Berlin").reduce("per-day", |a, b| a + b).into_stream().print();
    /// # }
    /// ```
    #[cfg(feature = "calendar")]
    pub fn calendar(self, period: Period, zone: &str) -> Windowed<'g, K, V> {
        let Some(calendar) = Calendar::new(period, zone) else {
            self.records.graph.fail(format!(
                "windows of `{}`: the time zone {zone:?} is unknown. Use an IANA name, such as \"Europe/Berlin\" or \"UTC\"",
                self.records.label
            ));
            return self.tumbling(Duration::MAX);
        };
        Windowed { stream: self, extent: Extent::Calendar(calendar) }
    }

    /// Divides the records of each key into sessions: a session ends when the key has no record for `gap`. Its window reaches from the
    /// first record to the end of this silence.
    ///
    /// ```
    /// # use millpond::{event::EventStream, prelude::*};
    /// # fn f<'g>(clicks: EventStream<'g, (String, u64)>) {
    /// // The clicks of each visit, which ends after half an hour without any.
    /// clicks.session(minutes(30)).fold("visits", 0_u64, |clicks, _| clicks + 1, |a, b| a + b).into_stream().print();
    /// # }
    /// ```
    pub fn session(self, gap: Duration) -> Windowed<'g, K, V> {
        let gap_ms = ms(gap);
        if gap_ms == 0 {
            self.records
                .graph
                .fail(format!("sessions of `{}`: their gap is {gap:?}, less than a ms", self.records.label));
        }
        Windowed { stream: self, extent: Extent::Session { gap_ms } }
    }
}

impl<'g, K: Key, V: Send + 'static> Windowed<'g, K, V> {
    /// Reduces the values of each key and window to one. A window's result is put out once, when the watermark has passed its end.
    /// Its time is the last millisecond of the window.
    ///
    /// `name` identifies the state in the checkpoint. The function must be associative and
    /// commutative.
    ///
    /// ```
    /// # use millpond::{event::EventStream, prelude::*};
    /// # fn f<'g>(temperatures: EventStream<'g, (String, i64)>, place: &std::path::Path) {
    /// temperatures
    ///     .tumbling(minutes(10))
    ///     .reduce("highest", |a, b| a.max(b))
    ///     .map(|((sensor, window), highest)| format!("{sensor} {}-{} {highest}", window.start_ms, window.end_ms))
    ///     .sink("out", FileSink::text(place));
    /// # }
    /// ```
    pub fn reduce(self, name: &str, f: impl Fn(V, V) -> V + Send + Sync + 'static) -> EventStream<'g, ((K, Window), V)>
    where
        V: Value,
    {
        let f = Arc::new(f);
        let merge = f.clone();
        let combine =
            if let Extent::Fixed(shape) = self.extent { Some(combine::by_pane(shape, f.clone())) } else { None };
        let add = move |before: Option<V>, value| match before {
            Some(before) => f(before, value),
            None => value,
        };
        self.compute(name, add, move |a, b| merge(a, b), combine)
    }

    /// Folds the values of each key and window, beginning with `zero`. `merge` combines the results of two parts of a window, the
    /// earlier one first.
    ///
    /// ```
    /// # use millpond::{event::EventStream, prelude::*};
    /// # fn f<'g>(prices: EventStream<'g, (String, f64)>) {
    /// // Count and sum, for an average.
    /// prices
    ///     .tumbling(minutes(1))
    ///     .fold("averages", (0_u64, 0.0), |(n, sum), price| (n + 1, sum + price), |a, b| (a.0 + b.0, a.1 + b.1))
    ///     .map(|((article, _window), (n, sum))| (article, sum / n as f64))
    ///     .into_stream()
    ///     .print();
    /// # }
    /// ```
    pub fn fold<A: Value + Sync>(
        self,
        name: &str,
        zero: A,
        add: impl Fn(A, V) -> A + Send + Sync + 'static,
        merge: impl Fn(A, A) -> A + Send + Sync + 'static,
    ) -> EventStream<'g, ((K, Window), A)> {
        self.compute(name, move |before, value| add(before.unwrap_or_else(|| zero.clone()), value), merge, None)
    }

    pub(super) fn compute<A: Value>(
        self,
        name: &str,
        add: impl Fn(Option<A>, V) -> A + Send + Sync + 'static,
        merge: impl Fn(A, A) -> A + Send + Sync + 'static,
        combine: Option<Combine<(K, (u64, V))>>,
    ) -> EventStream<'g, ((K, Window), A)> {
        let results = match self.extent {
            Extent::Fixed(shape) => {
                self.stream.keyed_with(name, Windows { shape, add, merge, value: PhantomData }, 0, combine, Some)
            }
            #[cfg(feature = "calendar")]
            Extent::Calendar(calendar) => self.stream.keyed(name, Periods { calendar, add, value: PhantomData }, 0),
            Extent::Session { gap_ms } => {
                self.stream.keyed(name, Sessions { gap_ms, add, merge, value: PhantomData }, 0)
            }
        };
        results.by_window()
    }
}

impl<'g, K: Key, A: Send + 'static> EventStream<'g, (K, (Window, A))> {
    pub(super) fn by_window(self) -> EventStream<'g, ((K, Window), A)> {
        self.convert(|results| results.map(|(key, (window, value))| ((key, window), value)))
    }
}

/// Windows of a fixed size.
struct Windows<A, Add, Merge> {
    shape: Shape,
    add: Add,
    merge: Merge,
    value: PhantomData<fn() -> A>,
}

impl<V, A, Add, Merge> Rules<V> for Windows<A, Add, Merge>
where
    A: Value,
    Add: Fn(Option<A>, V) -> A + Send + Sync + 'static,
    Merge: Fn(A, A) -> A + Send + Sync + 'static,
{
    const KIND: &'static str = "event_time_window";
    const SCREENS: bool = true;
    type State = Panes<A>;
    type Output = (Window, A);
    type First = u64;
    type Second = u64;

    fn parts() -> Vec<Part> {
        vec![Part::at::<A>(&["state", "panes", "*", "1"])]
    }

    fn settings(&self) -> String {
        format!("windows every {} ms, {} ms long", self.shape.slide_ms, self.shape.size_ms)
    }

    fn is_late(&self, _: Option<&Panes<A>>, time_ms: u64, watermark_ms: u64) -> bool {
        self.shape.last_of(time_ms) < self.shape.first_after(watermark_ms)
    }

    fn add(&self, state: &mut Panes<A>, time_ms: u64, value: V, call: &mut CallOf<Self, V>) {
        state.add(self.shape, time_ms, value, self.shape.first_after(call.before_ms), &self.add);
    }

    fn due_ms(&self, state: &Panes<A>) -> Option<u64> {
        state.next(self.shape).map(|window_ms| window_ms.saturating_add(self.shape.size_ms))
    }

    fn complete(&self, state: &mut Panes<A>, key: &[u8], watermark_ms: u64, call: &mut CallOf<Self, V>) -> Result<()> {
        let seed = if self.shape.has_folds::<A>() { hash::key_hash(key) } else { 0 };
        while let Some(start_ms) = state.next(self.shape) {
            let end_ms = start_ms.saturating_add(self.shape.size_ms);
            if end_ms > watermark_ms {
                break;
            }
            let is_admitted = call.due.admits("a window that ends", key, end_ms, &|| json(state));
            let value =
                if is_admitted { state.fold(self.shape, start_ms, seed, &self.merge) } else { state.pass_over() };
            call.out.extend(value.map(|value| (end_ms - 1, (Window { start_ms, end_ms }, value))));
            state.close(self.shape, start_ms);
        }
        Ok(())
    }
}
