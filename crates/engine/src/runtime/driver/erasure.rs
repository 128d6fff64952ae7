//! Carries out the rounds in which log and checkpoints forget. `protocol::erasure` decides about them.

use millpond_connector::error::Result;
use millpond_connector::time::BatchTime;

use super::Driver;
use crate::observe::status::Upkeep;
use crate::protocol::erasure::{Published, Rewrite};
use crate::storage::names::batch_of;

impl Driver {
    /// Takes the steps that follow the newest checkpoint, which is a full one.
    pub(super) fn erase(&mut self) {
        let outcome = self.take_erasing_steps();
        self.reporting.upkept(Upkeep::Erase, outcome.as_ref().err(), self.clock.now_ms());
    }

    fn take_erasing_steps(&mut self) -> Result<()> {
        let (rewrite, oldest) = (self.state.poll_rewrite(), self.state.oldest_checkpoint());
        let steps = self.erasure.published(&Published {
            batch: self.journal.manifest.batch,
            log: self.journal.manifest.log,
            oldest: *oldest.as_ref().unwrap_or(&BatchTime::default()),
            is_uploaded: self.alone.is_some() || self.member.is_some() && !self.is_following(),
            rewrite: *rewrite.as_ref().unwrap_or(&Rewrite::Missing),
        });
        if steps.ends_segment {
            self.journal.log.end_segment();
            self.erasure.segment_ended(self.journal.log.end());
        }
        if let Some(before) = steps.erased {
            tracing::info!(%before, "removed keys are erased");
            self.journal.manifest.erased = Some(before);
            self.show_erased();
        }
        if steps.rewrites && !self.clock.is_stopping() {
            self.state.begin_rewrite(&self.clock.runtime)?;
        }
        rewrite.and(oldest).map(drop)
    }

    pub(super) fn show_erased(&self) {
        if self.settings.erase_within.is_some() {
            let manifest = &self.journal.manifest;
            self.reporting.observer.metrics().erased(manifest.erased.unwrap_or(manifest.zero));
        }
    }

    /// Notes that the store has been cleaned of all that the named checkpoints do not need.
    pub(super) fn store_cleaned(&mut self) {
        let of_member = self.member.as_ref().map(|member| member.role.checkpoints().to_vec());
        let names = of_member.or_else(|| Some(self.alone.as_ref()?.log.record().checkpoints)).unwrap_or_default();
        self.erasure.oldest_upload = names.first().and_then(|name| batch_of(name)).unwrap_or_default();
    }
}
