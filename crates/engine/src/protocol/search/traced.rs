//! Finds failing requests by where the batch fails: while a request passes through, or for a key that few requests have.

use std::sync::Arc;

use millpond_connector::error::Result;

use super::{REASON_CHARS, Search};
use crate::compute::rdd::{Accusation, Probe};

/// What a traced computation has shown.
enum Traced {
    Passes,
    /// A request was added to the findings.
    Found,
    /// No request leads to the failure in a way that can be followed, as behind a second operator with state.
    Lost,
}

impl Search<'_> {
    /// Finds requests until the batch passes, by bisection if need be. With `stops_at_one`, the first that a trace leads to is enough.
    /// It is at fault if the batch passes without it.
    pub(crate) fn follow_traces(&mut self, stops_at_one: bool) -> Result<()> {
        loop {
            match self.trace()? {
                Traced::Found if stops_at_one => return Ok(()),
                Traced::Found => {}
                Traced::Passes => return self.acquit_earlier(),
                Traced::Lost => {
                    self.found.clear();
                    return self.run();
                }
            }
        }
    }

    fn trace(&mut self) -> Result<Traced> {
        let probe = Arc::new(Probe { parts: self.requests.clone(), traces: true, ..Probe::default() });
        if self.trial(Some(&probe))?.is_none() {
            return Ok(Traced::Passes);
        }
        let accusation = self.trials.accusation().filter(|accusation| !accusation.requests.is_empty());
        let Some(Accusation { scene, mut reason, mut requests }) = accusation else { return Ok(Traced::Lost) };
        // With the first `good` of them the key passes, and with the first `bad` ones it fails.
        let (known, mut good, mut bad) = (self.found.len(), 0, requests.len());
        while bad > good + 1 {
            let middle = good.midpoint(bad);
            self.found.extend_from_slice(&requests[middle..]);
            let failure = self.trial(None);
            self.found.truncate(known);
            match failure?.and(self.trials.accusation()).filter(|again| again.scene == scene) {
                Some(earlier) => (bad, reason) = (middle, earlier.reason),
                None => good = middle,
            }
        }
        let mut request = requests.swap_remove(good);
        request.record.reason = reason.chars().take(REASON_CHARS).collect();
        self.found.push(request);
        Ok(Traced::Found)
    }

    /// A request may have failed only because of one that was found later, for example through a table.
    fn acquit_earlier(&mut self) -> Result<()> {
        for number in (0..self.found.len().saturating_sub(1)).rev() {
            let suspect = self.found.remove(number);
            if self.trial(None)?.is_some() {
                self.found.insert(number, suspect);
            }
        }
        Ok(())
    }
}
