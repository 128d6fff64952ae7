//! Nexmark in Rust, beside `dbsp` or Flink. `make bench-nexmark` runs it, and `docs/benchmarks.md` has the method.

mod compare;
mod events;
mod model;
mod output;
mod peers;
mod pond;
mod queries;

use compare::Input;
use millpond_benches::Failure;

#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> Result<(), Failure> {
    compare::run(None)
}
