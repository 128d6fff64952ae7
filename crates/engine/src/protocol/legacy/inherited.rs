//! What a directory of an earlier release keeps for good: the parser that has made its keys, and the form of its rows in sinks.
//!
//! Such a checkpoint does not say either, so they follow from its layouts and its plans. The next checkpoint records them. Until then
//! the plans stay in the log, and each start finds the same.

use millpond_connector::codec::KeyCodec;
use millpond_connector::legacy::Release;
use millpond_connector::log::BatchPlan;
use millpond_connector::{Datum, Error, Result};
use millpond_state::OperatorRecord;

use crate::protocol::manifest::{Manifest, PARSER};

/// The number of the parser in the directories of each release.
const PARSERS: [(&str, u8); 5] = [("581ced1", 1), ("fdf0251", 1), ("72b0c910", 2), ("d796706b", 3), ("0.2.0", PARSER)];
/// The version of shapes, and of the positions of files, that came with the second parser.
const SECOND_LAYOUT: u8 = 3;

/// Returns the number of the parser of a release.
pub(crate) fn parser_of(release: &str) -> Result<u8> {
    PARSERS.iter().find(|(name, _)| *name == release).map(|(_, parser)| *parser).ok_or_else(|| {
        let names = PARSERS.map(|(name, _)| name).join(", ");
        Error::configuration(format!("no release is named `{release}`. Choose one of {names}"))
    })
}

/// What the plans of earlier releases show.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Traces {
    /// That of the last release that did not record it.
    parser: Option<u8>,
    /// `None` without such plans.
    has_older_rows: Option<bool>,
}

impl Traces {
    pub(crate) fn of_plans<T>(plans: &[(T, BatchPlan)]) -> Traces {
        let mut traces = Traces::default();
        plans.iter().for_each(|(_, plan)| traces.add(plan));
        traces
    }

    pub(crate) fn add(&mut self, plan: &BatchPlan) {
        let Some(planner) = plan.earlier.as_ref().map(|earlier| &earlier.planner) else { return };
        let parser = match planner.release {
            Release::First => Some(1),
            Release::Second => Some(2),
            // It has kept the parser that it found.
            Release::Third => None,
        };
        let is_older = ["enum_by_name", "skipped_field"].iter().any(|name| !planner.without_default(name).is_empty());
        *self = self.then(Traces { parser, has_older_rows: Some(is_older) });
    }

    pub(crate) fn then(self, later: Traces) -> Traces {
        Traces { parser: later.parser.or(self.parser), has_older_rows: self.has_older_rows.max(later.has_older_rows) }
    }

    /// Fills what a manifest leaves open. `operators` are those of its checkpoint.
    pub(crate) fn settle(self, manifest: &mut Manifest, operators: &[OperatorRecord]) {
        let has_batches = manifest.batch > manifest.zero;
        manifest.has_older_rows.get_or_insert(self.has_older_rows.unwrap_or(has_batches));
        let found = manifest.parser.or(self.parser).or_else(|| parser_by_layouts(manifest, operators));
        manifest.parser = found.or(Some(if has_batches { 2 } else { PARSER }));
    }
}

/// A savepoint has no plans, so its layouts must tell.
fn parser_by_layouts(manifest: &Manifest, operators: &[OperatorRecord]) -> Option<u8> {
    let files = manifest.sources.iter().filter(|source| manifest.fingerprint.kind_of(&source.name) == Some("files"));
    let positions = files.filter_map(|source| source.positions.as_ref()?.first()?.position.first().copied());
    let layouts = operators.iter().map(|operator| operator.schema.tracer as u8).chain(positions);
    let keys = KeyCodec::of::<Datum>();
    layouts
        .map(|layout| if layout < SECOND_LAYOUT { 1 } else { 2 })
        .chain(operators.iter().any(|operator| operator.has_exact_decimals(&keys)).then_some(1))
        .chain(manifest.routes.as_ref().map(|_| 2))
        .max()
}
