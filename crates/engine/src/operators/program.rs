//! [`Program`]: all that a pipeline's description has registered, by the family of operators that owns it.

use std::any::Any;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use millpond_connector::error::{Error, Result};
use millpond_connector::remedy::FOR_EACH;

use super::calls::dropped::DroppedAnswers;
use super::calls::{AfterCommit, CallBook};
use super::replacements::Replacements;
use super::shuffle::earlier::Earlier;
use super::shuffle::inbox::Inbox;
use super::shuffle::receive::Shuffles;
use super::sources::repeated::Repeated;
use super::stale_keys::OpenSchedule;
use super::state::map_with_state::TimedInput;
use super::state::{AnyOperator, Readable, Unread};
use super::tables::loads::TableJoins;
use super::tables::{Fill, Offered};
use crate::graph::parts::GraphParts;
use crate::graph::scope::Home;
use crate::graph::stream::DStream;
use crate::graph::{Graph, Registry};

/// What the runtime takes from a described pipeline.
#[derive(Default)]
pub(crate) struct Program {
    pub(crate) graph: GraphParts,
    pub(crate) state: StateParts,
    pub(crate) tables: TableParts,
    pub(crate) shuffles: ShuffleParts,
    pub(crate) calls: CallParts,
    pub(super) replacements: Replacements,
}

/// The operators that store state, and the ways to read it.
#[derive(Default)]
pub(crate) struct StateParts {
    pub(crate) operators: Vec<Arc<dyn AnyOperator>>,
    /// The operators whose state can be read from outside.
    pub(crate) readable: Vec<Readable>,
    /// For each served stream: returns an output that computes it, if nothing else reads it.
    pub(crate) served: Vec<Unread>,
    /// Pairs of an operator's name and an ending. Together they name another operator, which is renamed with it.
    pub(crate) companions: Vec<(String, String)>,
    /// The states that are the same in all tasks, and their sources.
    pub(crate) replicated: Vec<Arc<str>>,
    /// The sources that these states have outside of a cluster. No source of the program continues them.
    pub(crate) retired: Vec<String>,
    /// How the names of their files in the store of checkpoints begin.
    pub(crate) shared_files: Vec<String>,
    /// Names of the windows, whose state depends on the batch interval.
    pub(crate) windows: Vec<Arc<str>>,
    /// The windows of plain records, each with the home of their keys, or with none if they may be in any task.
    pub(crate) plain_windows: BTreeMap<String, Option<Home>>,
    /// The sources that the timers of operators wait for.
    pub(crate) timed_inputs: Vec<TimedInput>,
    /// The schedules whose entries can outlive their keys.
    pub(crate) schedules: Vec<OpenSchedule>,
}

#[derive(Default)]
pub(crate) struct TableParts {
    pub(crate) joins: Vec<TableJoins>,
    pub(crate) fills: Vec<Arc<Fill>>,
    /// The tables that entities can look up.
    pub(crate) offered: Vec<Offered>,
    /// The sinks that mirror a table.
    pub(crate) mirrors: Vec<Arc<str>>,
    /// The schema versions of the tables that have migrations.
    pub(crate) schemas: Vec<(Arc<str>, u32)>,
    /// The sources whose plans have whole transactions.
    pub(crate) transactional: Vec<(Arc<str>, crate::graph::source::FromSource)>,
}

#[derive(Default)]
pub(crate) struct ShuffleParts {
    /// The reading ends of the shuffles.
    pub(crate) inboxes: Vec<Arc<Inbox>>,
    pub(crate) earlier: Earlier,
    pub(crate) receiver: Option<Arc<Shuffles>>,
    /// The largest number of shuffles on the way of a record.
    pub(crate) hops: usize,
    /// The newest batch that a task may have computed with other steps around a shuffle.
    pub(crate) drained_until: millpond_connector::time::BatchTime,
}

/// What deals with the world outside of sources and sinks: requests, calls and subscriptions.
#[derive(Default)]
pub(crate) struct CallParts {
    pub(crate) outside: Arc<CallBook>,
    pub(crate) after_commit: Vec<Arc<dyn AfterCommit>>,
    /// One for each trailing sink, in their order.
    pub(crate) trails: Vec<Arc<super::output::trail::Trail>>,
    /// The limit of each operator that makes its batch wait for calls.
    pub(crate) in_flight: Vec<u64>,
    /// The sources whose records are answered.
    pub(crate) requests: Vec<Arc<str>>,
    pub(crate) dropped: Vec<Arc<DroppedAnswers>>,
    /// By the name of their source.
    pub(crate) ids: HashMap<Arc<str>, Arc<Repeated>>,
    /// The operators whose results can come in a later batch than their records.
    pub(crate) delaying: Vec<Arc<str>>,
    /// An output that has effects outside of sinks.
    pub(crate) with_effects: Option<Arc<str>>,
}

impl Registry for Program {
    fn graph(&mut self) -> &mut GraphParts {
        &mut self.graph
    }
}

impl Program {
    /// Ends the description, and makes the checks that need all of it.
    pub(crate) fn of(graph: Graph<'_>) -> Result<Self> {
        let operators = graph.with_program(|program| program.state.operators.clone());
        let problems = operators.iter().filter_map(|operator| operator.stored_types()?.problem(operator.name()));
        problems.for_each(|problem| graph.fail(problem));
        let owners = graph.with_parts(|parts| std::mem::take(&mut parts.step_names.owners));
        let _ = graph.watch().owners.set(owners);
        let finished = graph.finish();
        // Even after an error, because operators hold the graph that holds them.
        let mut program = graph.with_program(std::mem::take);
        finished?;
        program.graph.outputs.extend(program.state.served.drain(..).filter_map(|unread| unread()));
        if program.graph.outputs.is_empty() {
            return Err(Error::configuration(format!(
                "no output operations registered: a stream is computed only where it ends in a sink, {FOR_EACH} or print"
            )));
        }
        program.finish_tables();
        program.check_replacements()?;
        Ok(program)
    }
}

impl Graph<'_> {
    pub(crate) fn with_program<R>(&self, work: impl FnOnce(&mut Program) -> R) -> R {
        let registry: &mut dyn Any = &mut **self.registry();
        work(registry.downcast_mut().expect("each graph is made with a program"))
    }

    pub(super) fn add_operator(&self, operator: Arc<dyn AnyOperator>) {
        self.with_program(|program| program.state.operators.push(operator));
    }

    pub(super) fn add_readable(&self, readable: Readable) {
        self.with_program(|program| program.state.readable.push(readable));
    }

    pub(super) fn readable(&self, name: &str) -> Option<Readable> {
        self.with_program(|program| program.state.readable.iter().find(|readable| *readable.name == *name).cloned())
    }
}

impl<T> DStream<'_, T> {
    /// Returns the operator with state whose results these are. Modifiers such as `timeout` apply to it.
    pub(super) fn operator(&self) -> Option<&Arc<dyn AnyOperator>> {
        self.operator.as_ref()?.downcast_ref()
    }

    pub(super) fn set_operator(&mut self, operator: Arc<dyn AnyOperator>) {
        self.operator = Some(Arc::new(operator));
    }
}
