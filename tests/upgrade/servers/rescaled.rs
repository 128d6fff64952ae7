//! A cluster of three tasks in the Kafka fixture, which has continued one of two tasks after the first round.

use millpond::prelude::*;
use millpond::{Cluster, Running};
use millpond_chaos::broker::KafkaBroker;
use millpond_upgrade::{Fixture, LIMIT};

use crate::kafka::{produce, values};
use crate::pipeline::{self, Pipeline, Step};
use crate::program::{Phase, Program, ShiftedClock, sums, wait_for_stop};

const OLD: &str = "narrow";
pub(crate) const NEW: &str = "rescaled";

pub(crate) fn program(program: &Program) {
    let (name, tasks) = if program.phase == Phase::First { (OLD, 2) } else { (NEW, 3) };
    let running = start(program, name);
    wait_for_stop(|| running.await_tasks(tasks, LIMIT).unwrap());
    running.stop_gracefully().unwrap();
    if program.phase == Phase::Resumed {
        let error = start(program, OLD).await_tasks(1, LIMIT).expect_err("it has ended for good");
        assert!(error.to_string().contains("application `rescaled` has continued"), "{error}");
    }
}

fn start(program: &Program, name: &str) -> Running {
    let (program, brokers) = (Program { name: name.into(), ..program.clone() }, program.servers[0].clone());
    let cluster = |name: &str, tasks| {
        let checkpoints = std::path::absolute(format!("{name}-checkpoints")).unwrap().display().to_string();
        Cluster::on(&brokers).tasks(tasks).checkpoints(checkpoints).member_address("fixture:80")
    };
    let builder = program.builder().clock(ShiftedClock::batches_by_ms(program.shift_ms()));
    let builder = match name {
        OLD => builder.cluster(cluster(OLD, 2).only(0..2)),
        _ => builder.cluster(cluster(NEW, 3).only(0..3)).rescale_from(OLD, cluster(OLD, 2)),
    };
    let context = builder.open(move |graph| {
        let numbers = program.keyed(graph.source("in", KafkaSource::subscribe(&brokers, ["rescaled-in"]).utf8()));
        sums(numbers.shuffle("by-key")).sink("out", KafkaSink::to(&brokers, "rescaled-out"));
        Ok(())
    });
    context.unwrap().start().unwrap()
}

pub(crate) fn write(fixture: &Fixture, broker: &KafkaBroker) {
    broker.create_topic("rescaled-in", 3, &[]).unwrap();
    broker.create_topic("rescaled-out", 1, &[]).unwrap();
    run(fixture, broker.bootstrap_servers(), pipeline::write);
}

pub(crate) fn resume(fixture: &Fixture, brokers: &str) {
    // That release could not rescale.
    if fixture.commit != "fdf0251" {
        run(fixture, brokers, |cluster| cluster.finish(|_| ()));
    }
}

fn run(fixture: &Fixture, brokers: &str, step: Step) {
    step(&Pipeline {
        fixture,
        name: NEW,
        servers: vec![brokers.into()],
        feed: &|numbers| produce(brokers, "rescaled-in", numbers),
        output: &|| values(brokers, "rescaled-out"),
    });
}
