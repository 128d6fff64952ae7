//! Views. `program` is the pipeline of most tests, and `queries` and `history` generate its queries and its input.
//!
//! `oracle` compares with DuckDB after each batch, `processes` after kills, and `tasks` in a cluster. `hard_cases` has results that are easy to
//! get wrong, `by_time`, `as_of`, `patterns` and `usual_forms` those over event time, and `lives` starts, edits and removes views.

mod as_of;
mod by_time;
mod hard_cases;
mod history;
mod lives;
mod oracle;
mod patterns;
mod processes;
mod program;
mod queries;
mod rewrites;
mod tasks;
mod usual_forms;

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |number| number.parse().expect(name))
}
