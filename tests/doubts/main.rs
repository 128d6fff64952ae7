//! Each doubt has a test of its name, which sees it shown, prevented and allowed. `harness` checks these three ways.

mod harness;
mod operators;
