//! `api.rs` for the library of d796706b, which has an edition and allows doubts by name.

#![allow(dead_code, unused_imports, unused_macros, reason = "each test program uses some of them")]

use millpond::event::Watermarks;
use millpond::{Builder, DStream, Doubt, StreamingContext};

/// What the scenarios rely on, and where. A place that a program lacks has no effect.
const ALLOWED: [(Doubt, &str); 7] = [
    (Doubt::LATE_RECORDS, "days ordered waiting group top distinct sums time.rows windows totals v5 v6 v7"),
    (Doubt::LATE_RECORDS, "event.drop_duplicates_within event.in_time_order event.join_between event.left_join_between"),
    (Doubt::LATE_RECORDS, "event.map_with_state event.session event.sliding event.tumbling plain-windows paced-windows"),
    (Doubt::PACED_WATERMARK, "paced-time"),
    (Doubt::UNMATCHED_RECORDS, "rows"),
    (Doubt::UNORDERED_CHANGES, "references"),
    (Doubt::FILTERED_RESULTS, "references"),
];

pub(crate) fn builder(application: &str) -> Builder {
    let builder = StreamingContext::builder(application);
    if !millpond_upgrade::has_edition() {
        return builder;
    }
    let allowed = ALLOWED.into_iter().flat_map(|(doubt, places)| places.split(' ').map(move |place| (doubt, place)));
    allowed.fold(builder.edition(2), |builder, (doubt, place)| builder.allow(doubt, place))
}

pub(crate) fn keep_pace(watermarks: Watermarks) -> Watermarks {
    watermarks
}

pub(crate) fn as_events<T: Send + 'static>(stream: DStream<'_, T>) -> DStream<'_, T> {
    stream
}

macro_rules! unless_edition {
    ($learner:expr, $modifier:ident) => {
        $learner
    };
}
pub(crate) use unless_edition;
