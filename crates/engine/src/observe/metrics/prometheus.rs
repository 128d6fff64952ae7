//! Writes series in the Prometheus text format, version 0.0.4.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Arc;

use super::families::{Family, Kind};
use super::{BUCKETS, Distribution, Series, Value};

pub(super) fn render<'s>(application: &str, all: impl Iterator<Item = &'s Series>) -> String {
    let mut out = String::new();
    for Series { family, values } in all {
        let Family { name, kind, help, .. } = family;
        let kind = match kind {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
            Kind::Histogram => "histogram",
            Kind::Summary => "summary",
        };
        // Writing to a string cannot fail.
        let _ = write!(out, "# HELP {name} {help}\n# TYPE {name} {kind}\n");
        for (label, value) in values {
            let labels = labels(application, family, label);
            match value {
                Value::Number(value) => line(&mut out, name, "", &labels, *value),
                Value::Distribution(distribution) => {
                    if family.kind == Kind::Histogram {
                        buckets(&mut out, name, &labels, distribution);
                    }
                    line(&mut out, name, "_sum", &labels, distribution.sum);
                    line(&mut out, name, "_count", &labels, distribution.count as f64);
                }
            }
        }
    }
    out
}

fn buckets(out: &mut String, name: &str, labels: &str, distribution: &Distribution) {
    let mut below = 0;
    for (bound, count) in BUCKETS.iter().zip(distribution.counts) {
        below += count;
        line(out, name, "_bucket", &format!("{labels},le=\"{bound}\""), below as f64);
    }
    line(out, name, "_bucket", &format!("{labels},le=\"+Inf\""), distribution.count as f64);
}

fn line(out: &mut String, name: &str, suffix: &str, labels: &str, value: f64) {
    let _ = match value.is_infinite() {
        true => writeln!(out, "{name}{suffix}{{{labels}}} +Inf"),
        false => writeln!(out, "{name}{suffix}{{{labels}}} {value}"),
    };
}

fn labels(application: &str, family: &Family, label: &Arc<str>) -> String {
    let pairs = [("application", application)].into_iter().chain(family.pairs(label));
    Vec::from_iter(pairs.map(|(name, value)| format!("{name}=\"{}\"", escaped(value)))).join(",")
}

fn escaped(label: &str) -> String {
    label.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

/// Joins the pages of several contexts. Prometheus wants the series of a family in one place.
pub(crate) fn merge_pages(pages: &[String]) -> String {
    let mut families: BTreeMap<(&str, &str), String> = BTreeMap::new();
    for family in pages.iter().flat_map(|page| page.split("# HELP ")) {
        let mut parts = family.splitn(3, '\n');
        if let (Some(help), Some(kind), Some(series)) = (parts.next(), parts.next(), parts.next()) {
            families.entry((help, kind)).or_default().push_str(series);
        }
    }
    families.into_iter().map(|((help, kind), series)| format!("# HELP {help}\n{kind}\n{series}")).collect()
}
