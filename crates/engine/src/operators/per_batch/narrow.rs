//! Operators of any stream that need no keys and no state.

use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::compute::exec::pulsing;
use crate::compute::rdd::{AnyRdd, EachChunk, Merge, Rdd, StorageLevel, Untyped, in_chunks, mapping, try_mapping};
use crate::graph::Graph;
use crate::graph::stream::DStream;
use crate::graph::upstream::Upstream;
use millpond_connector::error::{BoxError, Error, Result};

impl<'g, T: Send + 'static> DStream<'g, T> {
    /// Applies a function to each record. It may run again for a batch that has not committed.
    ///
    /// A panic fails the task; it is tried again a bounded number of times, then the context stops.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(words: DStream<'_, String>) -> DStream<'_, String> {
    /// words.map(|word| word.to_lowercase())
    /// # }
    /// ```
    #[track_caller]
    pub fn map<U: Send + 'static>(self, f: impl Fn(T) -> U + Send + Sync + 'static) -> DStream<'g, U> {
        self.cast().map_any("map", mapping(f)).cast()
    }

    /// As [`map`](DStream::map) with a function that can fail: an error fails the task as a panic does.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(lines: DStream<'_, String>) -> DStream<'_, u64> {
    /// lines.try_map(|line| line.parse::<u64>())
    /// # }
    /// ```
    #[track_caller]
    pub fn try_map<U: Send + 'static, E: Into<BoxError>>(
        self,
        f: impl Fn(T) -> Result<U, E> + Send + Sync + 'static,
    ) -> DStream<'g, U> {
        self.cast().map_any("try_map", try_mapping(move |record| f(record).map_err(failed))).cast()
    }

    /// Any number of records for each.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(lines: DStream<'_, String>) -> DStream<'_, String> {
    /// lines.flat_map(|line| line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    /// # }
    /// ```
    #[track_caller]
    pub fn flat_map<U: Send + 'static, I: IntoIterator<Item = U>>(
        self,
        f: impl Fn(T) -> I + Send + Sync + 'static,
    ) -> DStream<'g, U> {
        let f = Arc::new(f);
        self.apply("flat_map", move |rdd, label, _| {
            let f = f.clone();
            Ok(rdd.flat_map_labelled(label, move |record| f(record)))
        })
    }

    /// Adds any number of records to `out` for each record.
    ///
    /// Does the same as [`flat_map`](DStream::flat_map) without allocating a collection for each
    /// record, and may add what borrows from it only for the length of the call.
    ///
    /// ```
    /// use millpond::prelude::*;
    /// # fn f(lines: DStream<'_, String>) -> DStream<'_, String> {
    /// lines.flat_map_into(|line, out| out.extend(line.split_whitespace().map(str::to_owned)))
    /// # }
    /// ```
    #[track_caller]
    pub fn flat_map_into<U: Send + 'static>(
        self,
        f: impl Fn(T, &mut Vec<U>) + Send + Sync + 'static,
    ) -> DStream<'g, U> {
        let f = Arc::new(f);
        self.apply("flat_map_into", move |rdd, label, _| {
            let f = f.clone();
            Ok(rdd.flat_map_into_labelled(label, move |record, out| f(record, out)))
        })
    }

    /// Keeps the records for which `f` returns `Some`, as what it returns.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(lines: DStream<'_, String>) -> DStream<'_, u64> {
    /// lines.filter_map(|line| line.parse::<u64>().ok())
    /// # }
    /// ```
    #[track_caller]
    pub fn filter_map<U: Send + 'static>(self, f: impl Fn(T) -> Option<U> + Send + Sync + 'static) -> DStream<'g, U> {
        self.graph.called("filter_map");
        self.flat_map(f)
    }

    /// Calls a function with each record and passes the record on, for debugging.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(words: DStream<'_, String>) -> DStream<'_, String> {
    /// words.inspect(|word| eprintln!("{word}"))
    /// # }
    /// ```
    #[track_caller]
    pub fn inspect(self, f: impl Fn(&T) + Send + Sync + 'static) -> DStream<'g, T> {
        self.graph.called("inspect");
        self.with_same_records(|stream| {
            stream.map(move |record| {
                f(&record);
                record
            })
        })
    }

    /// The records for which `f` is true.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(words: DStream<'_, String>) -> DStream<'_, String> {
    /// words.filter(|word| word.len() > 3)
    /// # }
    /// ```
    #[track_caller]
    pub fn filter(self, f: impl Fn(&T) -> bool + Send + Sync + 'static) -> DStream<'g, T> {
        let f = Arc::new(f);
        let scope = self.scope.filtered();
        let filtered = self.apply("filter", move |rdd, label, _| {
            let f = f.clone();
            Ok(rdd.filter_labelled(label, move |record| f(record)))
        });
        filtered.in_scope(scope)
    }

    /// Applies a function to all records of each partition, in order. Each partition is collected
    /// in memory first. The function is also called for empty partitions.
    ///
    /// For a function that returns a `Result`, use [`try_map_partitions`](DStream::try_map_partitions).
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(prices: DStream<'_, u64>) -> DStream<'_, u64> {
    /// prices.map_partitions(|prices| std::iter::once(prices.sum()))
    /// # }
    /// ```
    #[track_caller]
    pub fn map_partitions<U: Send + 'static, I: Iterator<Item = U>>(
        self,
        f: impl Fn(std::vec::IntoIter<T>) -> I + Send + Sync + 'static,
    ) -> DStream<'g, U> {
        let f = Arc::new(f);
        self.graph.sees_batches();
        self.apply("map_partitions", move |rdd, label, _| {
            let f = f.clone();
            Ok(rdd.map_partitions_labelled(label, move |records| f(records)))
        })
    }

    /// As [`map_partitions`](DStream::map_partitions), with the number of each partition.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(words: DStream<'_, String>) -> DStream<'_, (usize, String)> {
    /// words.map_partitions_with_index(|index, words| words.map(move |word| (index, word)))
    /// # }
    /// ```
    #[track_caller]
    pub fn map_partitions_with_index<U: Send + 'static, I: Iterator<Item = U>>(
        self,
        f: impl Fn(usize, std::vec::IntoIter<T>) -> I + Send + Sync + 'static,
    ) -> DStream<'g, U> {
        let f = Arc::new(f);
        self.graph.sees_batches();
        self.apply("map_partitions_with_index", move |rdd, label, _| {
            let f = f.clone();
            Ok(rdd.map_partitions_with_index_labelled(label, move |index, records| f(index, records)))
        })
    }

    /// As [`map_partitions`](DStream::map_partitions) with a function that can fail: an error fails the task.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(lines: DStream<'_, String>) -> DStream<'_, u64> {
    /// lines.try_map_partitions(|lines| lines.map(|line| line.parse::<u64>()).collect::<Result<Vec<_>, _>>())
    /// # }
    /// ```
    #[track_caller]
    pub fn try_map_partitions<U: Send + 'static, I: IntoIterator<Item = U>, E: Into<BoxError>>(
        self,
        f: impl Fn(std::vec::IntoIter<T>) -> Result<I, E> + Send + Sync + 'static,
    ) -> DStream<'g, U> {
        let f = Arc::new(f);
        self.graph.sees_batches();
        self.apply("try_map_partitions", move |rdd, label, _| {
            let f = f.clone();
            Ok(rdd.try_map_partitions_labelled(label, move |records| f(records).map_err(failed)))
        })
    }

    /// Applies a function to a chunk of consecutive records at a time, usually about a thousand. An error fails the task.
    ///
    /// Unlike [`try_map_partitions`](DStream::try_map_partitions), this does not collect a
    /// partition in memory. Another attempt can end its chunks at other records, so the pipeline's
    /// output must not depend on where they end.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(lines: DStream<'_, String>) -> DStream<'_, u64> {
    /// lines.try_map_chunks(|chunk| chunk.iter().map(|line| line.parse::<u64>()).collect())
    /// # }
    /// ```
    #[track_caller]
    pub fn try_map_chunks<U: Send + 'static, E: Into<BoxError>>(
        self,
        f: impl Fn(Vec<T>) -> Result<Vec<U>, E> + Send + Sync + 'static,
    ) -> DStream<'g, U> {
        self.try_map_pieces(move |chunk| std::iter::once(f(chunk)))
    }

    /// Reduces the number of partitions of each batch to at most `partitions` (at least one), without a shuffle.
    pub fn coalesce(self, partitions: usize) -> DStream<'g, T> {
        self.with_same_records(|stream| stream.apply("coalesce", move |rdd, _, _| Ok(rdd.coalesce(partitions))))
    }

    /// The records of each batch spread evenly over so many partitions (at least one): more tasks for what follows, or fewer.
    pub fn repartition(self, partitions: usize) -> DStream<'g, T> {
        self.with_same_records(|stream| {
            stream.apply("repartition", move |rdd, label, _| Ok(rdd.repartition_labelled(label, partitions)))
        })
    }

    /// Keeps each batch where the level says until it is done, for all that read it: what [`clone`](Clone::clone) keeps in memory otherwise. Files lie in the
    /// directory of the context.
    ///
    /// ```
    /// # use millpond::{DStream, rdd::StorageLevel, sink::FileSink};
    /// # fn f(posts: DStream<'_, String>, long: FileSink, all: FileSink) {
    /// let posts = posts.persist(StorageLevel::MemoryAndDisk);
    /// posts.clone().filter(|post| post.len() > 1000).sink("long", long);
    /// posts.sink("all", all);
    /// # }
    /// ```
    pub fn persist(self, level: StorageLevel) -> DStream<'g, T>
    where
        T: Clone + Serialize + DeserializeOwned,
    {
        let memo = self.graph.next_memo();
        self.with_same_records(|stream| {
            stream.apply("persist", move |rdd, _, run| run.once(memo, || Ok(rdd.persist(level))))
        })
    }

    /// Each partition as one element.
    pub fn glom(self) -> DStream<'g, Vec<T>> {
        self.graph.sees_batches();
        self.apply("glom", |rdd, _, _| Ok(rdd.glom()))
    }

    /// The records of both streams: in each batch this one's, then the other's. Both are of one graph:
    ///
    /// ```compile_fail
    /// use millpond::{StreamingContext, source::{Queue, QueueSource}};
    /// let (one, two) = (Queue::<u64>::new(), Queue::<u64>::new());
    /// let _ = StreamingContext::builder("one").open(|a| {
    ///     let _ = StreamingContext::builder("two").open(|b| {
    ///         a.source("a", QueueSource::one_at_a_time(&one)).union(b.source("b", QueueSource::one_at_a_time(&two)));
    ///         Ok(())
    ///     });
    ///     Ok(())
    /// });
    /// ```
    pub fn union(self, other: DStream<'g, T>) -> DStream<'g, T> {
        let (left, right) = (self.node(), other.node());
        let label: Arc<str> = format!("{} ∪ {}", self.label, other.label).into();
        let upstream = self.as_stateless_upstream().and(other.as_stateless_upstream());
        let scope = self.scope.and(other.scope);
        DStream::new(self.graph, label, upstream, move |run| Ok(left.rdd(run)?.union(right.rdd(run)?))).in_scope(scope)
    }

    /// The number of records of each batch: always exactly one element, 0 for an empty batch.
    #[track_caller]
    pub fn count(self) -> DStream<'g, u64> {
        self.graph.with_parts(|parts| (parts.needs_every_batch, parts.batch_needs.sees_empty) = (true, true));
        let scope = self.scope_of_total("count");
        let count = self.apply("count", |rdd, label, _| {
            let counts = rdd.narrow(label, |chunk, out| out(vec![chunk.len() as u64]));
            Ok(counts.gather().map_partitions_labelled(label, |counts| std::iter::once(counts.sum())))
        });
        count.in_scope(scope)
    }

    /// All records of each batch folded into one, in the order of records and partitions; no
    /// element for an empty batch. The function must be associative.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(numbers: DStream<'_, u64>) -> DStream<'_, u64> {
    /// numbers.reduce(|a, b| a.max(b))
    /// # }
    /// ```
    #[track_caller]
    pub fn reduce(self, f: impl Fn(T, T) -> T + Send + Sync + 'static) -> DStream<'g, T> {
        let (f, scope) = (Arc::new(pulsing(self.graph.watch(), f)), self.scope_of_total("reduce"));
        let reduced = self.apply("reduce", move |rdd, label, _| {
            let (each, all) = (f.clone(), f.clone());
            let partial = rdd.map_partitions_labelled(label, move |records| records.reduce(|a, b| each(a, b)));
            Ok(partial.gather().map_partitions_labelled(label, move |records| records.reduce(|a, b| all(a, b))))
        });
        reduced.in_scope(scope)
    }
}

/// Methods of `DStream` for extensions.
#[easy_ext::ext(StreamPieces)]
impl<'g, T: Send + 'static> DStream<'g, T> {
    /// Like `try_map`, for a step that belongs to `operator`. Errors name that, because the program has no `try_map` there.
    pub fn try_map_within<U: Send + 'static>(
        self,
        operator: &str,
        f: impl Fn(T) -> Result<U> + Send + Sync + 'static,
    ) -> DStream<'g, U> {
        let (each_chunk, operator) = (try_mapping(move |record| f(record).map_err(failed)), Arc::<str>::from(operator));
        let each_chunk = Arc::<EachChunk>::from(each_chunk);
        let scope = self.scope.with_new_keys();
        let step = Box::new(move |rdd: AnyRdd, _: &_, _: &_| Ok(rdd.narrow_any(&operator, each_chunk.clone())));
        self.cast().apply_boxed("try_map", step).in_scope(scope).cast()
    }

    /// Like `try_map`, for runs of neighbouring records that weigh about `limit` together.
    pub fn try_map_runs<U: Send + 'static>(
        self,
        (weigh, limit): (fn(&T) -> usize, usize),
        f: impl Fn(Vec<T>) -> Result<U> + Send + Sync + 'static,
    ) -> DStream<'g, U> {
        let merge = Merge { weigh, limit, merge: Box::new(move |run| f(run).map_err(failed)) };
        let (merge, scope) = (Arc::new(merge), self.scope.with_new_keys());
        self.apply("try_map", move |rdd, label, _| Ok(rdd.merge_runs(label, merge.clone()))).in_scope(scope)
    }

    /// Like `try_map_chunks`, with results that come in pieces. For the Python package.
    #[track_caller]
    pub fn try_map_pieces<U: Send + 'static, E: Into<BoxError>, I: Iterator<Item = Result<Vec<U>, E>>>(
        self,
        f: impl Fn(Vec<T>) -> I + Send + Sync + 'static,
    ) -> DStream<'g, U> {
        let (f, source) = (Arc::new(f), self.source);
        let mapped = self.apply("try_map_chunks", move |rdd, label, _| {
            let (f, own) = (f.clone(), label.clone());
            Ok(rdd.narrow_in_task(label, move |chunk, task, out| {
                let mut pieces = f(chunk);
                while let Some(piece) = pieces.next() {
                    in_chunks(piece.map_err(failed)?, out)?;
                    if pieces.size_hint().1 != Some(0) {
                        task.enter(&own);
                        task.watch().go_on()?;
                    }
                }
                Ok(())
            }))
        });
        // It can be the decoder of a source, and `event_time` can follow.
        DStream { source, ..mapped }
    }
}

impl DStream<'_, Untyped> {
    /// Adds an operator that has one result for each record.
    #[track_caller]
    fn map_any(self, operator: &str, each_chunk: Box<EachChunk>) -> Self {
        let (each_chunk, scope) = (Arc::<EachChunk>::from(each_chunk), self.scope.with_new_keys());
        self.apply(operator, move |rdd, label, _| Ok(rdd.narrow_any(label, each_chunk.clone()))).in_scope(scope)
    }
}

impl<'g> Graph<'g> {
    /// The records of all streams, side by side in the order given. A union of no streams is an error when the context is
    /// opened.
    pub fn union<T: Send + 'static>(&self, streams: impl IntoIterator<Item = DStream<'g, T>>) -> DStream<'g, T> {
        let united = streams.into_iter().reduce(DStream::union);
        united.unwrap_or_else(|| {
            self.fail("a union of no streams");
            DStream::new(self.clone(), "union".into(), Upstream::default(), |run| Ok(Rdd::nothing(run.env.clone())))
        })
    }
}

fn failed(error: impl Into<BoxError>) -> Error {
    Error::of_function("a function failed", error)
}
