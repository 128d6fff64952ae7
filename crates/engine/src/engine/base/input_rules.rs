//! The [`Rules`] by which a directory parses its input for good, because keys in its state and its sinks are made of that input.
//!
//! They are those of the last release that ran the directory without recording them. A checkpoint has them in the place of an
//! accumulator, so they reach savepoints and other machines, and older releases keep them.

use millpond_connector::codec::KeyCodec;
use millpond_connector::log::BatchPlan;
use millpond_connector::rules::Rules;
use millpond_connector::{Datum, Error, Result};
use millpond_state::OperatorRecord;

use super::manifest::Manifest;
use super::{plan_rules, routes};

/// No accumulator can have this name.
pub(crate) const NAME: &str = "";
/// The version of shapes, and of the positions of files, that came with the second rules.
const SECOND_LAYOUT: u8 = 3;

/// Returns the number of the rules, and whether they are certain. The next checkpoint keeps them, and until then the traces stay.
pub(crate) fn record(manifest: &mut Manifest, traces: &Traces) -> Result<(u8, bool)> {
    let entry = traces.entry(manifest);
    manifest.accumulators.insert(NAME.into(), entry);
    match u8::try_from(entry.unsigned_abs()) {
        Ok(number @ 1..=plan_rules::NEWEST) => Ok((number, entry > 0)),
        _ => Err(Error::newer_format("the checkpoint", format_args!("the input rules {entry}"))),
    }
}

/// The rules of the older releases that have left traces, oldest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Traces(Vec<Rules>);

impl Traces {
    /// A savepoint has no plans, so its layouts must tell.
    pub(crate) fn of_checkpoint(manifest: &Manifest, operators: &[OperatorRecord]) -> Traces {
        let files =
            manifest.sources.iter().filter(|source| manifest.fingerprint.kind_of(&source.name) == Some("files"));
        let positions = files.filter_map(|source| source.positions.as_ref()?.first()?.position.first().copied());
        let layouts = operators.iter().map(|operator| operator.schema.tracer as u8).chain(positions);
        let mut rules =
            Vec::from_iter(layouts.map(|layout| if layout < SECOND_LAYOUT { Rules::First } else { Rules::Second }));
        let keys = KeyCodec::of::<Datum>();
        rules.extend(operators.iter().any(|operator| operator.has_exact_decimals(&keys)).then_some(Rules::First));
        rules.extend(manifest.sink(routes::NAME).map(|_| Rules::Second));
        rules.sort();
        Traces(rules)
    }

    pub(crate) fn of_plans<T>(plans: &[(T, BatchPlan)]) -> Traces {
        let mut traces = Traces::default();
        plans.iter().for_each(|(_, plan)| traces.add(plan));
        traces
    }

    pub(crate) fn add(&mut self, plan: &BatchPlan) {
        let rules = plan_rules::of(plan).ok().map(|(rules, _)| rules);
        self.0.extend(rules.filter(|rules| *rules < Rules::Third && self.0.last() != Some(rules)));
    }

    pub(crate) fn then(mut self, later: &Traces) -> Traces {
        self.0.extend(&later.0);
        self
    }

    /// Returns what a manifest has recorded, or should record: the number of the rules, which is negative if they are a guess.
    pub(crate) fn entry(&self, manifest: &Manifest) -> i64 {
        let number = |rules| i64::from(plan_rules::number(rules));
        manifest.accumulators.get(NAME).copied().unwrap_or_else(|| match self.0.last() {
            Some(last) if self.0.iter().all(|rules| rules == last) => number(*last),
            Some(last) => -number(*last),
            None if manifest.batch == manifest.zero => number(Rules::NEWEST),
            None => -number(Rules::Second),
        })
    }
}
