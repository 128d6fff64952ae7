//! Kills real processes with SIGKILL at every failpoint and at random times. Readers see every result exactly once.

mod bad_brokers;
mod bad_input;
mod chaos;
mod controls;
mod disk_damage;
mod disk_faults;
mod disk_power;
mod disk_sweep;
mod files;
mod groups;
mod hard_cases;
mod inside;
mod kafka;
mod late_cursor;
mod live_state;
mod matrix;
mod model;
mod objects;
mod postgres;
mod receivers;
mod results;
mod simulation;

use millpond_test_support::{repetitions, seed};

/// Not a test: the program of the processes that the tests start and kill.
#[test]
#[ignore = "the program of a process that other tests start"]
fn victim() {
    millpond_fault_injection::victim::run_if_asked();
}
