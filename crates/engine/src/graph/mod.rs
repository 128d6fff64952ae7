//! The description of a pipeline: [`Graph`], and `DStream` in `stream`.
//!
//! A program's closure runs once, when the context is opened. Each operator that it calls returns a new `DStream`, whose *node* is a
//! function from a `BatchRun` (`run`) to that batch's `Rdd`. Nothing is computed yet. What the runtime must know is registered with the
//! graph: sources (`source`), outputs (`output`) and names (`parts`, `fingerprint`). Errors are collected, so that operators can be
//! chained without `?`. For each batch, the runtime then calls the outputs, which call the nodes before them.
//!
//! A stream also carries what later operators must know of earlier ones: its named parts (`upstream`), the tasks that have its
//! records (`scope`), and its shuffles (`lineage`, `steps`). `pacing` notes which batches without input are needed.

pub(crate) mod epoch;
pub(crate) mod erased_source;
pub(crate) mod fingerprint;
pub(crate) mod input_rules;
pub(crate) mod key_forms;
pub(crate) mod key_types;
pub(crate) mod lineage;
pub(crate) mod output;
pub(crate) mod pacing;
pub(crate) mod part_info;
pub(crate) mod parts;
pub(crate) mod readings;
pub(crate) mod removals;
mod rereading;
pub(crate) mod run;
pub(crate) mod scope;
pub(crate) mod source;
pub(crate) mod step_names;
pub(crate) mod steps;
pub(crate) mod stream;
pub(crate) mod upstream;

use std::any::Any;
use std::cell::{Cell, RefCell, RefMut};
use std::collections::HashMap;
use std::fmt;
use std::marker::PhantomData;
use std::rc::Rc;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock, PoisonError};
use std::time::Duration;

use self::output::Output;
use self::part_info::PartInfo;
use self::parts::{GraphParts, SinkEntry};
use self::source::AnySource;
use crate::compute::batch::{BatchContext, Identities};
use crate::compute::exec::Accumulator;
use crate::graph::erased_source::Erased;
use millpond_connector::cluster::TaskStorage;

use millpond_connector::error::{Error, Result};
use millpond_connector::guard::UserCode;
use millpond_connector::sink::Sink;

/// Maximum number of accumulators per pipeline.
const MAX_ACCUMULATORS: usize = 1000;

/// The slide of a part that streams of any slide can read.
pub(crate) const ANY_SLIDE: u64 = 0;

/// The graph of a pipeline, passed to the function that describes it. `open` calls that function on every start,
/// because closures are never stored.
///
/// The lifetime is a brand: streams of two graphs cannot be mixed, and neither streams nor the graph can leave the
/// function. No source and no output can therefore be added to an opened context (case J11):
///
/// ```compile_fail
/// use millpond::{StreamingContext, source::{Queue, QueueSource}};
/// let queue = Queue::<u64>::new();
/// let mut kept = None;
/// let context = StreamingContext::builder("late").open(|graph| {
///     graph.source("numbers", QueueSource::one_at_a_time(&queue)).print();
///     kept = Some(graph.clone());
///     Ok(())
/// });
/// let running = context.unwrap().start().unwrap();
/// kept.unwrap().source("more", QueueSource::one_at_a_time(&queue)).print();
/// ```
#[derive(Clone)]
pub struct Graph<'g> {
    described: Rc<Described>,
    brand: PhantomData<fn(&'g ()) -> &'g ()>,
}

/// Collects what the description registers. The operators add parts of their own, which the graph need not know.
pub(crate) trait Registry: Any {
    fn graph(&mut self) -> &mut GraphParts;
}

struct Described {
    registry: RefCell<Box<dyn Registry>>,
    errors: RefCell<Vec<String>>,
    memos: Cell<usize>,
    /// For each source: the memo of its malformed records, if the program reads them.
    refused: RefCell<Vec<Arc<OnceLock<usize>>>>,
    /// For each source, whether only a table reads it, which replaces Debezium's placeholders.
    has_table: RefCell<Vec<Arc<AtomicBool>>>,
    replace: Replace,
    /// The batch interval, which is the default slide of a stream.
    interval_ms: u64,
    /// Slides of the named parts, in milliseconds.
    slides: RefCell<HashMap<Arc<str>, u64>>,
    /// The data sets read so far, each with a hash of its content (H17).
    data_sets: Identities,
    /// Set if the application runs in a cluster.
    cluster: Option<TaskStorage>,
    /// The operators whose keys are not in the tasks of their shards, and where they are instead.
    placements: RefCell<HashMap<String, &'static str>>,
}

/// Replaces a source.
pub(crate) type ReplaceSource = Box<dyn Fn(&Arc<str>, Box<dyn Erased>) -> Box<dyn Erased> + Send>;

/// Replaces the sink with the given name.
pub(crate) type ReplaceSink = Box<dyn Fn(&str, Box<dyn Sink>) -> Box<dyn Sink> + Send>;

/// Test hooks that replace sources and sinks; empty in a service.
#[derive(Default)]
pub(crate) struct Replace {
    pub(crate) source: Option<ReplaceSource>,
    pub(crate) sink: Option<ReplaceSink>,
    /// Whether sinks also receive the values before encoding.
    pub(crate) keep_values: bool,
}

impl Graph<'_> {
    /// `storage` is that of the task of a cluster, if it is one.
    pub(crate) fn new(
        registry: Box<dyn Registry>,
        replace: Replace,
        interval: Duration,
        storage: Option<&TaskStorage>,
    ) -> Self {
        let described = Described {
            registry: RefCell::new(registry),
            errors: RefCell::default(),
            memos: Cell::new(0),
            refused: RefCell::default(),
            has_table: RefCell::default(),
            replace,
            interval_ms: interval.as_millis() as u64,
            slides: RefCell::default(),
            placements: RefCell::default(),
            data_sets: Identities::default(),
            cluster: storage.cloned(),
        };
        Graph { described: Rc::new(described), brand: PhantomData }
    }

    pub(crate) fn registry(&self) -> RefMut<'_, Box<dyn Registry>> {
        self.described.registry.borrow_mut()
    }

    fn parts(&self) -> RefMut<'_, GraphParts> {
        RefMut::map(self.registry(), |registry| registry.graph())
    }

    pub(crate) fn with_parts<R>(&self, work: impl FnOnce(&mut GraphParts) -> R) -> R {
        work(&mut self.parts())
    }

    /// Completes the fingerprint, or returns all errors of the description.
    pub(crate) fn finish(&self) -> Result<()> {
        let (mut parts, mut errors) = (self.parts(), self.described.errors.take());
        errors.dedup();
        if !errors.is_empty() {
            return Err(Error::configuration(errors.join("; ")));
        }
        for (name, content) in self.described.data_sets.lock().unwrap_or_else(PoisonError::into_inner).drain(..) {
            parts.fingerprint.0.insert(name, content);
        }
        for (name, placement) in self.described.placements.take() {
            parts.fingerprint.place(&name, placement);
        }
        parts.is_divided = self.cluster().is_some();
        Ok(())
    }

    /// Returns a context for data sets of this pipeline: [`Rdd`](crate::Rdd)s of files and collections that you can
    /// join with its batches.
    ///
    /// Data sets are read again at every start, and the checkpoint contains a hash of their
    /// content. A data set may change between starts. Only if committed batches must be computed
    /// again, as after an upgrade, is such a start refused.
    ///
    /// ```
    /// # use millpond::{StreamingContext, TextFile as _, source::{Queue, QueueSource}, sink::FileSink};
    /// # fn main() -> millpond::Result<()> {
    /// # let place = tempfile::tempdir().unwrap();
    /// # let (users, output, pond) = (place.path().join("users.csv"), place.path().join("out"), place.path().join("pond"));
    /// # std::fs::write(&users, "1,Ada\n2,Brook\n").unwrap();
    /// # let queue = Queue::<u64>::new();
    /// # let clicks = QueueSource::one_at_a_time(&queue).replayable();
    /// let context = StreamingContext::builder("clicks").directory(pond).open(|graph| {
    ///     let users = graph.batch().text_file(&users)?;
    ///     let users = users
    ///         .flat_map(|line| line.split_once(',').and_then(|(id, name)| Some((id.parse::<u64>().ok()?, name.to_owned()))))
    ///         .cache();
    ///     graph
    ///         .source("clicks", clicks)
    ///         .map(|user| (user, ()))
    ///         .transform(move |clicks, _at| clicks.join(&users))
    ///         .sink_value("names", FileSink::text(&output), |(_, (_, name))| name.clone());
    ///     Ok(())
    /// })?;
    /// # drop(context);
    /// # Ok(())
    /// # }
    /// ```
    pub fn batch(&self) -> BatchContext {
        BatchContext::of_graph(self.described.data_sets.clone())
    }

    /// Makes opening the context fail with this message, and with all others that the description of the pipeline
    /// causes. An operator of your own reports wrong parameters this way, because it returns a stream and no `Result`.
    ///
    /// ```
    /// # use millpond::{StreamingContext, source::{Queue, QueueSource}};
    /// let opened = StreamingContext::builder("numbers").open(|graph| {
    ///     let numbers = graph.source("numbers", QueueSource::one_at_a_time(&Queue::<u64>::new()));
    ///     numbers.graph().fail("`top` needs at least one record");
    ///     numbers.print();
    ///     Ok(())
    /// });
    /// assert!(opened.unwrap_err().to_string().contains("`top` needs at least one record"));
    /// ```
    pub fn fail(&self, message: impl Into<String>) {
        self.described.errors.borrow_mut().push(message.into());
    }

    /// Returns the storage of the task that this graph is for, if there are several tasks.
    pub(crate) fn cluster(&self) -> Option<&TaskStorage> {
        self.storage().filter(|storage| storage.task.count > 1)
    }

    /// Returns the storage of the task in any cluster, also one with a single task.
    pub(crate) fn storage(&self) -> Option<&TaskStorage> {
        self.described.cluster.as_ref()
    }

    /// Notes that the keys of an operator are not in the tasks of their shards.
    pub(crate) fn place(&self, operator: &str, placement: &'static str) {
        self.described.placements.borrow_mut().insert(operator.to_owned(), placement);
    }

    pub(crate) fn placement(&self, operator: &str) -> Option<&'static str> {
        self.described.placements.borrow().get(operator).copied()
    }

    pub(crate) fn next_memo(&self) -> usize {
        self.described.memos.replace(self.described.memos.get() + 1)
    }

    /// Returns the slide of a stream with the named parts `upstream`. It is an error if their slides differ, because
    /// then they do not have records in the same batches.
    pub(crate) fn slide_ms_of(&self, label: &str, upstream: &[Arc<str>]) -> u64 {
        let slides = self.described.slides.borrow();
        let slide = |name: &Arc<str>| slides.get(name).copied().unwrap_or(self.described.interval_ms);
        let mut upstream = upstream.iter().filter(|name| slide(name) != ANY_SLIDE);
        let Some(first) = upstream.next() else { return self.described.interval_ms };
        if let Some(other) = upstream.find(|name| slide(name) != slide(first)) {
            let shown = |name| format!("`{name}` has a slide of {:?}", Duration::from_millis(slide(name)));
            self.fail(format!(
                "`{label}` brings streams of different slides together: {}, {}. Give them the same, with a window where one has none",
                shown(first),
                shown(other)
            ));
        }
        slide(first)
    }

    /// Sets the slide of a named stream.
    pub(crate) fn set_slide_ms(&self, name: &Arc<str>, slide_ms: u64) {
        self.described.slides.borrow_mut().insert(name.clone(), slide_ms);
    }

    /// Registers a named part with its description.
    pub(crate) fn name(&self, name: &str, kind: &str, parameters: &str, upstream: &[Arc<str>]) -> Arc<str> {
        let slide_ms = self.slide_ms_of(name, upstream);
        let problem = match name.len() {
            0 => Some("a name is empty".to_owned()),
            1..=100 if !name.contains(|c: char| c.is_control() || c == '/' || c == '`') => None,
            1..=100 => Some(format!("the name {name:?} holds a slash, a backtick or a control character")),
            length => Some(format!("the name {name:?} of a {kind} has {length} bytes, the limit is 100")),
        };
        if let Some(problem) = problem {
            self.fail(problem);
        }
        let mut described = kind.to_owned();
        if !parameters.is_empty() {
            described += &format!(" {parameters}");
        }
        if !upstream.is_empty() {
            described += &format!(" of {}", upstream.join(", "));
        }
        let mut parts = self.parts();
        if let Some(other) = parts.fingerprint.0.insert(name.to_owned(), described) {
            self.fail(format!(
                "two parts are named `{name}`: a {kind} and {other}. Names must differ: they are keys of the checkpoint"
            ));
        }
        let name: Arc<str> = name.into();
        parts.named.push(PartInfo {
            name: name.clone(),
            // Checkpoints keep the name that the operator had in 0.1.
            kind: kind.replace("update_touched_by_key", "update_active_by_key"),
            parameters: parameters.to_owned(),
            upstream: upstream.to_vec(),
        });
        self.set_slide_ms(&name, slide_ms);
        name
    }

    /// Adds a parameter to an operator's description, after its kind.
    pub(crate) fn add_parameter(&self, name: &str, kind: &str, parameter: &str) {
        let mut parts = self.parts();
        if let Some(described) = parts.fingerprint.0.get_mut(name) {
            *described = described.replacen(kind, &format!("{kind} {parameter}"), 1);
        }
    }

    pub(crate) fn name_source(&self, name: &str, kind: &str, identity: &str) -> Arc<str> {
        self.name(name, &format!("{kind} source"), identity, &[])
    }

    /// Adds a source. Returns its number and the cell for the memo of its malformed records.
    pub(crate) fn add_source(&self, name: Arc<str>, source: Box<dyn Erased>) -> (usize, Arc<OnceLock<usize>>) {
        let source = match &self.described.replace.source {
            Some(replace) => replace(&name, source),
            None => source,
        };
        let mut parts = self.parts();
        parts.sources.push(AnySource::new(name, source));
        let refused = Arc::new(OnceLock::new());
        self.described.refused.borrow_mut().push(refused.clone());
        self.described.has_table.borrow_mut().push(Arc::default());
        (parts.sources.len() - 1, refused)
    }

    /// Returns the flag that a table sets if it is the only reader of a source.
    pub(crate) fn has_table(&self, source: usize) -> Arc<AtomicBool> {
        self.described.has_table.borrow()[source].clone()
    }

    /// Returns the memo for the malformed records of a source; `None` if they are already split off.
    pub(crate) fn split_malformed(&self, source: usize) -> Option<usize> {
        let memo = self.next_memo();
        self.described.refused.borrow().get(source)?.set(memo).ok()?;
        Some(memo)
    }

    /// Creates a named counter that functions of this pipeline can add to. It counts each committed batch exactly once
    /// and survives restarts. Move clones of it into the functions. Read it with [`value`](Accumulator::value) or
    /// [`Running::accumulators`](crate::Running::accumulators).
    ///
    /// ```
    /// # use millpond::{StreamingContext, sink::FileSink, source::{Queue, QueueSource}};
    /// # fn main() -> millpond::Result<()> {
    /// # let place = tempfile::tempdir().unwrap();
    /// # let (pond, output) = (place.path().join("pond"), place.path().join("out"));
    /// # let queue = Queue::new();
    /// # queue.push(vec!["a".to_owned(), "".into(), "b".into()]);
    /// let (context, blank) = StreamingContext::builder("lines").directory(pond).open_with(|graph| {
    ///     let blank = graph.accumulator("blank-lines");
    ///     let counted = blank.clone();
    ///     let lines = graph.source("lines", QueueSource::one_at_a_time(&queue).replayable());
    ///     let lines = lines.filter(move |line| {
    ///         counted.add(i64::from(line.is_empty()));
    ///         !line.is_empty()
    ///     });
    ///     lines.sink("out", FileSink::text(&output));
    ///     Ok(blank)
    /// })?;
    /// context.start()?.stop_gracefully()?;
    /// assert_eq!(blank.value(), 1);
    /// # Ok(())
    /// # }
    /// ```
    pub fn accumulator(&self, name: &str) -> Accumulator {
        let accumulator = Accumulator::new(name.into());
        let mut parts = self.parts();
        if name.is_empty() || name.len() > 100 {
            self.fail(format!("the name {name:?} of an accumulator: it must have 1 to 100 bytes"));
        }
        if parts.accumulators.iter().any(|other| **other.name() == *name) {
            self.fail(format!("two accumulators are named `{name}`: clone the first one to add to it in two places"));
        }
        if parts.accumulators.len() == MAX_ACCUMULATORS {
            self.fail(format!("`{name}` is one accumulator more than {MAX_ACCUMULATORS}"));
        } else {
            parts.accumulators.push(accumulator.clone());
        }
        accumulator
    }

    /// Requests checkpoints at least this often.
    pub(crate) fn checkpoint_every(&self, interval: Duration) {
        let shortest = &mut self.parts().checkpoint_interval;
        *shortest = Some(shortest.map_or(interval, |shorter| shorter.min(interval)));
    }

    /// Adds a sink. Returns its name, its number and whether it also needs the values before encoding.
    pub(crate) fn add_sink(
        &self,
        name: &str,
        (sink, at_least_once): (Box<dyn Sink>, bool),
        upstream: &[Arc<str>],
    ) -> (Arc<str>, usize, bool) {
        let name = self.name(name, "sink", "", upstream);
        let sink = match &self.described.replace.sink {
            Some(replace) => replace(&name, sink),
            None => sink,
        };
        let mut parts = self.parts();
        parts.sinks.push(SinkEntry { name: name.clone(), sink: UserCode::new(sink), at_least_once });
        (name, parts.sinks.len() - 1, self.described.replace.keep_values)
    }

    /// Returns whether a sink may commit behind the pipeline. A test that replaces it expects the output with its batch.
    pub(crate) fn lets_sinks_trail(&self) -> bool {
        self.described.replace.sink.is_none()
    }

    pub(crate) fn add_trailing_sink(
        &self,
        name: &str,
        (sink, at_least_once): (Box<dyn Sink>, bool),
        upstream: &[Arc<str>],
    ) -> Arc<str> {
        let name = self.name(name, "sink", fingerprint::TRAILING, upstream);
        self.parts().trailing.push(SinkEntry { name: name.clone(), sink: UserCode::new(sink), at_least_once });
        name
    }

    /// Returns whether a test feeds the sources, and keeps the records of the sinks.
    pub(crate) fn is_under_test(&self) -> bool {
        self.described.replace.keep_values && self.described.replace.source.is_some()
    }

    pub(crate) fn add_output(&self, output: Box<dyn Output>) {
        self.parts().outputs.push(output);
    }
}

impl fmt::Debug for Graph<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.parts().fingerprint.0.iter()).finish()
    }
}
