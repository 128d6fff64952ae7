//! Each doubt has a test of its name, which sees it shown, prevented and allowed. `harness` checks these three ways.

mod clusters;
mod csv;
mod files;
mod harness;
mod lives;
mod models;
mod operators;
mod support;
mod table;
#[path = "../lives/growth/topic.rs"]
mod topic;
