//! What operators of other crates need in addition to the operators here: the graph of a stream, and a name with its own
//! entry in the fingerprint.

use std::sync::Arc;

use crate::graph::Graph;
use crate::graph::scope::Scope;
use crate::graph::stream::DStream;
use millpond_connector::error::Result;
use millpond_connector::files::FileStore;
use millpond_connector::source::Source;
use millpond_connector::time::BatchTime;

impl<'g, T: Send + 'static> DStream<'g, T> {
    /// Returns the graph that the stream belongs to. A function that receives only a stream can use it to read data
    /// sets, to add sources, and to report wrong parameters ([`Graph::fail`]).
    ///
    /// ```
    /// use millpond::prelude::*;
    ///
    /// /// Keeps the words that the data set does not contain.
    /// fn without<'g>(words: DStream<'g, String>, excluded: Vec<String>) -> DStream<'g, String> {
    ///     let excluded = words.graph().batch().parallelize(excluded, 1).map(|word| (word, ()));
    ///     words.map(|word| (word, ())).transform(move |words, _time| words.subtract_by_key(&excluded).keys())
    /// }
    /// ```
    pub fn graph(&self) -> Graph<'g> {
        self.graph.clone()
    }

    /// Gives the stream a name and a description. Call this first in an operator of your own that is built from other
    /// operators, so that it is treated like a built-in one:
    ///
    /// - The checkpoint stores the description. If it has changed while batches must be replayed, the start is refused
    ///   with both descriptions. It should therefore contain the parameters that affect the output.
    /// - Messages and the console show the name.
    ///
    /// The name must be unique in the graph, and so must those of stateful operators inside. Derive them from this one:
    /// `format!("{name}.counts")`.
    ///
    /// ```
    /// use millpond::prelude::*;
    ///
    /// /// The `n` most frequent words so far, after each batch.
    /// fn most_frequent<'g>(words: DStream<'g, String>, name: &str, n: usize) -> DStream<'g, (String, u64)> {
    ///     words
    ///         .named(name, &format!("the {n} most frequent"))
    ///         .map(|word| (word, 1_u64))
    ///         .update_state_by_key(&format!("{name}.counts"), |ones, count| Some(count.unwrap_or(0) + ones.sum()))
    ///         .transform(move |counts, _time| counts.top_by(n, |(_, count)| *count))
    /// }
    /// ```
    pub fn named(mut self, name: &str, description: &str) -> DStream<'g, T> {
        self.graph.check_description(name, description);
        let name = self.graph.name(name, "operator", description, &self.upstream);
        self.graph.reach(&name, &mut self.lineage.position);
        self.upstream = vec![name.clone()];
        self.label = name;
        // What must directly follow a source or a stateful operator refers to its label.
        (self.source, self.operator) = (None, None);
        self
    }

    /// Applies a function to all records of each batch, in order and in one task. An error fails
    /// the task.
    ///
    /// Unlike [`transform`](DStream::transform), it may be skipped for batches without input. If it has output for those, call
    /// [`Graph::needs_every_batch`].
    ///
    /// ```
    /// use millpond::prelude::*;
    ///
    /// fn median<'g>(numbers: DStream<'g, u64>) -> DStream<'g, u64> {
    ///     numbers.try_map_batch(|mut numbers, _time| {
    ///         numbers.sort_unstable();
    ///         Ok(numbers.get(numbers.len() / 2).copied().into_iter().collect())
    ///     })
    /// }
    /// ```
    pub fn try_map_batch<U: Send + 'static>(
        self,
        f: impl Fn(Vec<T>, BatchTime) -> Result<Vec<U>> + Send + Sync + 'static,
    ) -> DStream<'g, U> {
        self.graph.sees_batches();
        let (f, scope) = (Arc::new(f), self.scope_of_total("try_map_batch"));
        let mapped = self.apply("try_map_batch", move |rdd, label, run| {
            let (f, time) = (f.clone(), run.env.batch);
            Ok(rdd.gather().try_map_partitions_labelled(label, move |records| f(records.collect(), time)))
        });
        mapped.in_scope(scope)
    }
}

/// Methods of `DStream` for extensions.
#[easy_ext::ext(StreamSlides)]
impl<'g, T: Send + 'static> DStream<'g, T> {
    /// Directly after `named`, lets the stream meet those of any slide.
    pub fn without_slide(mut self) -> Self {
        self.slide_ms = self.graph.slide_ms_of(&self.label, &[]);
        self.graph.set_slide_ms(&self.label, self.slide_ms);
        self
    }
}

impl<'g> Graph<'g> {
    /// Adds a source of which every task of a cluster reads all records, for example a topic with rules. The stream is as after
    /// [`per_task`](DStream::per_task). Without a cluster, this is [`source`](Self::source).
    ///
    /// A sink, a shuffle or a gather gets each record once from every task, and `open` warns of the last two unless `per_task` precedes
    /// them. To use the records in another stream, keep them in a [`global_state`](DStream::global_state).
    pub fn source_for_every_task<S: Source>(&self, name: &str, source: S) -> DStream<'g, S::Item> {
        let mut stream = self.add_stream(name, source, Scope::Own, true).in_scope(Scope::Own);
        stream.lineage.repeats = Some(name.into());
        stream
    }

    /// Returns the store for the checkpoints of a cluster, or `None` without a cluster. An operator can keep files there that
    /// all tasks need. The engine deletes only its own files.
    pub fn checkpoint_store(&self) -> Option<Arc<dyn FileStore>> {
        self.storage().map(|storage| storage.checkpoints.clone())
    }

    /// Returns the first of `prefix-1`, `prefix-2` and so on that no part of the graph has yet, for [`DStream::named`].
    ///
    /// The number changes when the program adds an operator before, so do not name state this way.
    ///
    /// ```
    /// use millpond::prelude::*;
    ///
    /// fn above<'g>(numbers: DStream<'g, u64>, limit: u64) -> DStream<'g, u64> {
    ///     let name = numbers.graph().unused_name("above");
    ///     numbers.named(&name, &limit.to_string()).filter(move |number| *number > limit)
    /// }
    /// ```
    pub fn unused_name(&self, prefix: &str) -> String {
        let mut names = (1_u64..).map(|number| format!("{prefix}-{number}"));
        self.with_parts(|parts| names.find(|name| !parts.fingerprint.0.contains_key(name))).unwrap_or_default()
    }

    pub(crate) fn check_description(&self, name: &str, description: &str) {
        if description.len() > MAX_DESCRIPTION_BYTES {
            self.fail(format!(
                "the description of `{name}` has {} bytes, the limit is {MAX_DESCRIPTION_BYTES}: describe it by a hash",
                description.len()
            ));
        }
    }
}

/// Maximum length of a description. Every checkpoint contains it.
const MAX_DESCRIPTION_BYTES: usize = 10_000;
