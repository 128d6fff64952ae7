//! Passes every change on to the `metrics` facade, for programs that install a recorder.

use std::sync::Arc;

use ::metrics::{Label, Unit};

use super::families::{Family, Kind};

/// Registers the descriptions of all metrics. Can be called more than once.
pub(super) fn describe(families: &[&Family]) {
    for family in families {
        let unit = match family.name {
            name if name.ends_with("_seconds") => Unit::Seconds,
            name if name.ends_with("_bytes") => Unit::Bytes,
            name if name.ends_with("_per_second") => Unit::CountPerSecond,
            _ => Unit::Count,
        };
        match family.kind {
            Kind::Counter => ::metrics::describe_counter!(family.name, unit, family.help),
            Kind::Gauge => ::metrics::describe_gauge!(family.name, unit, family.help),
            Kind::Histogram | Kind::Summary => ::metrics::describe_histogram!(family.name, unit, family.help),
        }
    }
}

fn labels(family: &Family, application: &Arc<str>, label: &Arc<str>) -> Vec<Label> {
    let own = family.pairs(label).map(|(name, value)| Label::new(name, value.to_owned()));
    [Label::new("application", Arc::clone(application))].into_iter().chain(own).collect()
}

pub(super) fn add(family: &Family, application: &Arc<str>, label: &Arc<str>, by: u64) {
    ::metrics::counter!(family.name, labels(family, application, label)).increment(by);
}

pub(super) fn set(family: &Family, application: &Arc<str>, label: &Arc<str>, to: f64) {
    ::metrics::gauge!(family.name, labels(family, application, label)).set(to);
}

pub(super) fn observe(family: &Family, application: &Arc<str>, label: &Arc<str>, seconds: f64) {
    ::metrics::histogram!(family.name, labels(family, application, label)).record(seconds);
}
