//! Tests the semantics of discretized streams case by case, through the public API and with a manual clock. Also runs
//! the public conformance suites of the traits.
//!
//! The folders are those of the engine. `same_results` compares whole programs, and `service` runs them in real time.

mod cluster;
mod compute;
mod connectors;
mod context;
mod graph;
mod observe;
mod old_directories;
mod operators;
mod runtime;
mod same_results;
mod service;
mod storage;
mod support;
mod values;
