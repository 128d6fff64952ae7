//! What the engine takes from a described graph.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use millpond_connector::error::{Error, Result};
use millpond_connector::guard::UserCode;
use millpond_connector::incidents::Incidents;
use millpond_connector::remedy::Term;
use millpond_connector::sink::{AcceptsChange, Shared, Sink};

use super::{AnyOperator, AnySource, Fingerprint, Output, PartInfo, Readable};
use crate::exec::Accumulator;

/// The parts of a graph that the engine runs.
#[derive(Default)]
pub(crate) struct GraphParts {
    pub(crate) incidents: Incidents,
    pub(super) removals: super::removals::Removals,
    pub(crate) sources: Vec<Box<dyn AnySource>>,
    /// The numbers of those whose stream has several handles.
    pub(super) cloned_sources: Vec<usize>,
    pub(crate) operators: Vec<Arc<dyn AnyOperator>>,
    /// The operators whose state can be read from outside.
    pub(crate) readable: Vec<Readable>,
    /// Pairs of an operator's name and an ending. Together they name another operator, which is renamed with it.
    pub(crate) companions: Vec<(String, &'static str)>,
    pub(crate) key_types: Vec<Arc<super::state::KeyType>>,
    pub(crate) joins: Vec<super::JoinedKeys>,
    pub(crate) on_input_rules: Option<super::input_rules::OnInputRules>,
    pub(crate) sinks: Vec<SinkEntry>,
    pub(crate) shared_by_sinks: Arc<Shared>,
    /// The id of this start, if the sinks have got it before the log was read.
    pub(crate) run: Option<[u8; 16]>,
    pub(crate) tables: Vec<super::TableJoins>,
    pub(crate) fills: Vec<Arc<super::as_table::Fill>>,
    /// The sinks that mirror a table.
    pub(super) mirrors: Vec<Arc<str>>,
    /// The schema versions of the tables that have migrations.
    pub(super) table_schemas: Vec<(Arc<str>, u32)>,
    pub(super) replacements: super::readers::Replacements,
    pub(super) readings: Vec<super::readings::Reading>,
    /// The application has several tasks.
    pub(crate) is_divided: bool,
    /// The reading ends of the shuffles.
    pub(crate) inboxes: Vec<Arc<super::Inbox>>,
    /// The names that renamed shuffles keep, by those that programs have given them since.
    pub(crate) first_names: BTreeMap<String, String>,
    pub(crate) shuffles: Option<Arc<super::delivery::receive::Shuffles>>,
    /// Which task of a cluster has a key, for each operator that has every key in only one.
    pub(crate) homes: BTreeMap<String, super::Home>,
    /// The windows of plain records, each with the home of their keys, or with none if they may be in any task.
    pub(crate) plain_windows: BTreeMap<String, Option<super::Home>>,
    /// The states that are the same in all tasks, and their sources.
    pub(crate) replicated: Vec<Arc<str>>,
    /// The sources that these states have outside of a cluster. No source of the program continues them.
    pub(crate) retired: Vec<String>,
    /// How the names of their files in the store of checkpoints begin.
    pub(crate) shared_files: Vec<String>,
    /// The sources of pushes that go through a topic.
    pub(crate) relayed: Vec<usize>,
    /// The largest number of shuffles on the way of a record.
    pub(crate) hops: usize,
    pub(crate) steps: super::steps::Steps,
    /// Handlers get answers from the state of the first task.
    pub(crate) has_answers: bool,
    /// The slides of the windows.
    pub(crate) slides_ms: Vec<u64>,
    /// An output that has effects outside of sinks.
    pub(crate) with_effects: Option<Arc<str>>,
    pub(crate) epoch: super::Epoch,
    pub(crate) outside: Arc<super::Outside>,
    pub(crate) after_commit: Vec<Arc<dyn super::AfterCommit>>,
    /// The limit of each operator that makes its batch wait for calls.
    pub(crate) in_flight: Vec<u64>,
    /// Work that must be done before a sink gets output of the batch.
    pub(crate) before_outputs: Vec<Box<dyn Output>>,
    /// In registration order.
    pub(crate) outputs: Vec<Box<dyn Output>>,
    /// Per-batch maintenance of windows and tables. It runs after the outputs, whether or not an output read them,
    /// and each comes before those upstream of it.
    pub(crate) upkeep: Vec<Box<dyn Output>>,
    /// Names of the windows, whose state depends on the batch interval.
    pub(crate) windows: Vec<Arc<str>>,
    pub(crate) accumulators: Vec<Accumulator>,
    pub(crate) fingerprint: Fingerprint,
    /// The named parts, each after those that it reads from.
    pub(crate) named: Vec<PartInfo>,
    /// Whether an operator must run for every batch, even without input. Windows do not count: their panes carry their
    /// times.
    pub(crate) needs_every_batch: bool,
    /// The longest slide of any window, in milliseconds; 0 without windows.
    pub(crate) longest_slide_ms: u64,
    pub(crate) cadence: super::Cadence,
    /// For each served stream: returns an output that computes it, if nothing else reads it.
    pub(super) served: Vec<super::state::Unread>,
    /// The operators whose results can come in a later batch than their records.
    pub(super) delaying: Vec<Arc<str>>,
    /// By the name of their source.
    pub(super) ids: HashMap<Arc<str>, Arc<super::repeated::Repeated>>,
    /// The shortest checkpoint interval requested by a stream.
    pub(crate) checkpoint_interval: Option<Duration>,
}

/// A sink of the graph.
pub(crate) struct SinkEntry {
    pub(crate) name: Arc<str>,
    pub(crate) sink: UserCode<Box<dyn Sink>>,
    pub(crate) at_least_once: bool,
}

impl GraphParts {
    /// Returns whether the program has called `accept_changed_program`.
    pub(crate) fn accepts_change(&self) -> bool {
        self.shared_by_sinks.get::<AcceptsChange>().0.get().is_some()
    }

    /// Refuses a change of the program that would spoil results, unless the program accepts it.
    pub(super) fn refuse_change(&self, problem: &str, remedy: &str) -> Result<()> {
        const ACCEPT: Term = Term("call accept_changed_program()", "call app.accept_changed_program()");
        if self.accepts_change() {
            return Ok(());
        }
        Err(Error::configuration(format!("{problem}. {remedy}. If that does no harm, {ACCEPT} for this start")))
    }
}

impl super::Graph<'_> {
    /// Returns whether the program has called `accept_changed_program`.
    #[doc(hidden)]
    pub fn accepts_change(&self) -> bool {
        self.with_parts(|parts| parts.accepts_change())
    }

    pub(crate) fn accept_change(&self) {
        self.with_parts(|parts| _ = parts.shared_by_sinks.get::<AcceptsChange>().0.set(()));
    }
}
