//! Kills pipelines that receive from servers without a log of their own.

use millpond_chaos::faults;
use millpond_fault_injection::Arena;
use millpond_fault_injection::victim::Pipeline;

#[test]
fn killed_at_random_receivers_lose_nothing_that_they_acknowledged() {
    let seed = crate::seed();
    for pipeline in [Pipeline::Http, Pipeline::Mqtt, Pipeline::Flume, Pipeline::Kinesis] {
        let mut arena = Arena::new(pipeline, None, seed).unwrap();
        let kills = faults::of_processes().into_iter().filter(|fault| fault.name() == "killed-at-random");
        let report = arena.chaos().faults(kills).at_random(crate::repetitions(5).into()).seed(seed).run();
        report.assert_clean();
        assert!(report.results_judged > 0, "{pipeline:?}");
    }
}
