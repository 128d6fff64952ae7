//! Runs the tests of all services in one program. `tests/programs` at the repository's root kills their real processes.

#[path = "fraud_flags/tests.rs"]
mod fraud_flags;
#[path = "fraud_rings/tests.rs"]
mod fraud_rings;
#[path = "leaderboard/tests.rs"]
mod leaderboard;
#[path = "live_kmeans/tests.rs"]
mod live_kmeans;
#[path = "log_alerts/tests.rs"]
mod log_alerts;
#[path = "model_features/tests.rs"]
mod model_features;
#[path = "order_book/tests.rs"]
mod order_book;
#[path = "sensor_anomalies/tests.rs"]
mod sensor_anomalies;
#[path = "shop_sessions/tests.rs"]
mod shop_sessions;
#[path = "trending_hashtags/tests.rs"]
mod trending_hashtags;

use millpond::Graph;
use millpond_gallery::runner::{Io, Page};
use millpond_testkit::TestPond;
use serde_json::Value;

const DAY_MS: u64 = 24 * 60 * 60_000;
const NOTHING: [Value; 0] = [];

/// Starts a service. The test kit replaces its sources and sinks.
fn start(pipeline: fn(&Graph, &Io)) -> TestPond {
    // Later than all records, because watermarks ignore times from the future.
    TestPond::starting_at(100 * DAY_MS, move |graph| {
        pipeline(graph, &Io::Local { start_ms: 0, output: "unused".into() });
        Ok(())
    })
}

/// Processes one batch and recovers twice: after a crash, then after a graceful stop.
#[track_caller]
fn process_and_crash(pond: &mut TestPond, source: &str, records: impl IntoIterator<Item = Value>) {
    pond.feed(source, records.into_iter().map(millpond_testkit::json)).tick();
    pond.crash().start().unwrap();
    pond.stop_gracefully().unwrap();
    pond.start().unwrap();
}

/// Returns what a service's page would draw. The restart makes sure that served state shows the newest batch.
fn page_data(pond: &mut TestPond, page: Page) -> Value {
    pond.stop_gracefully().unwrap();
    pond.start().unwrap();
    (page.data)(pond.running().unwrap()).unwrap()
}
