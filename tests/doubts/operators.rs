//! The doubts of operators.

use millpond::prelude::*;
use millpond_testkit::TestPond;

use crate::harness::three_ways;

#[test]
fn stray_addition() {
    let pipeline = |graph: &Graph<'_>| {
        graph.accumulator("seen").add(5);
        graph.source("in", FileSource::directory("in")).print();
        Ok(())
    };
    let sums = three_ways(Doubt::STRAY_ADDITION, "seen", 1, |way| {
        let mut pond = TestPond::with(pipeline, move |builder| way.apply(builder));
        Ok((pond.tick().doubts(), pond.running().unwrap().accumulators()["seen"]))
    });
    assert_eq!(sums, (0, Some(0)));
}
