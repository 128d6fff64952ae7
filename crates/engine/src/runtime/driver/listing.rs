//! Lists the records that hold up the pipeline, for `millpond records`. Only the program can read them from its sources.

use std::io::{BufWriter, Write};

use millpond_connector::error::Result;
use millpond_connector::log::BatchPlan;
use millpond_connector::time::BatchTime;
use millpond_wal::durable::{failed, rename};
use serde_json::Value;

use super::Driver;
use super::delivery::Owed;
use crate::protocol::admin::{GivenOrder, Order, RECORDS_FILE};

/// Maximum length of a listed key or value.
const SHOWN_BYTES: usize = 1000;

impl Driver {
    /// Carries out an order to list, if there is one and a batch with records waits, or one has failed.
    pub(super) fn list_records(&mut self, failed: Option<BatchTime>) {
        let machine = &self.machine;
        // Without cursors, a start does not know how far the last one has come.
        let (committed, begun) = match self.has_cursors() {
            true => (machine.committed, machine.computing.unwrap_or(machine.computed)),
            false => (self.fixed_until(), machine.planned),
        };
        let is_listed = |plan: &BatchPlan| {
            plan.records() > 0 || Some(plan.last) == failed || !self.answered_calls(plan.last).is_empty()
        };
        let waiting = || self.journal.plans.iter().filter(|plan| plan.last > committed && is_listed(plan));
        let Some(last) = waiting().next().map(|first| first.last.max(begun)) else {
            return;
        };
        let plans: Vec<BatchPlan> = waiting().filter(|plan| plan.last <= last).cloned().collect();
        self.list(|driver, add| driver.list_input(&plans, add));
    }

    /// Carries out an order to list, with the rows of which a sink refuses one.
    pub(super) fn list_owed(&mut self, all: &[Owed]) {
        self.list(|driver, add| {
            all.iter().try_for_each(|owed| {
                let (name, mut rows) = (&driver.outputs.sinks[owed.sink].name, 1..);
                driver.read_owed(owed, |_, records| {
                    for (record, row) in records.iter().zip(&mut rows) {
                        add(line_of(owed.batch, name, &owed.origin(row), record.key(), record.value()));
                    }
                    Ok(())
                })
            })
        });
    }

    fn list(&mut self, lines: impl FnOnce(&mut Self, &mut dyn FnMut(Value)) -> Result<()>) {
        let is_wanted =
            |given: &GivenOrder| given.order == Order::Records && given.outcome.is_none() && !self.has_expired(given);
        let Some(mut given) = self.all_orders().unwrap_or_default().into_iter().find(is_wanted) else { return };
        given.outcome = Some(match self.write_list(lines) {
            Ok(()) => format!("Listed in {}/{RECORDS_FILE}", self.state.directory.name()),
            Err(error) => format!("Failed: {error}"),
        });
        if let Err(error) = self.store_order(&given) {
            tracing::warn!(%error, "the outcome of an order is not recorded");
        }
    }

    pub(super) fn answered_calls(&self, batch: BatchTime) -> Vec<(String, String, Vec<u8>)> {
        self.calls.outside.answered_calls(&self.journal.plans.answers(batch))
    }

    fn write_list(&mut self, lines: impl FnOnce(&mut Self, &mut dyn FnMut(Value)) -> Result<()>) -> Result<()> {
        let path = self.state.directory.path().join(RECORDS_FILE);
        let (new, cannot) = (path.with_extension("new"), |error| failed("write", &path, error));
        path.parent().map_or(Ok(()), std::fs::create_dir_all).map_err(cannot)?;
        let (mut file, mut written) = (BufWriter::new(std::fs::File::create(&new).map_err(cannot)?), Ok(()));
        lines(self, &mut |line| {
            if written.is_ok() {
                written = writeln!(file, "{line}");
            }
        })?;
        written.and_then(|()| file.flush()).map_err(cannot)?;
        rename(&new, &path)
    }

    fn list_input(&mut self, plans: &[BatchPlan], add: &mut dyn FnMut(Value)) -> Result<()> {
        for (plan, of) in plans.iter().flat_map(|plan| plan.sources.iter().map(move |of| (plan, of))) {
            let source = self.inputs.sources.iter_mut().find(|source| **source.name() == *of.source);
            let Some(source) = source.filter(|_| of.plan.records > 0) else { continue };
            source.list(&of.plan, &mut |record| {
                add(line_of(plan.last, &of.source, &record.origin, record.key.as_deref(), record.value.as_deref()));
            })?;
        }
        for plan in plans {
            for (operator, id, outcome) in self.answered_calls(plan.last) {
                add(line_of(plan.last, &operator, &id, None, Some(&outcome)));
            }
        }
        Ok(())
    }
}

fn line_of(batch: BatchTime, source: &str, origin: &str, key: Option<&[u8]>, value: Option<&[u8]>) -> Value {
    let text = |bytes: &[u8]| String::from_utf8_lossy(&bytes[..bytes.len().min(SHOWN_BYTES)]).into_owned();
    serde_json::json!({
        "batch": batch.as_ms(),
        "source": source,
        "origin": origin,
        "bytes": value.map_or(0, <[u8]>::len),
        "key": key.map(text),
        "value": value.map(text),
    })
}
