//! Nexmark as views of SQL, beside Flink. `make bench-views` runs it, and `docs/nexmark.md` has the method.

#[path = "../nexmark/compare.rs"]
mod compare;
#[path = "../nexmark/events.rs"]
mod events;
mod growth;
#[path = "../nexmark/model.rs"]
mod model;
#[path = "../nexmark/output.rs"]
mod output;
#[path = "../nexmark/peers.rs"]
mod peers;
#[path = "../nexmark/pond.rs"]
mod pond;
mod queries;

use compare::Input;
use millpond_benches::Failure;

fn main() -> Result<(), Failure> {
    if std::env::args().any(|argument| argument == "growth") { growth::run() } else { compare::run() }
}
