//! How earlier releases have read files. What a source keeps for all its batches is in its positions.

use super::{Planner, Release};

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Files {
    /// File sources made no surveys, so a plan without records says that there were none. Its silence has advanced watermarks.
    pub made_no_surveys: bool,
    /// A cell of CSV goes to the parser of its type without the checks of dates, times and unions.
    pub checks_no_cells: bool,
    /// A decimal ignores the underscores in a cell of CSV.
    pub ignores_underscores: bool,
    /// A decimal comma is malformed without `decimal_mark`. If the batch is committed, such a row may be in dead letters.
    pub needs_decimal_mark: bool,
}

impl Files {
    pub(super) fn of(planner: &Planner) -> Self {
        Files {
            made_no_surveys: true,
            checks_no_cells: planner.release < Release::Third,
            ignores_underscores: !planner.without_default("underscored_number").is_empty(),
            needs_decimal_mark: true,
        }
    }
}
