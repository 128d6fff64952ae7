//! Simulated applications and clusters (tests/README.md): short runs on one thread, with faults derived
//! from seeds.
//!
//! They arm every failpoint, so each test runs in a separate process: this program, started again for a single test.

use std::process::Command;

use millpond::failpoints;
use millpond_fault_injection::simulation::{Subject, cases};
use millpond_test_support::in_own_process;

/// More runs than it takes to detect any control.
const CONTROL_RUNS: u32 = 2000;
/// The first seed for controls.
const CONTROL_SEED: u64 = 1_000_080;
/// Controls that few seeds find, and such a seed to begin with. After a change of the engine, the search may take longer.
const RARE_CONTROLS: [(&str, u64); 4] = [
    ("break-manifest-before-files", 1_000_226),
    ("break-commit-code-trusted", 1_000_104),
    ("break-producer-not-renewed", 1_000_236),
    ("break-expired-ignored", 1_000_104),
];
/// Seeds that once found a bug, and a few others.
const SEEDS: [u64; 10] =
    [1, 2, 3, 4, 5, 6, 3280419785579333347, 7339676780713299806, 11498074368969457346, 9841009243566146538];

#[test]
fn simulated_applications_come_through_every_sequence_of_faults() {
    in_own_process(|| {
        for seed in SEEDS {
            Subject::Application.run(seed).unwrap_or_else(|broken| panic!("{broken}"));
        }
        search(crate::repetitions(10), crate::seed());
    });
}

#[test]
fn a_seed_replays_a_simulation_exactly() {
    in_own_process(|| {
        let first = crate::seed();
        (0..crate::repetitions(4)).for_each(|number| replay(Subject::Application, first.wrapping_add(number.into())));
    });
}

fn replay(subject: Subject, seed: u64) {
    let run = || {
        let (outcome, events) = subject.replay(seed);
        (outcome.unwrap_or_else(|broken| panic!("{broken}")), events)
    };
    let ((first, events), (second, others)) = (run(), run());
    let differing = events.iter().zip(&others).find(|(event, other)| event != other);
    assert_eq!(first, second, "SEED={seed}, the first events that differ: {differing:#?}");
}

#[test]
fn simulated_clusters_come_through_every_episode_and_replay_exactly() {
    in_own_process(|| (0..10).chain([406]).for_each(|seed| replay(Subject::Cluster, seed)));
}

#[test]
fn a_simulated_process_with_a_store_survives_lost_disks_outages_and_zombies() {
    in_own_process(|| {
        (0..4).for_each(|seed| replay(Subject::Store, seed));
        // In the first two, a process is paused while it opens, and its successor deletes what it was about to fetch.
        for seed in [89, 178].into_iter().chain((4..).take(crate::repetitions(10) as usize)) {
            Subject::Store.run(seed).unwrap_or_else(|broken| panic!("{broken}"));
        }
    });
}

#[test]
fn control_the_simulation_finds_a_push_that_is_acknowledged_before_its_upload() {
    in_own_process(|| {
        let control = "break-acknowledged-before-upload";
        fail::cfg(control, "return").unwrap();
        let mut findings = (0..200).filter_map(|seed| Subject::Store.run(seed).err());
        let found = findings.find(|found| found.what.contains("was acknowledged")).expect("a push is lost");
        println!("{control}: {found}");
        fail::remove(control);
        Subject::Store.run(found.seed).unwrap_or_else(|broken| panic!("without {control}: {broken}"));
    });
}

#[test]
fn a_stop_fails_if_a_task_has_failed_before_its_last_checkpoint() {
    in_own_process(|| cases::stop_after_failed_handover().unwrap());
}

#[test]
fn another_version_uploads_its_checkpoint_before_it_commits() {
    in_own_process(|| cases::new_version_on_lost_disk().unwrap());
}

#[test]
fn a_replaced_owner_that_misses_shuffled_records_does_not_end_its_process() {
    in_own_process(|| (0..6).try_for_each(cases::input_deleted_by_successor).unwrap());
}

#[test]
fn an_old_version_that_starts_again_after_a_deployment_lives_on() {
    in_own_process(|| [false, true].into_iter().try_for_each(cases::old_version_returns).unwrap());
}

#[test]
fn a_takeover_does_not_wait_for_the_timeout_of_the_transaction_of_a_rival() {
    in_own_process(|| cases::rival_leaves_transaction_open().unwrap());
}

#[test]
fn a_batch_that_the_last_owner_has_survived_does_not_count_against_its_task() {
    in_own_process(|| cases::batch_withdrawn_during_takeover().unwrap());
}

#[test]
fn another_version_continues_as_soon_as_it_can_fetch_the_last_checkpoint() {
    in_own_process(|| [false, true].into_iter().try_for_each(cases::last_checkpoint_comes_late).unwrap());
}

#[test]
fn control_simulated_clusters_find_what_is_broken_on_purpose() {
    in_own_process(|| {
        // The last digit of a seed chooses the episode.
        for (control, first_seed) in crate::some_of([
            ("break-own-transaction-awaited", 0),
            ("break-result-not-logged", 2),
            ("break-result-computed-again", 2),
            ("break-shuffle-left-behind", 4),
            ("break-objects-trusted", 2),
            ("break-last-upload-ignored", 206),
            ("break-task-ends-process", 3),
        ]) {
            fail::cfg(control, "return").unwrap();
            let found = (first_seed..).step_by(10).take(100).find_map(|seed| Subject::Cluster.run(seed).err());
            let found = found.unwrap_or_else(|| panic!("{control} was not found"));
            println!("{control}: {found}");
            fail::remove(control);
            Subject::Cluster.run(found.seed).unwrap_or_else(|broken| panic!("without {control}: {broken}"));
        }
    });
}

/// Not a test by itself: run by the controls.
#[test]
#[ignore = "the program of a process that other tests start"]
fn search_with_a_control() {
    if let Ok(armed) = std::env::var(failpoints::VARIABLE) {
        failpoints::arm_from_env().unwrap();
        let rare = RARE_CONTROLS.iter().find(|(control, _)| armed.contains(control));
        search(CONTROL_RUNS, rare.map_or(CONTROL_SEED, |(_, seed)| *seed));
    }
}

fn search(runs: u32, first_seed: u64) {
    for run in 0..u64::from(runs) {
        Subject::Application
            .run(first_seed.wrapping_add(run))
            .unwrap_or_else(|broken| panic!("in run {}: {broken}", run + 1));
    }
}

#[test]
fn control_the_simulation_finds_what_is_broken_on_purpose() {
    // The simulation cannot detect the others: a process has one id and one hash seed for all its simulated runs, there
    // are no floating-point sums, and receivers and directories of file sinks are not simulated.
    for control in crate::some_of([
        "break-log-skip-sync",
        "break-plan-not-logged",
        "break-result-not-logged",
        "break-result-computed-again",
        "break-void-result-applied",
        "break-state-before-plan",
        "break-checkpoint-before-commit",
        "break-manifest-before-files",
        "break-log-cleaned-early",
        "break-watermark-not-kept",
        "break-late-by-new-watermark",
        "break-idle-by-clock",
        "break-cursor-outside-transaction",
        "break-commit-code-trusted",
        "break-producer-not-renewed",
        "break-expired-ignored",
    ]) {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["--ignored", "--exact", "simulation::search_with_a_control", "--nocapture"]);
        let output = command.env(failpoints::VARIABLE, format!("{control}=return")).output().unwrap();
        let said = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && said.contains("SEED="), "{control} was not found: {said}");
        let run = said.split("in run ").nth(1).and_then(|rest| rest.split(':').next()).unwrap_or_default();
        println!("{control} was found in run {run}");
    }
}
