//! Simulated applications (docs/design.md, "How we know"): thousands of short runs on one thread, with faults derived
//! from seeds.
//!
//! They arm every failpoint, so each test runs in a separate process: this program, started again for a single test.

use std::process::{Command, Output};
use std::time::Duration;

use millpond::failpoints;
use millpond_fault_injection::simulation;

/// Set for the process that runs simulations.
const INSIDE: &str = "MILLPOND_SIMULATION";
/// Time for new seeds.
const TIME: Duration = Duration::from_secs(15);
/// Longer than it takes to detect any control.
const CONTROL_TIME: Duration = Duration::from_secs(120);
/// The first seed for controls.
const CONTROL_SEED: u64 = 1_000_080;
/// A control that one seed in a hundred finds, and such a seed. A change of the engine can make another one necessary.
const RARE_CONTROL: (&str, u64) = ("break-manifest-before-files", 1_000_226);
/// Seeds that once found a bug, and a few others.
const SEEDS: [u64; 9] = [1, 2, 3, 4, 5, 6, 3280419785579333347, 7339676780713299806, 11498074368969457346];

/// Runs a test in a separate process with failpoints armed. Returns `None` in that process.
fn outside(test: &str, failpoints: &str) -> Option<Output> {
    if std::env::var_os(INSIDE).is_some() {
        failpoints::arm_from_env().unwrap();
        return None;
    }
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", &format!("simulation::{test}"), "--nocapture"]);
    let output = command.env(INSIDE, "1").env(failpoints::VARIABLE, failpoints).output().unwrap();
    print!("{}", said(&output));
    Some(output)
}

fn said(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

#[test]
fn simulated_applications_come_through_every_sequence_of_faults() {
    if let Some(output) = outside("simulated_applications_come_through_every_sequence_of_faults", "") {
        assert!(output.status.success());
        return;
    }
    for seed in SEEDS {
        simulation::run(seed).unwrap_or_else(|broken| panic!("{broken}"));
    }
    search(TIME, crate::seed());
}

#[test]
fn a_seed_replays_a_simulation_exactly() {
    if let Some(output) = outside("a_seed_replays_a_simulation_exactly", "") {
        assert!(output.status.success());
        return;
    }
    let first = crate::seed();
    for seed in (0..15).map(|number| first.wrapping_add(number)) {
        let run = || {
            let (outcome, events) = simulation::replay(seed);
            (outcome.unwrap_or_else(|broken| panic!("{broken}")), events)
        };
        let ((first, events), (second, others)) = (run(), run());
        let differing = events.iter().zip(&others).find(|(event, other)| event != other);
        assert_eq!(first, second, "SEED={seed}, the first events that differ: {differing:#?}");
    }
}

/// Not a test by itself: run by the controls.
#[test]
fn search_with_a_control() {
    if std::env::var_os(INSIDE).is_some() {
        failpoints::arm_from_env().unwrap();
        let is_rare = std::env::var(failpoints::VARIABLE).is_ok_and(|armed| armed.contains(RARE_CONTROL.0));
        search(CONTROL_TIME, if is_rare { RARE_CONTROL.1 } else { CONTROL_SEED });
    }
}

fn search(time: Duration, seed: u64) {
    match simulation::run_for(time, seed, 1) {
        Ok((runs, outcome)) => println!("{runs} simulated runs in {time:?}: {outcome:?}"),
        Err(broken) => panic!("in run {}: {broken}", broken.seed.wrapping_sub(seed) + 1),
    }
}

#[test]
fn control_the_simulation_finds_what_is_broken_on_purpose() {
    // The simulation cannot detect the others: a process has one id and one hash seed for all its simulated runs, there
    // are no floating-point sums, and receivers and directories of file sinks are not simulated.
    for control in [
        "break-log-skip-sync",
        "break-plan-not-logged",
        "break-state-before-plan",
        "break-checkpoint-before-commit",
        RARE_CONTROL.0,
        "break-log-cleaned-early",
        "break-watermark-not-kept",
        "break-late-by-new-watermark",
        "break-idle-by-clock",
        "break-cursor-outside-transaction",
        "break-commit-code-trusted",
        "break-producer-not-renewed",
        "break-expired-ignored",
    ] {
        let Some(output) = outside("search_with_a_control", &format!("{control}=return")) else { return };
        let said = said(&output);
        assert!(!output.status.success() && said.contains("SEED="), "{control} was not found: {said}");
        let run = said.split("in run ").nth(1).and_then(|rest| rest.split(':').next()).unwrap_or_default();
        println!("{control} was found in run {run}");
    }
}
