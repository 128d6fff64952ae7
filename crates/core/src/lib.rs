//! Deprecated: use the crate [`millpond`], which has the same paths.

#![allow(deprecated)]

#[deprecated(note = "use the crate `millpond`")]
#[doc(hidden)]
pub use millpond::{
    Accumulator, BatchContext, BatchTime, BoxError, Broadcast, Builder, ContextState, DStream, Error, ErrorKind, Graph,
    Progress, Rdd, Result, Running, Speculation, State, StreamingContext, Values, batch, bytes, clock, engine, error,
    failpoints, inspect, listen, log, milliseconds, minutes, prelude, rate, rdd, seconds, simulation, sink, source,
    stream, testing, time,
};
