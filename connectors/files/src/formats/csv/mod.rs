//! Reads CSV.
//!
//! - `settings` has what a file cannot show
//! - `split` divides a row into cells, and `header` finds the header and the separator
//! - `table` assigns columns to fields, and `cell` and `dates` read the values
//! - `typed` fills a type through serde

mod cell;
mod dates;
mod header;
mod settings;
mod split;
mod table;
mod typed;

pub use cell::Cell;
pub(crate) use header::Layout;
pub(super) use header::{Header, ONLY_ROW, Top};
pub use settings::{Csv, DateOrder, DecimalMark, Quotes};
pub use table::{Column, DecodeRow, Row};
pub(super) use table::{Repetition, Table};
pub(crate) use typed::Typed;
