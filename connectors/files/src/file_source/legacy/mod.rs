//! What the plans and positions of earlier releases need (crates/engine/FORMAT.md, "Files").
//!
//! - `habits` are the defaults that a source keeps from its first start on
//! - `plan` decodes plans of versions 1 and 2
//! - `reading` applies both to today's reader
//! - `window` judges the files that positions of these versions do not list

mod habits;
pub(super) mod plan;
mod reading;
mod window;

pub(super) use habits::Habits;
pub(super) use reading::translate;
pub(super) use window::Window;
