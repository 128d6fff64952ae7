//! A join sees all rows that the source of its table has, or fails.

use millpond::source::{
    NextTime, Pacing, Plan, PlanRequest, QueueSource, Replay, Source, SourcePartition, SourceStart,
};

use super::*;
use crate::support::{queue_of, source};

/// Has timestamps, and is loaded after two plans.
struct Timed {
    queue: QueueSource<Pair>,
    plans: u32,
    obeys_limit: bool,
}

impl Source for Timed {
    type Item = Pair;

    fn kind(&self) -> &'static str {
        "timed"
    }

    fn identity(&self) -> String {
        String::new()
    }

    fn replay(&self) -> Replay {
        self.queue.replay()
    }

    fn start(&mut self, start: SourceStart) -> Result<()> {
        self.queue.start(start)
    }

    fn plan(&mut self, request: &PlanRequest) -> Result<Plan> {
        self.plans += 1;
        let max_records = request.max_records.filter(|_| self.obeys_limit);
        self.queue.plan(&PlanRequest {
            time: request.time,
            interval: request.interval,
            max_records,
            ..PlanRequest::default()
        })
    }

    fn read(&mut self, plan: &Plan) -> Result<Vec<Arc<dyn SourcePartition<Pair>>>> {
        self.queue.read(plan)
    }

    fn release(&mut self, _: BatchTime) {}

    fn pacing(&mut self) -> &mut dyn Pacing {
        self
    }
}

impl Pacing for Timed {
    fn is_loaded(&mut self) -> bool {
        self.plans >= 2
    }

    fn next_time(&self) -> Option<NextTime> {
        Some(NextTime { earliest_ms: 0, is_awaited: false })
    }
}

fn join<'g>(bench: &Bench, records: Pairs<'g>, rows: Pairs<'g>) {
    let table = rows.map(|(key, row)| (key, Some(row))).to_table("known");
    records.left_join_table(&table).map(|(_, (_, row))| row).sink("out", bench.collection.sink());
}

/// Starts the join of a record whose row comes in the second batch.
fn with_a_late_row(bench: &Bench, builder: Builder, obeys_limit: bool) -> Running {
    let timed = |batches| Timed { queue: source(&queue_of(batches)), plans: 0, obeys_limit };
    let context = builder.open(|graph| {
        let rows = graph.source("rows", timed(vec![vec![(1, 10)], vec![(2, 20)]]));
        join(bench, graph.source("in", timed(vec![vec![(2, 0)]])), rows);
        Ok(())
    });
    context.unwrap().start().unwrap()
}

#[test]
fn a_table_is_loaded_first_even_if_sources_are_aligned() {
    let bench = Bench::new();
    let running = with_a_late_row(&bench, bench.builder().align_sources(seconds(1)), true);
    (0..3).for_each(|_| bench.tick(&running));
    assert_eq!(output::<Option<u64>>(&bench.collection, "out"), [Some(20)]);
}

#[test]
fn a_source_that_does_not_wait_for_its_table_stops_the_pipeline() {
    let bench = Bench::new();
    let running = with_a_late_row(&bench, bench.builder(), false);
    bench.clock.advance(seconds(1));
    assert_has(
        &running.await_termination_for(LIMIT).unwrap_err().to_string(),
        &["`in`", "max_records", "without_waiting()"],
    );
}

#[test]
fn a_new_table_of_a_source_that_has_read_rows_is_refused_unless_that_is_accepted() {
    let bench = Bench::new();
    Life::start(&bench, &|pairs| pairs.discard()).batch(&[(1, 1)]).running.stop_gracefully().unwrap();
    let pipeline = |rows: Pairs<'_>| join(&bench, rows.graph().source("records", channel().1), rows);
    assert_has(&error_at_start(&bench, &pipeline), &["table `known`", "`in`", "accept_changed_program()"]);
    drop(Life::with(&bench, Builder::accept_changed_program, &pipeline));
    Life::start(&bench, &pipeline).batch(&[]);
}

#[test]
fn a_table_that_is_loaded_once_is_waited_for_only_until_then() {
    let bench = Bench::new();
    let (rows, records) = (queue_of(vec![vec![(1, 10)], vec![(2, 20)]]), queue_of(vec![vec![(2, 0)]]));
    let life = |batches| {
        let running = bench.start(|graph| {
            let rows = graph.source("rows", Timed { queue: source(&rows), plans: 0, obeys_limit: true });
            let table = rows.map(|(key, row)| (key, Some(row))).to_table("known").loaded_once();
            let joined = graph.source("in", source(&records)).left_join_table(&table);
            joined.map(|(_, (_, row)): (u64, (u64, _))| row).sink("out", bench.collection.sink());
            Ok(())
        });
        (0..batches).for_each(|_| bench.tick(&running));
        running.stop().unwrap();
        output::<Option<u64>>(&bench.collection, "out")
    };
    assert_eq!(life(1), []);
    assert_eq!(life(2), [Some(20)]);
    records.push(vec![(1, 0)]);
    assert_eq!(life(1), [Some(20), Some(10)]);
}
