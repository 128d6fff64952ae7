//! The consumer group that shows an application's lag. A sink commits its offsets in each transaction, and otherwise the sources do.

use std::convert::Infallible;
use std::sync::Arc;

use millpond_connector::cluster::Task;

use crate::registry::Registry;

/// Keeps the group apart from that of a service that the application replaces.
const SUFFIX: &str = ".millpond";

/// Held by the sinks that commit an application's offsets on one cluster, as long as they are open.
pub(crate) struct Claim;

/// By application and the hash of the cluster. The engine gives sources and sinks no other place to meet.
static CLAIMS: Registry<(String, u64), Claim> = Registry::new();

/// Returns the default name. With a task, `application` is the id of that task.
pub(crate) fn name(task: Option<&Task>, application: &str) -> String {
    format!("{}{SUFFIX}", task.map_or(application, |task| &task.application))
}

pub(crate) fn claim(application: &str, cluster: u64) -> Arc<Claim> {
    let Ok(claim) = CLAIMS.get((application.to_owned(), cluster), || Ok::<_, Infallible>(Claim));
    claim
}

pub(crate) fn is_claimed(application: &str, cluster: u64) -> bool {
    CLAIMS.get((application.to_owned(), cluster), || Err(())).is_ok()
}
