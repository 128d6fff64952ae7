//! The table of faults, with the expected outcome of each and the test that applies it. `make chaos FAULT=list`
//! prints it.

use millpond_chaos::{Expected, Fault, Needs, Scene, Seen, faults};

use crate::changed::{long_downtime, program_changed};
use crate::victim::{Setup, VICTIM};
use crate::{Finding, Result};

/// A fault, and the test that applies it.
#[derive(Clone, Debug)]
pub struct Row {
    /// The fault.
    pub fault: Fault,
    /// Name of a test in this repository.
    pub test: &'static str,
}

/// Tests in tests/recovery. Each applies all faults of the table that name it.
const PROCESSES: &str = "each_fault_of_a_process_leaves_receivers_to_files_exactly_once";
const TRANSACTIONS: &str = "each_fault_of_transactions_leaves_a_window_over_kafka_exactly_once";
const BROKERS: &str = "each_fault_of_the_broker_leaves_a_word_count_exactly_once";
const NETWORKS: &str = "each_fault_of_the_network_leaves_a_pipeline_of_a_seed_exactly_once";

const DISKS: &str = "each_fault_of_the_disk_and_the_clock_leaves_receivers_to_files_exactly_once";

/// Outputs of the victims, next to their directory.
pub(crate) const OUTPUTS: &[&str] = &["out", "second"];

/// Returns all faults of `make chaos`. To add one, create it with [`Fault::new`] and add a row.
pub fn table() -> Vec<Row> {
    let row = |fault: Fault| {
        let test = match (fault.needs(), fault.name()) {
            (Needs::Process, _) => PROCESSES,
            (Needs::Kafka, _) => TRANSACTIONS,
            (_, name) if name.starts_with("broker-") => BROKERS,
            _ => NETWORKS,
        };
        Row { fault, test }
    };
    let own = vec![little_memory(), program_changed(), long_downtime()];
    let rows = [faults::of_processes(), own, faults::of_kafka()].concat().into_iter().map(row);
    let disk = faults::of_disk(OUTPUTS).into_iter().map(|fault| Row { fault, test: DISKS });
    rows.chain(disk).collect()
}

/// Returns the faults that the given test has to apply.
pub fn of_test(test: &str) -> Vec<Fault> {
    table().into_iter().filter(|row| row.test == test).map(|row| row.fault).collect()
}

/// Formats the table as Markdown, one line per fault.
pub fn markdown() -> String {
    let line = |Row { fault, test }: Row| {
        let expected = match fault.expected() {
            Expected::Recovers => "recovers automatically".to_owned(),
            Expected::Stops(text) => {
                format!("stops with an error (\u{201c}{text}\u{201d}), recovers once the cause is gone")
            }
            Expected::Refuses(text) => {
                format!("the start is refused (\u{201c}{text}\u{201d}), a running process is not affected")
            }
        };
        format!("| {} | {} | {expected} | `{test}` |\n", fault.name(), fault.what())
    };
    table().into_iter().map(line).collect()
}

/// Minimum memory limits: state is evicted constantly, and sources block.
fn little_memory() -> Fault {
    let what = "the limits on decoded state and on buffered records are set to their minimum";
    Fault::new("memory-limit-reached", what, Expected::Recovers, Needs::Process, |scene| {
        // Start with batches that were planned under a larger limit and must be replayed.
        let mut process = scene.lineage.start("")?;
        process.wait_ready(scene.limit)?;
        scene.lineage.note_recovery(&process);
        scene.world.feed()?;
        process.kill()?;
        let before = setup_of(scene)?;
        let small = Setup { memory_bytes: Some(2), ..before.clone() };
        scene.lineage.launch_mut().set_env(VICTIM, small.to_json());
        for _ in 0..10 {
            scene.world.feed()?;
        }
        let mut process = scene.lineage.start("")?;
        scene.wait_complete(&mut process)?;
        process.kill()?;
        scene.lineage.tally_mut().kill("after-all-output");
        scene.lineage.launch_mut().set_env(VICTIM, before.to_json());
        Ok(Seen::WentOn)
    })
}

/// Returns the settings of a scene's victim.
pub fn setup_of(scene: &Scene<'_>) -> Result<Setup> {
    let setup = scene.lineage.launch().env_value(VICTIM).and_then(|setup| setup.to_str());
    Ok(serde_json::from_str(setup.ok_or_else(|| Finding::new("the process is not a victim"))?)?)
}
