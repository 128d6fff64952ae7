//! Records in each plan by which [`Rules`] its batch is computed (docs/formats.md, "Entries of the log").
//!
//! The rules take the place of a last source without records. They thus reach every log and follower that the plan
//! reaches, and a release that does not know them can still continue after a rollback.

use millpond_connector::error::{Error, Result};
use millpond_connector::log::{BatchPlan, SourcePlan};
use millpond_connector::rules::Rules;
use millpond_connector::source::Plan;

/// No source can have this name.
pub(crate) const NAME: &str = "/rules";

/// The number of the newest rules, in plans and heartbeats.
pub(crate) const NEWEST: u8 = 2;

/// Returns the entry that ends the sources of a new plan. The first rules have none.
pub(crate) fn entry(rules: Rules) -> Option<SourcePlan> {
    (rules > Rules::First)
        .then(|| SourcePlan { source: NAME.into(), plan: Plan { read: vec![NEWEST], ..Plan::default() } })
}

/// Returns the rules of the release that made a plan.
///
/// # Errors
/// Fails if that release is newer than this one.
pub(crate) fn of(plan: &BatchPlan) -> Result<Rules> {
    match plan.sources.last().filter(|last| last.source == NAME).map(|last| &*last.plan.read) {
        None => Ok(Rules::First),
        Some([2]) => Ok(Rules::Second),
        Some(newer) => {
            Err(Error::newer_format(format_args!("the plan of batch {}", plan.last), format_args!("rules {newer:?}")))
        }
    }
}
