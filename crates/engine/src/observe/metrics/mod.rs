//! The metrics of a context: one set of series, from which everything else is derived. The console's `/metrics` and
//! [`Running::prometheus`](crate::Running::prometheus) render it, and the `metrics` facade gets every change.
//!
//! `families` lists all metrics, and `events` says which event changes which of them. Everything is updated per batch,
//! never per record.

mod events;
#[cfg(feature = "metrics")]
mod facade;
mod families;
mod prometheus;
#[cfg(feature = "console")]
mod totals;

pub(crate) use prometheus::merge_pages;
use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard};

pub(crate) use events::{Gauges, OperatorState};
use families::{Family, Kind};

use crate::threads::fork::ForkMutex;
use millpond_connector::incidents::Incidents;

/// Upper bounds of the buckets of all histograms, in seconds.
const BUCKETS: [f64; 13] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0];

/// The metrics of one context.
pub(crate) struct Metrics {
    application: Arc<str>,
    pub(crate) incidents: Incidents,
    series: ForkMutex<BTreeMap<&'static str, Series>>,
}

/// The series of a metric, by the value of its own label; empty for a metric without one.
struct Series {
    family: &'static Family,
    values: BTreeMap<Arc<str>, Value>,
}

#[derive(Clone, Debug)]
enum Value {
    Number(f64),
    Distribution(Distribution),
}

#[derive(Clone, Debug, Default)]
struct Distribution {
    /// Number of observations per bucket, without those in smaller buckets.
    counts: [u64; BUCKETS.len()],
    count: u64,
    sum: f64,
}

impl Metrics {
    /// Creates the metrics of an application. Those without a label of their own are there from the start.
    pub(crate) fn new(application: &str, incidents: Incidents) -> Self {
        #[cfg(feature = "metrics")]
        facade::describe(families::ALL);
        let metrics = Metrics { application: application.into(), incidents, series: ForkMutex::default() };
        families::ALL.iter().filter(|family| family.labels.is_empty()).for_each(|family| metrics.register(family, ""));
        // A dashboard then shows 0 before the first incident.
        metrics.register(&families::INCIDENTS, &families::AND.to_string());
        metrics
    }

    /// Returns all series in the Prometheus text format.
    pub(crate) fn prometheus(&self) -> String {
        self.copy_incidents();
        prometheus::render(&self.application, self.lock().values())
    }

    /// Raises the counters of incidents to what the context has counted.
    fn copy_incidents(&self) {
        for noted in self.incidents.counted() {
            let family = &families::INCIDENTS;
            let mut _added = 0;
            let _label =
                self.change(family, &format!("{}{}{}", noted.kind.name(), families::AND, noted.place), |value| {
                    if let Value::Number(number) = value {
                        _added = noted.count.saturating_sub(*number as u64);
                        *number += _added as f64;
                    }
                });
            #[cfg(feature = "metrics")]
            facade::add(family, &self.application, &_label, _added);
        }
    }

    /// Makes a series visible with the value 0, so that its first change is an increase and not the first value.
    fn register(&self, family: &'static Family, label: &str) {
        match family.kind {
            Kind::Counter => self.add(family, label, 0),
            Kind::Gauge => self.set(family, label, 0.0),
            Kind::Histogram | Kind::Summary => {
                self.change(family, label, |_| {});
            }
        }
    }

    fn add(&self, family: &'static Family, label: &str, by: u64) {
        let _label = self.change(family, label, |value| {
            if let Value::Number(number) = value {
                *number += by as f64;
            }
        });
        #[cfg(feature = "metrics")]
        facade::add(family, &self.application, &_label, by);
    }

    fn set(&self, family: &'static Family, label: &str, to: f64) {
        let _label = self.change(family, label, |value| *value = Value::Number(to));
        #[cfg(feature = "metrics")]
        facade::set(family, &self.application, &_label, to);
    }

    fn observe(&self, family: &'static Family, label: &str, seconds: f64) {
        let _label = self.change(family, label, |value| {
            if let Value::Distribution(distribution) = value {
                distribution.add(seconds);
            }
        });
        #[cfg(feature = "metrics")]
        facade::observe(family, &self.application, &_label, seconds);
    }

    fn has(&self, family: &'static Family, label: &str) -> bool {
        self.lock().get(family.name).is_some_and(|series| series.values.contains_key(label))
    }

    /// Returns the value of a counter, if it has this label.
    #[cfg(feature = "console")]
    fn count(&self, family: &'static Family, label: &str) -> Option<u64> {
        match self.lock().get(family.name)?.values.get(label)? {
            Value::Number(number) => Some(*number as u64),
            Value::Distribution(_) => None,
        }
    }

    /// Returns the labels that a metric has had.
    fn labels(&self, family: &'static Family) -> Vec<Arc<str>> {
        self.lock().get(family.name).map(|series| series.values.keys().cloned().collect()).unwrap_or_default()
    }

    /// Changes a value, which is 0 at first. Returns the label.
    fn change(&self, family: &'static Family, label: &str, change: impl FnOnce(&mut Value)) -> Arc<str> {
        let mut all = self.lock();
        let series = all.entry(family.name).or_insert_with(|| Series { family, values: BTreeMap::new() });
        let key = series.values.get_key_value(label).map_or_else(|| label.into(), |(known, _)| Arc::clone(known));
        let value = series.values.entry(Arc::clone(&key)).or_insert_with(|| match family.kind {
            Kind::Counter | Kind::Gauge => Value::Number(0.0),
            Kind::Histogram | Kind::Summary => Value::Distribution(Distribution::default()),
        });
        change(value);
        key
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<&'static str, Series>> {
        self.series.lock()
    }
}

impl Distribution {
    fn add(&mut self, seconds: f64) {
        if let Some(bucket) = BUCKETS.iter().position(|bound| seconds <= *bound) {
            self.counts[bucket] += 1;
        }
        self.count += 1;
        self.sum += seconds;
    }
}
