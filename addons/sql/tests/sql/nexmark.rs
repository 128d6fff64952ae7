//! The views of the benchmark, compared with its model.

#[expect(dead_code, reason = "the benchmark has larger batches")]
#[path = "../../../../benches/nexmark/events.rs"]
mod events;
#[path = "../../../../benches/nexmark/model.rs"]
mod model;
#[path = "../../../../benches/nexmark/output.rs"]
mod output;
#[path = "../../../../benches/views/views.rs"]
mod queries;

use std::sync::Arc;

use millpond::BoxError as Failure;
use millpond::prelude::*;
use millpond::source::{Queue, QueueSource};
use millpond_testkit::TestPond;

#[test]
fn each_view_agrees_with_the_model() {
    let events = events::stretched();
    for query in queries::all() {
        let (queue, place, rows) = (Queue::new(), tempfile::tempdir().unwrap(), Arc::default());
        events.chunks(700).for_each(|batch| queue.push(batch.to_vec()));
        let out = output::Output { rows: Some(Arc::clone(&rows)), place: place.path().into() };
        let pipeline = move |graph: &Graph<'_>| {
            queries::describe(
                query,
                graph.source("events", QueueSource::one_at_a_time(&queue).replayable()),
                seconds(1),
                &out,
            );
            Ok(())
        };
        // A version is complete when the clock has passed it.
        let mut pond = TestPond::starting_at(events[0].timestamp() + 3_600_000, pipeline);
        (0..7).for_each(|_| _ = pond.tick());
        model::check("a view", query, &events, rows.lock().unwrap().clone()).unwrap();
    }
}
