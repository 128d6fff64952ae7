//! Runs a program without the edition, with it, and with its doubt allowed.

use std::fmt::Debug;

use millpond::{Builder, Doubt, ErrorKind, RaisedDoubt, Result};
use millpond_connector::doubt::Treatment;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Way {
    Without,
    With,
    Allowed(Doubt, &'static str),
}

impl Way {
    pub(crate) fn apply<C>(self, builder: Builder<C>) -> Builder<C> {
        match self {
            Way::Without => builder,
            Way::With => builder.edition(2),
            Way::Allowed(doubt, place) => builder.edition(2).allow(doubt, place),
        }
    }
}

/// `run` starts a fresh application, and returns its doubts and its results. Checks that the doubt is shown `count` times at `place`,
/// that the edition does what the table says, and that `allow` brings back the first results.
///
/// Returns the results without the edition, and those with it unless it refuses.
#[track_caller]
pub(crate) fn three_ways<T: Debug + PartialEq>(
    doubt: Doubt,
    place: &'static str,
    count: u64,
    run: impl Fn(Way) -> Result<(Vec<RaisedDoubt>, T)>,
) -> (T, Option<T>) {
    let found = |raised: Vec<RaisedDoubt>| {
        let own = raised.into_iter().filter(|raised| raised.doubt == doubt);
        Vec::from_iter(own.map(|raised| (raised.place, raised.count, raised.is_allowed)))
    };
    let (raised, first) = run(Way::Without).expect("it runs without the edition");
    assert_eq!(found(raised), [(place.into(), count, false)], "without the edition");

    let (raised, allowed) = run(Way::Allowed(doubt, place)).expect("it runs if the doubt is allowed");
    assert_eq!(found(raised), [(place.into(), count, true)], "allowed");
    assert_eq!(allowed, first, "allowed");

    let kind = match doubt.row().treatment {
        Treatment::FailsRecord => ErrorKind::Program,
        Treatment::RefusesStart | Treatment::NeedsOutlet | Treatment::Stops => ErrorKind::Configuration,
        treatment @ (Treatment::SafeDefault(_) | Treatment::Shown) => {
            let (raised, results) = run(Way::With).expect("it runs with the edition");
            let shown = Vec::from_iter((treatment == Treatment::Shown).then(|| (place.into(), count, false)));
            assert_eq!(found(raised), shown, "with the edition");
            return (first, Some(results));
        }
    };
    let error = run(Way::With).expect_err("the edition refuses it");
    assert!(error.to_string().contains(&format!("allow({doubt:?}, {place:?})")), "{error}");
    assert_eq!(error.kind(), kind, "{error}");
    (first, None)
}
