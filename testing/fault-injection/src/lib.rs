//! Fault injection for Millpond itself: kills, freezes, duplicates and disconnects its processes, and checks that
//! readers saw every result exactly once.
//!
//! The tools are those for users, [`millpond_chaos`]. This crate applies them to the pipelines of a [`victim`]: a
//! process of this program, started again. A [`World`] provides its input and knows the expected output ([`files`],
//! [`kafka`], [`echoed`]), and an [`Arena`] combines both. [`points`] lists the failpoints.

pub mod arena;
pub mod broken;
mod changed;
pub mod controls;
pub mod damage;
pub mod deliveries;
pub mod disk_sweep;
pub mod echoed;
pub mod events;
pub mod faults;
pub mod files;
pub mod kafka;
pub mod ledger;
pub mod line_server;
mod lineage;
pub mod objects;
pub mod points;
pub mod postgres;
pub mod processes;
pub mod program;
pub mod recipe;
pub mod simulation;
mod state;
pub mod victim;
mod words;

pub use arena::Arena;
pub use lineage::{Lineage, SetupMut};
pub use millpond_chaos::{Dice, Ended, Finding, Process, Result, World, kill_at, kill_at_random, sweep};
pub use state::stored_counts;
pub use words::Words;
