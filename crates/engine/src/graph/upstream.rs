//! The upstream of a stream: the named parts directly upstream, and its parent streams.
//!
//! Retention propagates upstream: a stream that keeps its batches for some time needs its parents' batches for as long,
//! and a window adds its length.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::lineage::{Content, Lineage};
use super::scope::Scope;

/// The upstream of a stream.
#[derive(Clone, Default)]
pub(crate) struct Upstream {
    /// The named operators or sources, for the fingerprint.
    pub(crate) names: Vec<Arc<str>>,
    parents: Vec<Arc<Retention>>,
    /// The window length if the stream is a window, otherwise 0.
    window_ms: u64,
    /// Which records of them a task of a cluster has.
    pub(crate) scope: Scope,
    pub(crate) lineage: Lineage,
}

impl Upstream {
    /// The upstream of a source's own stream.
    pub(crate) fn source(name: Arc<str>) -> Self {
        let mut lineage = Lineage::default();
        lineage.begins_at(&name);
        Upstream { names: vec![name], lineage, ..Upstream::default() }
    }

    /// The upstream of a stream with one parent.
    pub(crate) fn of(names: Vec<Arc<str>>, parent: Arc<Retention>, scope: Scope, lineage: Lineage) -> Self {
        Upstream { names, parents: vec![parent], window_ms: 0, scope, lineage }
    }

    /// Adds the upstream of a further parent.
    pub(crate) fn and(mut self, other: Self) -> Self {
        self.names.extend(other.names);
        // An empty one has no records.
        self.scope = if self.parents.is_empty() { other.scope } else { self.scope.and(other.scope) };
        self.lineage = if self.parents.is_empty() { other.lineage } else { self.lineage.and(other.lineage) };
        self.parents.extend(other.parents);
        self
    }

    /// Replaces the upstream names with a named operator.
    pub(crate) fn operator(mut self, name: Arc<str>) -> Self {
        self.names = vec![name];
        self
    }

    /// Makes the named operator a window of this length.
    pub(crate) fn window(mut self, window_ms: u64) -> Self {
        self.window_ms = window_ms;
        self.lineage.has(Content::Slides);
        self.lineage.begins_at(&self.names[0]);
        self
    }

    /// Creates the retention of the stream. A window is kept for at least its slide.
    pub(crate) fn kept(&self, slide_ms: u64) -> Arc<Retention> {
        let (parents, window_ms) = (self.parents.clone(), self.window_ms);
        let kept = Arc::new(Retention { ms: AtomicU64::new(0), window_ms, parents });
        if window_ms > 0 {
            kept.at_least_ms(slide_ms);
        }
        kept
    }
}

/// How long the batches of a stream must be kept, if they are kept at all.
pub(crate) struct Retention {
    ms: AtomicU64,
    window_ms: u64,
    parents: Vec<Arc<Retention>>,
}

impl Retention {
    /// Extends the retention to at least `duration`, and that of the parents accordingly.
    pub(crate) fn at_least(&self, duration: Duration) {
        self.at_least_ms(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX));
    }

    fn at_least_ms(&self, ms: u64) {
        if self.ms.fetch_max(ms, Ordering::Relaxed) < ms {
            self.parents.iter().for_each(|parent| parent.at_least_ms(ms.saturating_add(self.window_ms)));
        }
    }

    /// Returns the longest requested duration.
    pub(crate) fn duration(&self) -> Duration {
        Duration::from_millis(self.ms.load(Ordering::Relaxed))
    }
}
