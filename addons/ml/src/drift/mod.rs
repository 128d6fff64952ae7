//! [Detectors](crate::Detector) that report when the mean of a series changes. They start over after each report.
//!
//! [`Adwin`] adapts to the variance of the series. [`PageHinkley`] has a smaller state, and needs a threshold in the series' units.

mod adwin;
mod page_hinkley;

use serde::{Deserialize, Serialize};

pub use adwin::{Adwin, AdwinWindow};
pub use page_hinkley::{CumulativeSums, PageHinkley};

/// The direction in which a mean has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Drift {
    /// Newer values are higher.
    Up,
    /// Newer values are lower.
    Down,
}
