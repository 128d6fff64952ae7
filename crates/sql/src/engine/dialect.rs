//! [`Dialect`]: the rules by which a query is planned.

use datafusion::error::Result;
use datafusion::logical_expr::LogicalPlan;
use datafusion::prelude::SessionConfig;
use millpond_connector::doubt::{Doubt, Doubts};
use millpond_connector::rules::Rules;

use super::coercion::whole_quotients;

/// Each adds to the one before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Dialect {
    /// For batches with rules before [`Rules::Third`]: columns have their stored types, and DataFusion decides the rest.
    Stored,
    /// Columns have SQL types. A `u64` that meets a signed number becomes a decimal.
    Typed,
    /// A difference of unsigned numbers can be negative.
    SignedDifferences,
    /// A `u64` stays an integer, arithmetic on integers and constants rounds only once, all quotients of decimals have 28 places,
    /// and local times count the hours of their clocks.
    Integers,
}

impl Dialect {
    pub(super) fn of(config: &SessionConfig) -> Dialect {
        config.get_extension().map_or(Dialect::Integers, |dialect| *dialect)
    }

    /// Returns that of the batch for which this thread works.
    pub(crate) fn at(place: &str) -> Dialect {
        match Doubts::here().at(place).prevents(Doubt::DECIMAL_QUOTIENT) {
            _ if Rules::of_batch() < Rules::Third => Dialect::Stored,
            true => Dialect::Integers,
            false => Dialect::Typed,
        }
    }

    /// Returns the best dialect that divides as this one does in a query, and whether the edition would divide otherwise.
    pub(crate) fn best_for(self, plan: &LogicalPlan) -> Result<(Dialect, bool)> {
        if self != Dialect::Typed {
            return Ok((self, false));
        }
        let own = whole_quotients(plan, self)?;
        let is_alike = |other| own.is_empty() || whole_quotients(plan, other).is_ok_and(|theirs| theirs == own);
        Ok((
            if is_alike(Dialect::SignedDifferences) { Dialect::SignedDifferences } else { self },
            !is_alike(Dialect::Integers),
        ))
    }

    /// Makes a plan. No program can rely on a dialect that refuses its query, so the newest one is tried then.
    /// `plan` also says whether its quotients are in doubt.
    pub(crate) fn plan<P>(
        self,
        place: &str,
        plan: impl Fn(Dialect) -> millpond::Result<(P, bool)>,
    ) -> millpond::Result<P> {
        match (plan(self), self) {
            (Err(_), Dialect::Stored) => Dialect::Typed.plan(place, plan),
            (Err(_), Dialect::Typed) => Dialect::Integers.plan(place, plan),
            (planned, _) => planned.map(|(planned, is_in_doubt)| {
                Doubts::here().at(place).note(
                    Doubt::DECIMAL_QUOTIENT,
                    is_in_doubt.into(),
                    "a quotient of integers has a fraction",
                );
                planned
            }),
        }
    }
}
