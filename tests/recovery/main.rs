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

/// Returns a quarter of the controls, from a place that the seed chooses. From `DEPTH=4` on, returns all.
fn some_of<T>(controls: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut controls = Vec::from_iter(controls);
    let count = controls.len();
    controls.rotate_left((seed() % count as u64) as usize);
    controls.truncate(repetitions(count.div_ceil(4) as u32) as usize);
    controls
}

/// Not a test: the program of the processes that the tests start and kill.
#[test]
#[ignore = "the program of a process that other tests start"]
fn victim() {
    millpond_fault_injection::victim::run_if_asked();
}
