//! Nexmark in Rust and as views of SQL, beside Flink. `make bench-views` runs it, and `docs/benchmarks.md` has the method.

#[path = "../nexmark/compare.rs"]
mod compare;
#[path = "../nexmark/events.rs"]
mod events;
#[path = "../wide/floors.rs"]
#[expect(dead_code, reason = "SQL has fewer rows")]
mod floors;
mod growth;
#[path = "../nexmark/model.rs"]
mod model;
#[path = "../wide/orders.rs"]
mod orders;
#[path = "../nexmark/output.rs"]
mod output;
#[path = "../nexmark/peers.rs"]
mod peers;
#[path = "../nexmark/pond.rs"]
mod pond;
#[path = "../nexmark/queries.rs"]
mod queries;
#[path = "../wide/rows.rs"]
mod rows;
mod scaling;
mod views;
mod wide;

use compare::Input;
use millpond_benches::Failure;

fn main() -> Result<(), Failure> {
    match std::env::args().find(|argument| ["growth", "scaling", "wide"].contains(&argument.as_str())).as_deref() {
        Some("growth") => growth::run(),
        Some("scaling") => scaling::run(),
        Some(_) => wide::run(),
        None => compare::run(Some((views::describe, &Vec::from_iter(views::all())))),
    }
}
