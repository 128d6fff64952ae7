//! Which commit decides a batch: sinks that are left out, that lag, or that refuse a row.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use millpond::files::MemoryFiles;
use millpond::orders::Order;
use millpond::sink::{Cursor, Encoded, Guarantee, Json, Records, Sink, SinkStart, SourcePositions};
use millpond::source::{Queue, requests};
use millpond::stream::State;
use millpond::{BatchTime, Builder, Error, ErrorKind, Result, Running, minutes, seconds};
use millpond_testkit::CollectingSink;

use crate::support::*;

/// A sink that needs no batch without output, and whose target can be away or refuse a row.
pub(crate) struct Picky {
    sink: CollectingSink,
    target: Arc<Target>,
    refusal: Option<Error>,
}

#[derive(Default)]
pub(crate) struct Target {
    is_away: AtomicBool,
    refuses_13: AtomicBool,
    /// It refuses only in `prepare`, when the result is sealed.
    checks_late: bool,
    has_no_transactions: bool,
}

impl Target {
    pub(crate) fn sink(self: &Arc<Self>, bench: &Bench) -> Encoded<Picky, Json> {
        Encoded(Picky { sink: bench.collection.sink(), target: self.clone(), refusal: None }, Json)
    }
}

impl Sink for Picky {
    fn guarantee(&self) -> Guarantee {
        if self.target.has_no_transactions { Guarantee::IdempotentByBatch } else { Guarantee::Transactional }
    }
    fn describe(&self) -> String {
        "a picky target".into()
    }
    fn idle_until(&self) -> Option<BatchTime> {
        Some(BatchTime::NEVER)
    }
    fn read_cursor(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
        self.sink.read_cursor(start)
    }
    fn fence(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
        self.sink.fence(start)
    }
    fn begin(&mut self, batch: BatchTime, positions: &[SourcePositions]) -> Result<()> {
        match self.target.is_away.load(SeqCst) {
            true => Err(Error::new(ErrorKind::Retry, "the target is away")),
            false => self.sink.begin(batch, positions),
        }
    }
    fn write(&mut self, batch: BatchTime, records: Records) -> Result<()> {
        if self.target.refuses_13.load(SeqCst) && records.iter().any(|record| record.value() == Some(b"13")) {
            self.refusal = Some(Error::new(ErrorKind::Program, "the target refuses a row"));
        }
        self.refusal.take_if(|_| !self.target.checks_late).map_or_else(|| self.sink.write(batch, records), Err)
    }
    fn prepare(&mut self, cursor: &Cursor) -> Result<()> {
        self.refusal.take().map_or_else(|| self.sink.prepare(cursor), Err)
    }
    fn commit(&mut self) -> Result<()> {
        self.sink.commit()
    }
    fn abort(&mut self) -> Result<()> {
        self.sink.abort()
    }
}

/// Copies one batch with the numbers 11 to 15 to a first sink, and to a picky one.
struct Copy {
    bench: Bench,
    queue: Queue<u64>,
    target: Arc<Target>,
    has_dead_letters: bool,
    /// With a store, each start has a new disk.
    store: Option<MemoryFiles>,
}

impl Copy {
    fn new(target: Target) -> Self {
        let queue = queue_of(vec![(11..=15).collect()]);
        Copy { bench: Bench::new(), queue, target: target.into(), has_dead_letters: false, store: None }
    }

    fn start(&self, added: u64) -> Result<Running> {
        let mut builder = self.bench.builder().recovery_attempts(0);
        if let Some(store) = &self.store {
            builder =
                builder.store(store.clone()).directory(tempfile::tempdir_in(&self.bench.directory).unwrap().keep());
        }
        let context = builder.open(|graph| {
            let numbers = graph.source("in", source(&self.queue)).map(move |number| number + added);
            numbers.clone().sink("first", self.bench.collection.sink());
            numbers.sink("second", self.target.sink(&self.bench));
            if self.has_dead_letters {
                let letters = graph.dead_letters(1).map(|letter| (letter.origin, letter.value, letter.reason));
                letters.sink("dead", self.bench.collection.sink());
            }
            Ok(())
        });
        context?.start()
    }

    /// Returns the error of the batch.
    fn fail(&self) -> String {
        let running = self.start(0).unwrap();
        self.bench.clock.advance(seconds(1));
        running.await_termination_for(LIMIT).unwrap_err().to_string()
    }

    /// Starts a program that adds 10, and returns what both sinks have then.
    fn correct(&self) -> [Vec<u64>; 2] {
        let running = self.start(10).unwrap();
        running.await_committed(BatchTime::from_ms(1000), LIMIT).unwrap();
        running.stop_gracefully().unwrap();
        ["first", "second"].map(|sink| sorted(self.bench.outputs(sink, 1)).concat())
    }

    /// Leaves the second sink behind, and lets it refuse a row from then on.
    fn refused_after_the_decision() -> Self {
        Copy::new(Target::default()).left_behind()
    }

    fn left_behind(self) -> Self {
        self.start(0).unwrap().stop().unwrap();
        self.bench.collection.fail_next_commit("second");
        self.fail();
        self.target.refuses_13.store(true, SeqCst);
        self
    }
}

#[test]
pub(crate) fn nc6_no_sink_has_an_attempt_of_which_the_second_has_refused_a_row() {
    for checks_late in [true, false] {
        let copy = Copy::new(Target { refuses_13: true.into(), checks_late, ..Target::default() });
        assert!(copy.fail().contains("refuses a row"));
        assert_eq!(copy.correct(), [[21, 22, 23, 24, 25]; 2]);
    }
}

#[test]
fn a_row_that_is_refused_after_the_decision_is_named_and_needs_a_repair_or_an_order() {
    let by_name = Order::Skip { source: "second".into(), record: "1000/3".into() };
    for order in [None, Some(by_name), Some(Order::SkipFailing { at_most: 1 })] {
        let copy = Copy::refused_after_the_decision();
        let pond = copy.bench.directory.path().join("pond");
        Order::Records.give(&pond).unwrap();
        let error = copy.start(10).unwrap_err().to_string();
        assert!(error.contains(&format!("`millpond skip {} second 1000/3`", pond.display())), "{error}");
        let listed = std::fs::read_to_string(pond.join(millpond::orders::RECORDS_FILE)).unwrap();
        assert!(listed.lines().any(|line| line.contains(r#""1000/3""#) && line.contains(r#""13""#)), "{listed}");
        let left = Vec::from_iter((11..=15).filter(|number| order.is_none() || *number != 13));
        match order {
            Some(order) => drop(order.give(&pond).unwrap()),
            None => copy.target.refuses_13.store(false, SeqCst),
        }
        assert_eq!(copy.correct(), [Vec::from_iter(11..=15), left]);
        assert!(millpond::orders::list(&pond).unwrap().iter().all(|given| given.outcome.is_some()));
    }
}

#[test]
fn a_row_that_is_refused_after_the_decision_becomes_one_dead_letter_however_the_process_dies() {
    let deaths = [None, Some("second"), Some("first"), Some("dead")];
    for (dies_at, store) in deaths.into_iter().flat_map(|at| [(at, None), (at, Some(MemoryFiles::new()))]) {
        let copy = Copy { has_dead_letters: true, store, ..Copy::new(Target::default()) }.left_behind();
        if let Some(sink) = dies_at {
            copy.bench.collection.fail_next_commit(sink);
            // The second sink commits during the start.
            if let Ok(running) = copy.start(0) {
                copy.bench.clock.advance(seconds(1));
                running.await_termination_for(LIMIT).unwrap_err();
            }
        }
        for _ in 0..2 {
            let running = copy.start(0).unwrap();
            copy.bench.tick(&running);
            running.stop().unwrap();
        }
        assert_eq!(sorted(copy.bench.outputs::<u64>("second", 1)), [[11, 12, 14, 15]]);
        let letters = copy.bench.outputs::<(String, Vec<u8>, String)>("dead", 4).concat();
        assert_eq!(Vec::from_iter(letters.iter().map(|of| (&*of.0, &*of.1))), [("1000/3", &b"13"[..])], "{dies_at:?}");
        assert!(letters[0].2.contains("refuses a row"));
        if copy.store.is_none() {
            let orders = millpond::orders::list(copy.bench.directory.path().join("pond")).unwrap();
            assert!(orders.iter().all(|given| given.outcome.is_some()));
        }
    }
}

#[test]
fn a_sink_without_transactions_sees_only_the_attempt_that_counts() {
    let copy = Copy::new(Target { has_no_transactions: true, refuses_13: true.into(), ..Target::default() });
    copy.start(0).unwrap().stop().unwrap();
    copy.bench.collection.fail_next_commit("first");
    assert!(!copy.fail().contains("refuses a row"));
    assert_eq!(copy.correct(), [[21, 22, 23, 24, 25]; 2]);
}

#[test]
fn logged_output_does_not_go_to_another_target() {
    let copy = Copy::refused_after_the_decision();
    let start = |builder: Builder| {
        let context = builder.open(|graph| {
            let numbers = graph.source("in", source(&copy.queue)).map(|number| number);
            ["first", "second"].iter().for_each(|name| numbers.clone().sink(name, copy.bench.collection.sink()));
            Ok(())
        });
        context?.start()
    };
    let error = start(copy.bench.builder()).unwrap_err().to_string();
    assert!(error.contains("another target or format") && error.contains("accept_changed_program"), "{error}");
    start(copy.bench.builder().accept_changed_program()).unwrap().stop_gracefully().unwrap();
    assert_eq!(sorted(copy.bench.outputs::<u64>("second", 1)), [[11, 12, 13, 14, 15]]);
}

#[test]
pub(crate) fn nc11_answers_that_were_given_while_the_only_sink_was_away_hold_after_a_kill() {
    let (bench, target) = (Bench::new(), Arc::new(Target::default()));
    let start = || {
        let (asker, asked) = requests::<u64, u64>(minutes(60));
        let builder = millpond::StreamingContext::builder("credits").directory(bench.directory.path().join("pond"));
        let context =
            builder.batch_interval(millpond::milliseconds(5)).checkpoint_interval(minutes(60)).open(|graph| {
                let draw = |_, _: &(), request: Option<(String, u64)>, _: &mut State<'_, ()>| {
                    Some((request?.0, RandomState::new().hash_one(())))
                };
                graph
                    .source("in", asked)
                    .map(|request| ((), request))
                    .map_with_state("draws", draw)
                    .answer("in", &asker);
                graph.source("invoices", source(&Queue::<u64>::new())).sink("out", target.sink(&bench));
                Ok(())
            });
        (context.unwrap().start().unwrap(), asker)
    };
    let answers = [true, false].map(|is_away| {
        target.is_away.store(false, SeqCst);
        let (running, asker) = start();
        target.is_away.store(is_away, SeqCst);
        let answers = ["a", "b", "c"].map(|id| asker.ask(id, 0, LIMIT).wait().unwrap());
        running.stop().unwrap();
        answers
    });
    assert_eq!(answers[0], answers[1]);
}

#[test]
fn a_start_that_lacks_the_first_sink_is_refused_before_it_lets_a_result_count() {
    let copy = Copy::new(Target::default());
    copy.start(0).unwrap().stop().unwrap();
    copy.bench.collection.fail_next_commit("first");
    copy.fail();
    let context = copy.bench.builder().open(|graph| {
        graph.source("in", source(&copy.queue)).sink("second", copy.target.sink(&copy.bench));
        Ok(())
    });
    let error = context.and_then(|context| context.start()).unwrap_err().to_string();
    assert!(error.contains("sink `first` is not in the program"), "{error}");
    assert_eq!(copy.correct(), [[21, 22, 23, 24, 25]; 2]);
}

/// Starts a program that adds up its numbers, and writes only the sums below 5 to a sink that may be left out.
fn small_sums(bench: &Bench, builder: Builder, queue: &Queue<u64>) -> Running {
    let context = builder.checkpoint_interval(minutes(60)).open(|graph| {
        let pairs = graph.source("in", source(queue)).map(|amount| (1_u64, amount));
        let sums = pairs.fold_state("sums", 0, |sum, amount| sum + amount).map(|(_, sum)| sum);
        sums.filter(|sum| *sum < 5).sink("out", Arc::<Target>::default().sink(bench));
        Ok(())
    });
    context.unwrap().start().unwrap()
}

#[test]
fn a_key_is_forgotten_after_batches_that_only_the_log_has_decided() {
    let (bench, queue) = (Bench::new(), queue_of(vec![vec![5], vec![7], vec![1]]));
    let running = small_sums(&bench, bench.builder(), &queue);
    (0..2).for_each(|_| bench.tick(&running));
    running.stop().unwrap();
    Order::Forget { operator: "sums".into(), key: "1".into() }.give(bench.directory.path().join("pond")).unwrap();
    bench.tick(&small_sums(&bench, bench.builder(), &queue));
    assert_eq!(bench.outputs::<u64>("out", 3).concat(), [1]);
}

#[test]
fn a_sink_without_output_since_a_savepoint_blocks_no_start() {
    let (bench, queue) = (Bench::new(), queue_of(vec![vec![5]; 4]));
    let running = small_sums(&bench, bench.builder(), &queue);
    bench.tick(&running);
    running.stop_gracefully().unwrap();
    let (place, other) = (bench.directory.path(), Bench { clock: bench.clock.clone(), ..Bench::new() });
    millpond::inspect::savepoint(&place.join("pond"), &place.join("saved")).unwrap();
    for _ in 0..3 {
        let running = small_sums(&other, other.builder().from_savepoint(place.join("saved")), &queue);
        other.tick(&running);
        running.stop().unwrap();
    }
}
