//! Negative controls (`testing/fault-injection/src/controls.rs`): the kills and faults that find nothing in the unchanged
//! program must detect each rule that is broken on purpose.

use std::collections::BTreeSet;
use std::process::Command;

use millpond_chaos::broker::KafkaBroker;
use millpond_fault_injection::controls::{RULES, RUNS, Scenario, catch};

/// For some rules of the selected scenarios, runs the unchanged program, and one that breaks the rule. Prints the results as one
/// line of JSON each.
fn controls(of: impl Fn(Scenario) -> bool, broker: Option<&KafkaBroker>) {
    let seed = crate::seed();
    let rules = crate::some_of(RULES.iter().filter(|rule| of(rule.scenario)));
    let scenarios: BTreeSet<Scenario> = rules.iter().map(|rule| rule.scenario).collect();
    for scenario in scenarios {
        scenario.run("", broker, seed).unwrap_or_else(|found| panic!("{scenario:?} of the unchanged program: {found}"));
    }
    let mut missed = Vec::new();
    for rule in rules {
        let control = catch(*rule, broker, seed);
        println!("{}", serde_json::to_string(&control).expect("text and numbers"));
        assert!(!control.found.contains("needs a program that is built with"), "{}", control.found);
        if !control.caught {
            missed.push(rule.name);
        }
    }
    assert!(missed.is_empty(), "not caught in {RUNS} runs each: {missed:?}");
}

#[test]
fn control_every_broken_rule_of_log_plan_state_and_files_is_caught_by_kills() {
    controls(|scenario| !scenario.needs_broker() && scenario != Scenario::PowerLost, None);
}

#[test]
fn control_every_sync_that_the_program_leaves_out_is_caught_by_power_failures() {
    controls(|scenario| scenario == Scenario::PowerLost, None);
}

#[test]
fn control_every_broken_rule_of_kafka_transactions_is_caught() {
    let broker = KafkaBroker::builder().with_proxy().start().expect("a broker with a proxy");
    controls(Scenario::needs_broker, Some(&broker));
}

#[test]
fn every_negative_control_is_caught_by_some_scenario() {
    let of_other_tests = [
        "break-watermark-not-kept",
        "break-late-by-new-watermark",
        "break-idle-by-clock",
        "break-own-transaction-awaited",
        "break-result-not-logged",
        "break-result-computed-again",
        "break-void-result-applied",
        "break-results-end-at-cursor",
        "break-bucket-refilled",
        "break-map-order",
        "break-commit-before-upload",
        "break-spilled-rows-left-out",
        "break-earlier-plans-skipped",
        "break-shuffle-left-behind",
        "break-objects-trusted",
        "break-last-upload-ignored",
        "break-task-ends-process",
        "break-acknowledged-before-upload",
    ];
    let broken: BTreeSet<&str> = RULES.iter().map(|rule| rule.name).chain(of_other_tests).collect();
    let names = millpond::failpoints::NAMES.iter().map(|(name, _)| *name);
    assert_eq!(broken, names.filter(|name| name.starts_with("break-")).collect());
    assert_eq!(broken.len(), RULES.len() + of_other_tests.len());
}

/// Compiles only this module. Other errors in the output do not matter.
#[test]
fn negative_controls_do_not_compile_without_debug_assertions() {
    let place = tempfile::tempdir().expect("a temporary directory");
    let compile = |assertions: &str| {
        let mut rustc = Command::new(std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()));
        rustc.args(["--edition", "2024", "--crate-type", "lib", "--cfg", "feature=\"negative-controls\""]);
        rustc.args(["-C", assertions, "--out-dir"]).arg(place.path());
        let module = format!("{}/../crates/connector/src/controls.rs", env!("CARGO_MANIFEST_DIR"));
        let output = rustc.arg(module).output().expect("a compiler");
        String::from_utf8_lossy(&output.stderr).contains("breaks the program on purpose")
    };
    assert!(compile("debug-assertions=off"));
    assert!(!compile("debug-assertions=on"));
}
