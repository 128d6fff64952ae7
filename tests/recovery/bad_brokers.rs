//! Brokers that are unavailable, die or lose topics, and two applications with the same name: the message is clear, and
//! nothing is lost.

use std::time::Duration;

use millpond_chaos::broker::{KafkaBroker, unique_name};
use millpond_chaos::{Outgoing, Producer};
use millpond_fault_injection::kafka::Kafka;
use millpond_fault_injection::points;
use millpond_fault_injection::victim::{Pipeline, Setup};
use millpond_fault_injection::{Ended, Lineage, Process, World, kill_at};

const LIMIT: Duration = Duration::from_secs(60);

#[test]
fn a_broker_away_at_start_is_waited_for_and_one_killed_in_the_middle_too() {
    let broker = KafkaBroker::builder().start().unwrap();
    let servers = broker.bootstrap_servers().to_owned();
    let (input, output) = (unique_name("input"), unique_name("output"));
    broker.create_topic(&input, 2, &[]).unwrap();
    broker.create_topic(&output, 2, &[]).unwrap();
    let mut producer = Producer::new(&servers).unwrap();
    let place = tempfile::tempdir().unwrap();
    let setup = Setup {
        input: input.clone(),
        output: output.clone(),
        brokers: servers.clone(),
        batch_ms: 50,
        ..Setup::new(Pipeline::KafkaCount, unique_name("application"), place.path().join("pond"))
    };
    let mut fed = Vec::new();
    let mut feed = |range: std::ops::Range<u32>| {
        let lines: Vec<String> = range.map(|n| format!("all line{n}")).collect();
        producer.produce(&input, lines.iter().map(|line| Outgoing::value(line.clone()))).unwrap();
        fed.extend(lines);
    };
    feed(0..50);

    broker.kill().unwrap();
    // Without patience, the start fails, and the error names the broker and the waiting time.
    let impatient = Setup { wait_for_broker_ms: 500, ..setup.clone() };
    let mut process = Process::start(&impatient, "", &place.path().join("impatient.log")).unwrap();
    assert_eq!(process.wait(LIMIT).unwrap(), Ended::Failed, "{}", process.said());
    assert!(process.said().contains(&servers), "{}", process.said());

    let mut lineage = Lineage::new(setup);
    let mut process = lineage.start("").unwrap();
    broker.restart().unwrap();
    process.wait_ready(LIMIT).unwrap();
    feed(50..100);
    let has_counted = |count: &str| {
        let seen = millpond_chaos::read_committed(&servers, &output)?;
        Ok(seen.iter().any(|record| record.key_text() == "all" && record.value_text() == count))
    };
    process.wait_while_alive(LIMIT, "the first hundred", || has_counted("100")).unwrap();
    // Killed while batches are running. New batches are still due every 50 ms.
    broker.kill().unwrap();
    broker.restart().unwrap();
    feed(100..150);
    process.wait_while_alive(LIMIT, "the rest", || has_counted("150")).unwrap();
    process.terminate().unwrap();
    assert_eq!(process.wait(LIMIT).unwrap(), Ended::Well, "{}", process.said());
    let seen = millpond_chaos::read_committed(&servers, &output).unwrap();
    let keys = fed.iter().flat_map(|line| line.split_whitespace());
    millpond_chaos::oracle::running_counts(keys, &seen).assert_none();
}

/// Returns a word count that has produced all output so far.
fn counting(seed: u64) -> (Kafka<'static>, Lineage, Process) {
    let mut world = Kafka::new(KafkaBroker::shared(), Pipeline::KafkaCount, seed).unwrap();
    let mut lineage = Lineage::new(world.setup());
    world.feed().unwrap();
    let mut process = lineage.start("").unwrap();
    process.wait_while_alive(LIMIT, "all output", || world.is_complete()).unwrap();
    (world, lineage, process)
}

/// Checks that the process ends with an error that contains all of these texts.
fn stops_with(mut process: Process, expected: &[&str]) {
    let limit = Duration::from_secs(240);
    assert_eq!(process.wait(limit).unwrap(), Ended::Failed, "{}", process.said());
    for text in expected {
        assert!(process.said().contains(text), "{text:?} is not in: {}", process.said());
    }
}

#[test]
fn an_input_topic_that_is_deleted_stops_the_application_by_name_and_is_not_taken_for_a_new_one() {
    let (world, mut lineage, process) = counting(41);
    let input = world.setup().input;
    KafkaBroker::shared().delete_topic(&input).unwrap();
    stops_with(process, &["source `lines`", &input, "was deleted"]);
    stops_with(lineage.start("").unwrap(), &["source `lines`", &input, "is gone"]);
    KafkaBroker::shared().create_topic(&input, 2, &[]).unwrap();
    stops_with(lineage.start("").unwrap(), &["source `lines`", &input, "was deleted and recreated"]);
}

#[test]
fn an_output_topic_that_is_deleted_stops_the_application_by_name_and_what_it_had_not_committed_comes_again() {
    let (mut world, mut lineage, process) = counting(47);
    let setup = world.setup();
    KafkaBroker::shared().delete_topic(&setup.output).unwrap();
    world.feed().unwrap();
    let began = std::time::Instant::now();
    stops_with(process, &["sink `out`", &setup.output]);
    println!("stopped after {:?}", began.elapsed());
    // Records deleted with the topic cannot be restored, but everything uncommitted is written to the new one.
    KafkaBroker::shared().create_topic(&setup.output, 2, &[]).unwrap();
    let mut process = lineage.start("").unwrap();
    let new = world.newest_line();
    let has_new = || {
        let seen = millpond_chaos::read_committed(&setup.brokers, &setup.output)?;
        Ok(seen.iter().any(|record| record.key_text() == new && record.value_text() == "1"))
    };
    process.wait_while_alive(LIMIT, "the newest line", has_new).unwrap();
}

#[test]
fn an_empty_directory_under_a_name_that_has_committed_to_kafka_is_refused_and_shuts_out_nobody() {
    let mut world = Kafka::new(KafkaBroker::shared(), Pipeline::KafkaCount, 42).unwrap();
    let mut lineage = Lineage::new(world.setup());
    world.feed().unwrap();
    let mut first = lineage.start("").unwrap();
    first.wait_while_alive(LIMIT, "all output", || world.is_complete()).unwrap();
    // Started alongside the running process, with the same name, and therefore the same transactional id, but another
    // directory.
    let setup = Setup { directory: world.place().join("empty"), ..world.setup() };
    let mut second = Process::start(&setup, "", &world.place().join("second.log")).unwrap();
    assert_eq!(second.wait(LIMIT).unwrap(), Ended::Failed, "{}", second.said());
    for text in ["sink `out` has committed batch", "for another directory than", "Restore that directory"] {
        assert!(second.said().contains(text), "{}", second.said());
    }
    world.feed().unwrap();
    first.wait_while_alive(LIMIT, "all output", || world.is_complete()).unwrap();
    first.kill().unwrap();
    lineage.finish(&mut world).unwrap();
}

#[test]
fn two_applications_with_one_transactional_id_shut_each_other_out_and_lose_nothing() {
    let broker = KafkaBroker::shared();
    let id = unique_name("id");
    let mut worlds: Vec<Kafka<'_>> =
        (0..2).map(|n| Kafka::new(broker, Pipeline::KafkaCount, 43 + n).unwrap()).collect();
    // Transactions that a killed process left open under the shared id last until their timeout of one minute. An id in
    // the first checkpoint is known to the next start, which would end them immediately.
    let setup = |world: &Kafka<'_>| Setup { wait_for_broker_ms: 120_000, ..world.setup() };
    let patient = |world: &Kafka<'_>| Lineage::new(setup(world)).patience(Duration::from_secs(180));
    let mut lineages: Vec<Lineage> = worlds.iter().map(patient).collect();
    lineages.iter_mut().for_each(|lineage| lineage.setup_mut().transactional_id = Some(id.clone()));
    worlds.iter_mut().for_each(|world| world.feed().unwrap());
    let mut processes: Vec<Process> = lineages.iter_mut().map(|lineage| lineage.start("").unwrap()).collect();
    // They fence each other off until one of them gives up with an explanation.
    let mut loser = None;
    for _ in 0..LIMIT.as_millis() / 20 {
        loser = (0..2).find(|&n| processes[n].wait(Duration::from_millis(10)).is_ok());
        if loser.is_some() {
            break;
        }
        worlds.iter_mut().for_each(|world| world.feed().unwrap());
    }
    let loser = loser.expect("one gives up");
    let said = processes[loser].said();
    assert!(said.contains(&id) && (said.contains("fenced this one") || said.contains("was fenced")), "{said}");
    processes.iter_mut().for_each(|process| process.kill().unwrap());
    // With separate ids, each output contains everything once.
    for (n, (lineage, world)) in lineages.iter_mut().zip(&mut worlds).enumerate() {
        lineage.setup_mut().transactional_id = Some(format!("{id}-{n}"));
        lineage.finish(world).unwrap();
    }
}

#[test]
fn h5_a_partition_idle_over_two_restarts_with_starting_offset_latest_loses_nothing() {
    let broker = KafkaBroker::shared();
    let mut world = Kafka::new(broker, Pipeline::KafkaCount, 45).unwrap();
    let mut lineage = Lineage::new(world.setup());
    lineage.setup_mut().from_latest = true;
    let mut producer = Producer::new(broker.bootstrap_servers()).unwrap();
    let input = world.setup().input;
    let mut give = |world: &mut Kafka<'_>, partition: i32, line: &str| {
        producer.produce(&input, [Outgoing::value(line).partition(partition)]).unwrap();
        world.note(line);
    };
    let mut process = lineage.start("").unwrap();
    process.wait_ready(LIMIT).unwrap();
    for restart in 0..2 {
        give(&mut world, 0, &format!("all busy{restart}"));
        process.wait_while_alive(LIMIT, "all output", || world.is_complete()).unwrap();
        process.kill().unwrap();
        process.wait(LIMIT).unwrap();
        process = lineage.start("").unwrap();
        process.wait_ready(LIMIT).unwrap();
    }
    process.kill().unwrap();
    process.wait(LIMIT).unwrap();
    // The first record of the idle partition, written during downtime.
    give(&mut world, 1, "all idle");
    lineage.finish(&mut world).unwrap();
}

#[test]
fn h1_a_kill_in_the_midst_of_a_commit_is_settled_by_the_next_start_within_the_transaction_timeout() {
    let mut world = Kafka::new(KafkaBroker::shared(), Pipeline::KafkaCount, 46).unwrap();
    let mut lineage = Lineage::new(world.setup());
    kill_at(&mut lineage, &mut world, points::SINK[1], "").unwrap();
    // The transaction of the killed process is open, with a timeout of one minute. A restart does not wait for it.
    let mut process = lineage.start("").unwrap();
    process.wait_ready(Duration::from_secs(20)).unwrap();
    process.kill().unwrap();
    lineage.finish(&mut world).unwrap();
}
