//! What a process in a cluster tells its console.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::console::Console;
use crate::verdict::Verdict;

/// A process that shares an application with others.
pub trait ClusterMember: Send + Sync + 'static {
    /// Describes the whole application.
    fn overview(&self) -> Overview;

    /// Returns the consoles of the tasks that this process runs.
    fn tasks(&self) -> BTreeMap<u32, Console>;

    /// Returns the metrics of these tasks and of the cluster, in the Prometheus text format.
    fn metrics(&self) -> String;

    /// Returns whether the process has begun to stop.
    fn is_leaving(&self) -> bool;

    /// Returns what the start of the process still lacks.
    fn why_not_ready(&self) -> Option<String> {
        None
    }
}

/// What the page of a cluster shows.
#[derive(Clone, Debug, Serialize)]
pub struct Overview {
    /// The application's id.
    pub application: String,
    /// How the application is.
    pub verdict: Verdict,
    /// The title and the rows of each table. The first row has the headings.
    pub tables: Vec<(&'static str, Vec<Vec<String>>)>,
    /// The address of the console of each other process that has one, by the name of the process in the tables.
    pub consoles: BTreeMap<String, String>,
    /// Whether an error has ended this process, so that nothing will change any more.
    pub has_failed: bool,
}
