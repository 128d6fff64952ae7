//! Runs `clients.py`, which asks the service with `psql` and `psycopg`.

use std::process::Command;

#[test]
fn psql_and_psycopg_read_the_state_of_a_running_pipeline() {
    let mut python = Command::new("python3");
    python.env("PYTHONPATH", millpond_chaos::python_package("psycopg", "3.3.11").unwrap());
    python.env("SERVICE", env!("CARGO_BIN_EXE_state-over-postgres")).args(["tests/clients.py", "--verbose"]);
    assert!(python.status().expect("python3").success());
}
