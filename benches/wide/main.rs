//! Times each operator, source and sink on a small and a large input, beside a plain loop. `make bench ONLY=wide` runs it, and then the
//! same from SQL and Python. `benches/README.md` has the method.
//!
//! usage: bench-wide [small | large] [ROW ...]

mod connectors;
mod floors;
mod operators;
mod orders;
mod rows;

fn main() -> Result<(), millpond_benches::Failure> {
    rows::report("rust", operators::all().into_iter().chain(connectors::all()).collect(), std::env::args().skip(1))
}
