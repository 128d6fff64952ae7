//! Failures that occur while an earlier one is being handled.

use std::sync::Arc;

use millpond::source::{Backlog, Pacing, Plan, PlanRequest, QueueSource, Replay, Source, SourcePartition, SourceStart};
use millpond::{BatchTime, Error, ErrorKind, Result, seconds};

use crate::support::*;

#[test]
fn a_recovery_that_fails_does_not_hide_the_failure_before_it() {
    let bench = Bench::new();
    let queue = queue_of(vec![vec![1_u64], vec![2]]);
    let running = bench.start(|graph| {
        let collection = bench.collection.clone();
        let numbers = graph.source("in", source(&queue)).map(move |number| {
            if number == 2 {
                // Recovery refuses a sink that has lost its cursor.
                collection.lose("out");
                panic!("cannot process 2");
            }
            number
        });
        numbers.sink("out", bench.collection.sink());
        Ok(())
    });
    bench.tick(&running);
    bench.clock.advance(seconds(1));
    let stopped = running.await_termination().map_err(|error| error.to_string());
    assert!(stopped.as_ref().is_err_and(|error| error.contains("cannot process 2")), "{stopped:?}");
}

#[test]
fn a_failure_that_the_context_has_recovered_from_is_not_reported_with_a_later_one() {
    let bench = Bench::new();
    let queue = queue_of(vec![vec![1_u64], vec![2]]);
    let running = bench.start(|graph| {
        let numbers = graph.source("in", source(&queue)).map(|number| {
            assert!(number != 2, "cannot process 2");
            number
        });
        numbers.sink("out", bench.collection.sink());
        Ok(())
    });
    bench.collection.fail_next_commit("out");
    bench.tick(&running);
    assert_eq!(running.progress().recoveries, 1);
    bench.clock.advance(seconds(1));
    let error = running.await_termination().expect_err("the batch fails").to_string();
    assert!(error.contains("cannot process 2") && !error.contains("the commit fails"), "{error}");
}

/// A queue whose first `read` and second `plan` fail.
struct Unsteady {
    queue: QueueSource<u64>,
    reads: u32,
    plans: u32,
}

/// Fails the call with this number, counted from 1.
fn fail_call(calls: &mut u32, number: u32) -> Result<()> {
    *calls += 1;
    if *calls == number { Err(Error::new(ErrorKind::Program, "fails once")) } else { Ok(()) }
}

impl Source for Unsteady {
    type Item = u64;

    fn kind(&self) -> &'static str {
        self.queue.kind()
    }

    fn identity(&self) -> String {
        self.queue.identity()
    }

    fn replay(&self) -> Replay {
        self.queue.replay()
    }

    fn start(&mut self, start: SourceStart) -> Result<()> {
        self.queue.start(start)
    }

    fn plan(&mut self, request: &PlanRequest) -> Result<Plan> {
        fail_call(&mut self.plans, 2)?;
        self.queue.plan(request)
    }

    fn read(&mut self, plan: &Plan) -> Result<Vec<Arc<dyn SourcePartition<u64>>>> {
        fail_call(&mut self.reads, 1)?;
        self.queue.read(plan)
    }

    fn release(&mut self, committed: BatchTime) {
        self.queue.release(committed);
    }

    fn backlog(&self) -> Backlog {
        Backlog { has_pending: self.queue.backlog().has_pending, ..Backlog::default() }
    }

    fn pacing(&mut self) -> &mut dyn Pacing {
        self
    }
}

impl Pacing for Unsteady {
    fn pending_since(&mut self, request: &PlanRequest) -> Result<Option<BatchTime>> {
        self.queue.pending_since(request)
    }
}

#[test]
fn h10_two_failures_in_one_step_cause_one_recovery_and_no_batch_is_computed_twice() {
    let bench = Bench::new();
    let queue = queue_of(vec![vec![1_u64], vec![2]]);
    let running = bench.start(|graph| {
        let numbers = graph.source("in", Unsteady { queue: source(&queue), reads: 0, plans: 0 });
        let sums = numbers
            .map(|number| ((), number))
            .update_state_by_key("sum", |new, old| Some(old.unwrap_or(0) + new.sum()));
        sums.map(|((), sum)| sum).sink("out", bench.collection.sink());
        Ok(())
    });
    // After the first plan, the driver computes its batch and plans the second one: both fail.
    bench.clock.advance(seconds(2));
    running.await_committed(BatchTime::from_ms(2000), LIMIT).expect("the batches commit");
    let recoveries = running.progress().recoveries;
    running.stop().expect("it stops");
    assert_eq!(bench.outputs::<u64>("out", 2), [[1], [3]]);
    assert_eq!(recoveries, 1);
}
