//! Which requests a failure can be traced to.
//!
//! In a traced computation, a source of requests passes them on one at a time. A function that fails meanwhile has failed for that
//! request. Each exchange notes the keys that come of it, so a function that fails for a key names the requests with that key.

use std::sync::Arc;

use super::Skipped;

/// An operator, and one of its keys as JSON.
type KeyAt = (Arc<str>, String);

/// Where a task has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Scene {
    Request(super::Strand, u64),
    Key(KeyAt),
}

/// The first failure of a computation.
pub(crate) struct Accusation {
    pub(crate) scene: Scene,
    pub(crate) reason: String,
    /// The requests that have come there, in their order.
    pub(crate) requests: Vec<Skipped>,
}

#[derive(Debug, Default)]
pub(crate) struct Suspects {
    seen: Vec<(Scene, Arc<Skipped>)>,
    failure: Option<(Scene, String)>,
}

impl Suspects {
    pub(crate) fn reached(&mut self, key: KeyAt, request: Arc<Skipped>) {
        self.seen.push((Scene::Key(key), request));
    }

    /// Notes the failure of a task, with the request that was passing through it, or else with the key of its function.
    pub(crate) fn failed(&mut self, request: Option<Arc<Skipped>>, key: Option<KeyAt>, reason: String) {
        let of_request = request.map(|request| (Scene::Request(request.strand.clone(), request.index), request));
        let scene = of_request.as_ref().map(|(scene, _)| scene.clone()).or(key.map(Scene::Key));
        self.seen.extend(of_request);
        self.failure = self.failure.take().or(scene.map(|scene| (scene, reason)));
    }

    pub(crate) fn accusation(self) -> Option<Accusation> {
        let (scene, reason) = self.failure?;
        let there = self.seen.into_iter().filter(|(reached, _)| *reached == scene);
        let mut requests = Vec::from_iter(there.map(|(_, request)| Arc::unwrap_or_clone(request)));
        requests.sort_by(|one, other| (&one.strand, one.index).cmp(&(&other.strand, other.index)));
        requests.dedup_by(|one, other| (&one.strand, one.index) == (&other.strand, other.index));
        Some(Accusation { scene, reason, requests })
    }
}
