//! Adds shuffles to a graph, and learns from the operators around them which bounds of batches matter.

use std::sync::Arc;

use millpond_connector::cluster::Shuffled;
use millpond_connector::source::Source;
use millpond_state::hash;

use super::inbox::{Inbox, Route};
use super::receive::{Ends, Shuffles};
use super::send::{EndOfBatch, Outbox};
use crate::compute::rdd::Rdd;
use crate::graph::Graph;
use crate::graph::lineage::{Content, Lineage};
use crate::graph::scope::Scope;
use crate::graph::stream::{DStream, Node};

/// What a shuffle knows of the stream that it sends.
pub(crate) struct Outgoing {
    lineage: Lineage,
    slide_ms: u64,
    readers: u32,
}

impl<'g> Graph<'g> {
    /// Returns the records that a shuffle brings to this task. Call it directly after adding the shuffle's sink.
    pub(crate) fn add_shuffle(
        &self,
        name: &str,
        source: impl Source<Item = Shuffled>,
        route: fn(&Shuffled) -> Route,
        Outgoing { lineage, slide_ms, readers }: Outgoing,
    ) -> DStream<'g, Shuffled> {
        let (inbox, shuffles) = (Arc::new(Inbox::new(name, route)), self.shuffles());
        self.add_operator(inbox.clone());
        let received = self.add_stream(name, source, Scope::Gathered, false);
        let shuffle = shuffles.rewire().links.add(lineage.clone(), readers);
        self.with_program(|parts| {
            let (id, sink) = (hash::key_hash(name.as_bytes()), parts.graph.sinks.len() - 1);
            shuffles.rewire().ends.push(Ends { id, source: received.node(), inbox: inbox.clone(), sink, steps: 0 });
            parts.graph.steps.shuffles.push(inbox.shuffle.clone());
            parts.shuffles.inboxes.push(inbox);
            parts.shuffles.hops = parts.shuffles.hops.max(lineage.hops + 1);
            parts.graph.steps.around.insert(name.into(), [(String::new(), lineage.steps)].into());
            let output = parts.graph.outputs.pop().expect("the sink of the shuffle was added last");
            parts.graph.outputs.push(Box::new(Outbox { shuffles: shuffles.clone(), shuffle, slide_ms, output }));
        });
        let mut upstream = received.as_upstream();
        upstream.lineage = lineage.through(shuffle);
        let mut stream = DStream::new(self.clone(), received.label, upstream, move |run| shuffles.rdd(shuffle, run));
        stream.lineage.results = lineage.results;
        stream
    }

    /// The first call must come from a shuffle.
    pub(super) fn shuffles(&self) -> Arc<Shuffles> {
        self.with_program(|parts| {
            let first = || {
                let (task, tasks) = (self.task_number(), self.tasks().unwrap_or(1));
                let (received, sent, is_empty) = (self.next_memo(), self.next_memo(), self.next_memo());
                let (outside, (holds_parts, wiring)) = (parts.calls.outside.clone(), Default::default());
                let shuffles =
                    Arc::new(Shuffles { task, tasks, received, sent, is_empty, holds_parts, outside, wiring });
                parts.graph.upkeep.push(Box::new(EndOfBatch(shuffles.clone())));
                shuffles
            };
            parts.shuffles.receiver.get_or_insert_with(first).clone()
        })
    }

    /// Makes the node of a stream compute each round by itself, if the stream turns out to have rounds.
    pub(crate) fn by_round(&self, stream: &Lineage, node: Node) -> Node {
        if stream.nearest.is_empty() {
            return node;
        }
        let (shuffles, stream) = (self.shuffles(), stream.clone());
        shuffles.rewire().links.meet(&stream);
        Node::new(move |run| {
            let Some(rounds) = shuffles.rounds(&stream, run)? else { return node.rdd(run) };
            let mut rdds = Vec::new();
            for round in &rounds {
                rdds.push(node.rdd(round)?);
            }
            Ok(Rdd::union_of(run.env.clone(), rdds))
        })
    }

    /// Notes that an operator looks at whole batches of a stream.
    pub(crate) fn needs_batches(&self, stream: &Lineage) {
        if !stream.nearest.is_empty() {
            self.shuffles().rewire().links.need_batches(stream);
        }
    }
}

impl<'g, T: Send + 'static> DStream<'g, T> {
    /// Describes the stream for a shuffle to the first `readers` tasks.
    pub(crate) fn outgoing(&self, readers: u32) -> Outgoing {
        self.refuse_repetitions();
        Outgoing { lineage: self.lineage.clone(), slide_ms: self.slide_ms, readers }
    }

    /// Sets whether the next operator may be computed once for each round.
    pub(crate) fn divisible(mut self, is_divisible: bool) -> Self {
        self.lineage.is_divisible = is_divisible;
        self
    }

    /// Notes that each batch has one result for a key, if a single task computes that.
    pub(crate) fn of_results(mut self) -> Self {
        if matches!(self.scope, Scope::WholeKeys | Scope::CoPartitioned | Scope::Gathered) {
            self.lineage.has(Content::Results);
        }
        self
    }

    /// Refuses to join two branches of a stream that never arrive in the same batch for sure. `label` is that of the join.
    pub(crate) fn needs_the_same_batches<U>(&self, other: &DStream<'g, U>, label: &str) {
        // Other scopes are accepted as they are, or refused for their keys.
        let is_whole = self.scope == other.scope && matches!(self.scope, Scope::WholeKeys | Scope::Gathered);
        let Some(origin) = self.lineage.parts_from(&other.lineage).filter(|_| is_whole) else { return };
        let call = if self.scope == Scope::Gathered { "gather" } else { "shuffle" };
        let line = match (self.lineage.is_one_short_of(&other.lineage), other.lineage.is_one_short_of(&self.lineage)) {
            (true, _) => format!(".{call}(\"again\") after `{}`, on the left side of the join only", self.label),
            (_, true) => format!(".{call}(\"again\") after `{}`, on the right side of the join only", other.label),
            _ => format!(".gather(\"all\") after `{origin}`, in place of the shuffles and gathers before the join"),
        };
        self.graph.fail(format!(
            "`{label}` would lose pairs: its two sides take different ways from `{origin}` through the tasks of this cluster, \
             and arrive in different batches. Add {line}"
        ));
    }
}
