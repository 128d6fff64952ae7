//! Applies the same faults to both programs, against a real Kafka.
//!
//! Each fault gets an account with three payments of 100 cents: before, during and after the fault. The proxy stops a
//! program at a chosen request, so the results do not depend on timing.

use std::process::Command;
use std::time::Duration;

use millpond_chaos::broker::{KafkaBroker, unique_name};
use millpond_chaos::{
    Ended, LIMIT, Lineage, LiveReader, Outgoing, Process, Producer, Proxy, Record, Request, Result, read_committed,
};
use millpond_own_loop::{Balance, Payment};

type Fault = fn(&mut Trial) -> Result<()>;

const CORRECT: &[i64] = &[100, 200, 300];

/// The faults, with the balances that the loop writes.
const FAULTS: [(&str, Fault, &[i64]); 5] = [
    ("SIGTERM and restart", stopped, CORRECT),
    ("lost response to a write", response_lost, CORRECT),
    ("SIGKILL after the output", killed_after_output, &[100, 200, 200, 300]),
    ("SIGKILL before the commit", killed_before_commit, &[100, 200, 300, 400]),
    ("one start with an empty directory", started_without_state, &[100, 100, 200]),
];

#[test]
fn the_loop_fails_three_of_five_faults_and_millpond_none() -> Result<()> {
    let broker = KafkaBroker::builder().with_proxy().start()?;
    let seen = run(&broker, env!("CARGO_BIN_EXE_balances_loop"), Request::CommitOffsets)?;
    assert_eq!(seen, FAULTS.map(|(name, _, balances)| (name, balances.to_vec())), "the loop");
    let seen = run(&broker, env!("CARGO_BIN_EXE_balances_millpond"), Request::EndTransaction)?;
    assert_eq!(seen, FAULTS.map(|(name, ..)| (name, CORRECT.to_vec())), "Millpond");
    Ok(())
}

#[test]
fn the_page_shows_these_results() {
    let page = include_str!("../../../docs/from/your-own-loop.md").replace("**", "");
    for (name, _, balances) in FAULTS {
        let row = format!("| {name} | {balances:?} | {CORRECT:?} |").replace(['[', ']'], "");
        assert!(page.contains(&row), "the page lacks the row {row}");
    }
}

fn stopped(trial: &mut Trial) -> Result<()> {
    let process = trial.start()?;
    trial.pay(2)?;
    trial.stop_after(2, process)
}

fn response_lost(trial: &mut Trial) -> Result<()> {
    let process = trial.run_into(Proxy::lose_answer, Request::Produce)?;
    trial.stop_after(2, process)
}

fn killed_after_output(trial: &mut Trial) -> Result<()> {
    trial.run_into(Proxy::lose_answer_and_refuse, Request::Produce)?.kill()
}

fn killed_before_commit(trial: &mut Trial) -> Result<()> {
    trial.run_into(Proxy::keep_back_and_refuse, trial.commit)?.kill()
}

/// As if the volume were not mounted. The program may refuse to start.
fn started_without_state(trial: &mut Trial) -> Result<()> {
    trial.pay(2)?;
    let directory = trial.lineage.directory();
    let launch = trial.lineage.launch().replaced(directory, &directory.with_extension("empty"));
    let mut process = Process::start(launch, "", &directory.with_extension("said"))?;
    if process.wait_ready(LIMIT).is_ok() {
        return trial.stop_after(2, process);
    }
    assert_eq!(process.ends_within(Duration::ZERO)?, Some(Ended::Failed));
    assert!(process.said().contains("for another directory than"), "{}", process.said());
    Ok(())
}

/// Returns, for each fault, the balances that a `read_committed` consumer sees in the end.
fn run(broker: &KafkaBroker, program: &str, commit: Request) -> Result<[(&'static str, Vec<i64>); 5]> {
    let (input, output) = (unique_name("payments"), unique_name("balances"));
    broker.create_topic(&input, 1, &[])?;
    broker.create_topic(&output, 1, &[])?;
    let place = tempfile::tempdir()?;
    let directory = place.path().join("state");
    let mut command = Command::new(program);
    command.args([&broker.proxied_servers(), &input, &output]).arg(&directory);
    let servers = broker.bootstrap_servers();
    let mut trial = Trial {
        proxy: broker.proxy().expect("the broker has a proxy"),
        lineage: Lineage::new(command, "balances", directory),
        producer: Producer::new(servers)?,
        reader: LiveReader::start(servers, &output)?,
        input: &input,
        commit,
        account: "",
    };
    for (name, ..) in FAULTS {
        trial.account = name;
        trial.pay(1)?;
    }
    let process = trial.start()?;
    trial.stop_after(1, process)?;
    for (name, fault, _) in FAULTS {
        trial.account = name;
        fault(&mut trial).map_err(|finding| finding.at(name))?;
        trial.proxy.calm();
        trial.pay(3)?;
        let process = trial.start()?;
        trial.stop_after(3, process).map_err(|finding| finding.at(name))?;
    }
    let records = read_committed(servers, &output)?;
    Ok(FAULTS.map(|(name, ..)| (name, balances(&records, name).map(|balance| balance.cents).collect())))
}

fn balances(records: &[Record], account: &str) -> impl Iterator<Item = Balance> {
    let records = records.iter().filter(move |record| record.key_text() == account);
    records.map(|record| serde_json::from_str(&record.value_text()).expect("a balance"))
}

/// A program with its topics.
struct Trial<'a> {
    proxy: &'a Proxy,
    lineage: Lineage,
    producer: Producer,
    reader: LiveReader,
    input: &'a str,
    /// The request with which the program completes a batch.
    commit: Request,
    /// The account of the current fault.
    account: &'static str,
}

impl Trial<'_> {
    fn pay(&mut self, id: u64) -> Result<()> {
        let payment = serde_json::to_vec(&Payment { id, account: self.account.into(), cents: 100 })?;
        Ok(self.producer.produce(self.input, [Outgoing::value(payment)])?)
    }

    fn start(&mut self) -> Result<Process> {
        let mut process = self.lineage.start("")?;
        process.wait_ready(LIMIT)?;
        Ok(process)
    }

    /// Waits for the result of a payment, then stops the process gracefully.
    fn stop_after(&self, payment: u64, mut process: Process) -> Result<()> {
        process.wait_while_alive(LIMIT, "a balance", || {
            Ok(balances(&self.reader.seen(), self.account).any(|balance| balance.payment == payment))
        })?;
        process.terminate()?;
        assert_eq!(process.wait(LIMIT)?, Ended::Well, "{}", process.said());
        Ok(())
    }

    /// Runs the program until the proxy catches a request of the second payment's batch.
    fn run_into(&mut self, trap: fn(&Proxy, Request), request: Request) -> Result<Process> {
        // Millpond also commits batches without output. A fault in one of those would prove nothing.
        self.proxy.trap_from(self.account);
        trap(self.proxy, request);
        let mut process = self.start()?;
        self.pay(2)?;
        process.wait_while_alive(LIMIT, "the request", || Ok(self.proxy.has_caught()))?;
        Ok(process)
    }
}
