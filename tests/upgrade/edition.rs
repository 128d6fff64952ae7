//! Turns the edition on where a fixture is continued with it. `scripts/fixtures` replaces this file for a commit without editions.

use millpond::{Builder, Doubt, StreamingContext};

/// What the scenarios rely on: they drop late records, keep pace, and have small numbers as times.
const OF_EVENT_TIME: [Doubt; 3] = [Doubt::LATE_RECORDS, Doubt::PACED_WATERMARK, Doubt::TIME_UNIT];

/// Returns the builder of an application, with the names of its operators over event time.
pub(crate) fn builder(application: &str, over_event_time: &[&str]) -> Builder {
    let builder = StreamingContext::builder(application);
    if !millpond_upgrade::has_edition() {
        return builder;
    }
    let allowed = over_event_time.iter().flat_map(|place| OF_EVENT_TIME.map(|doubt| (doubt, *place)));
    let allowed = allowed.chain((application == "operators").then_some((Doubt::KEPT_OUTLIER, "Regression")));
    // Its fixture continues with a new broker.
    let allowed = allowed.chain((application == "mqtt").then_some((Doubt::LOST_SESSION, "in")));
    let allowed = allowed.chain((application == "tables").then_some((Doubt::UNMATCHED_RECORDS, "rows")));
    // The program of a released fixture gives the updates of a table other keys, and leaves some of them out.
    let allowed = allowed.chain((application == "tables").then_some((Doubt::UNORDERED_CHANGES, "references")));
    let allowed = allowed.chain((application == "tables").then_some((Doubt::FILTERED_RESULTS, "references")));
    allowed.fold(builder.edition(2), |builder, (doubt, place)| builder.allow(doubt, place))
}
