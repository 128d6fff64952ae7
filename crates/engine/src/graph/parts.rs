//! What a graph knows about a pipeline, whichever operators it has.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millpond_connector::cluster::Task;
use millpond_connector::error::{Error, Result};
use millpond_connector::guard::UserCode;
use millpond_connector::incidents::Incidents;
use millpond_connector::remedy::Term;
use millpond_connector::sink::{AcceptsChange, Shared, Sink};

use super::fingerprint::Fingerprint;
use super::output::Output;
use super::part_info::PartInfo;
use super::source::AnySource;
use crate::compute::exec::Accumulator;

/// The sources, sinks and outputs of a pipeline, with their names and their timing.
#[derive(Default)]
pub(crate) struct GraphParts {
    pub(crate) incidents: Incidents,
    pub(crate) step_names: super::step_names::StepNames,
    pub(crate) removals: super::removals::Removals,
    pub(crate) sources: Vec<AnySource>,
    /// The numbers of those whose stream has several handles.
    pub(crate) cloned_sources: Vec<usize>,
    pub(crate) key_types: Vec<Arc<super::key_types::KeyType>>,
    pub(crate) joins: Vec<super::key_forms::JoinedKeys>,
    pub(crate) on_input_rules: Option<super::input_rules::OnInputRules>,
    pub(crate) sinks: Vec<SinkEntry>,
    /// The sinks that commit behind the pipeline. They are not in `sinks`.
    pub(crate) trailing: Vec<SinkEntry>,
    pub(crate) shared_by_sinks: Arc<Shared>,
    /// The id of this start, if the sinks have got it before the log was read.
    pub(crate) run: Option<[u8; 16]>,
    pub(crate) readings: Vec<super::readings::Reading>,
    /// The application has several tasks.
    pub(crate) is_divided: bool,
    /// Which task of a cluster has a key, for each operator that has every key in only one.
    pub(crate) homes: BTreeMap<String, super::scope::Home>,
    /// The sources of pushes that go through a topic.
    pub(crate) relayed: Vec<usize>,
    pub(crate) steps: super::steps::Steps,
    /// The slides of the windows.
    pub(crate) slides_ms: Vec<u64>,
    pub(crate) epoch: super::epoch::Epoch,
    /// Work that must be done before a sink gets output of the batch.
    pub(crate) before_outputs: Vec<Box<dyn Output>>,
    /// In registration order.
    pub(crate) outputs: Vec<Box<dyn Output>>,
    /// Per-batch maintenance of windows and tables. It runs after the outputs, whether or not an output read them,
    /// and each comes before those upstream of it.
    pub(crate) upkeep: Vec<Box<dyn Output>>,
    pub(crate) accumulators: Vec<Accumulator>,
    pub(crate) fingerprint: Fingerprint,
    /// The named parts, each after those that it reads from.
    pub(crate) named: Vec<PartInfo>,
    /// Whether an operator must run for every batch, even without input. Windows do not count: their panes carry their
    /// times.
    pub(crate) needs_every_batch: bool,
    /// The longest slide of any window, in milliseconds; 0 without windows.
    pub(crate) longest_slide_ms: u64,
    pub(crate) batch_needs: super::pacing::BatchNeeds,
    /// The shortest checkpoint interval requested by a stream.
    pub(crate) checkpoint_interval: Option<Duration>,
}

/// A sink of the graph.
pub(crate) struct SinkEntry {
    pub(crate) name: Arc<str>,
    pub(crate) sink: UserCode<Box<dyn Sink>>,
    pub(crate) at_least_once: bool,
}

/// Returns the task as which a trailing sink meets its server. It has transactions and fences of its own, so it needs an id of its own.
pub(crate) fn trailing_task(task: &Task, sink: &str) -> Task {
    Task { application: format!("{}.{sink}", task.application), ..task.clone() }
}

impl GraphParts {
    pub(crate) fn all_sinks(&self) -> impl Iterator<Item = &SinkEntry> {
        self.sinks.iter().chain(&self.trailing)
    }

    /// Returns whether the program has called `accept_changed_program`.
    pub(crate) fn accepts_change(&self) -> bool {
        self.shared_by_sinks.get::<AcceptsChange>().0.get().is_some()
    }

    /// Refuses a change of the program that would spoil results, unless the program accepts it.
    pub(crate) fn refuse_change(&self, problem: &str, remedy: &str) -> Result<()> {
        const ACCEPT: Term = Term("call accept_changed_program()", "call app.accept_changed_program()");
        if self.accepts_change() {
            tracing::warn!("accept_changed_program() lets this start go on, although {problem}");
            return Ok(());
        }
        Err(Error::configuration(format!("{problem}. {remedy}. If that does no harm, {ACCEPT} for this start")))
    }
}

impl super::Graph<'_> {
    pub(crate) fn accept_change(&self) {
        self.with_parts(|parts| _ = parts.shared_by_sinks.get::<AcceptsChange>().0.set(()));
    }
}

/// Methods of `Graph` for extensions.
#[easy_ext::ext(GraphChanges)]
impl super::Graph<'_> {
    /// Returns whether the program has called `accept_changed_program`.
    pub fn accepts_change(&self) -> bool {
        self.with_parts(|parts| parts.accepts_change())
    }
}
