//! Which records of a stream a task has, if the application is divided into several.
//!
//! An operator that needs all records of a key is refused where other tasks may have some of them. Otherwise it would compute the
//! share of one task, and look right in a test with one.

use std::sync::Arc;

use millpond_connector::cluster::{SHARDS, task_of_shard};
use millpond_connector::codec::KeyCodec;
use millpond_state::hash;
use serde::Serialize;

use super::Graph;
use super::fingerprint::{CO_PARTITIONED, GATHERED};
use super::stream::DStream;

/// What a task has of a stream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Scope {
    /// Any records. Those of a key can be in several tasks.
    #[default]
    Any,
    /// All records of its keys.
    WholeKeys,
    /// All records of its keys, which are others than after a shuffle: the source's partitions decide.
    CoPartitioned,
    /// All records in the first task, and none in the others.
    Gathered,
    /// What an operator has combined by key from the records of one task. Its label, and what has happened since.
    Partial(Arc<str>, Pieces),
    /// What an operator has computed from all records of one task. Its label.
    Total(Arc<str>),
    /// Any records, and the program accepts that each task computes its own.
    Own,
}

/// The state of the results that several tasks have for the same key. Later variants are further from a complete result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Pieces {
    /// A shuffle has brought them to one task, where an operator can combine them.
    Together,
    /// Each is in the task that has computed it.
    Apart,
    /// A function may have dropped some, as if each were complete.
    Used,
}

/// Which task has the state of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Home {
    /// The task of its shard, after `shuffle`.
    ByShard,
    /// The task that reads its partition, after `co_partitioned`.
    ByRecordKey,
    /// After `gather`.
    FirstTask,
}

impl Scope {
    /// Returns the scope after an operator that can change the keys, and keeps every record.
    pub(crate) fn with_new_keys(&self) -> Scope {
        match self {
            Scope::WholeKeys | Scope::CoPartitioned => Scope::Any,
            Scope::Partial(label, Pieces::Together) => Scope::Partial(label.clone(), Pieces::Apart),
            other => other.clone(),
        }
    }

    /// Returns the scope after an operator that can drop records.
    pub(crate) fn filtered(&self) -> Scope {
        match self {
            Scope::Partial(label, _) => Scope::Partial(label.clone(), Pieces::Used),
            other => other.clone(),
        }
    }

    /// Returns the scope in which an operator works that combines all values of a key.
    pub(crate) fn combined(&self) -> Scope {
        match self {
            Scope::Partial(_, Pieces::Together) => Scope::WholeKeys,
            other => other.clone(),
        }
    }

    /// Returns the scope of two streams together.
    pub(crate) fn and(self, other: Scope) -> Scope {
        match (self, other) {
            (Scope::Total(label), _) | (_, Scope::Total(label)) => Scope::Total(label),
            (Scope::Partial(label, pieces), other) | (other, Scope::Partial(label, pieces)) => {
                let others = match other {
                    Scope::Partial(_, others) => others,
                    Scope::WholeKeys => Pieces::Together,
                    _ => Pieces::Apart,
                };
                Scope::Partial(label, pieces.max(others))
            }
            (one, other) if one == other => one,
            _ => Scope::Any,
        }
    }
}

impl<'g, T: Send + 'static> DStream<'g, T> {
    /// Accepts that each task of a cluster computes its own result from here on, instead of one for the whole application. Without a
    /// cluster, or with a single task, this does nothing.
    ///
    /// Operators such as [`count`](Self::count) are refused otherwise, because each task sees only its share of the records.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(lines: DStream<'_, String>) {
    /// // In a cluster, each task prints the number of lines that it has read.
    /// lines.per_task().count().print();
    /// # }
    /// ```
    pub fn per_task(mut self) -> DStream<'g, T> {
        (self.lineage.repeats, self.lineage.is_per_task) = (None, true);
        if self.scope == Scope::Gathered { self } else { self.in_scope(Scope::Own) }
    }

    /// Declares that an operator of your own needs all records of the application. In a cluster, `open` then fails unless
    /// [`gather`](Self::gather) or [`per_task`](Self::per_task) precedes it. The error names `operator` and shows the line to add.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// fn largest(numbers: DStream<'_, u64>) -> DStream<'_, u64> {
    ///     numbers.needs_all_records("largest").coalesce(1).map_partitions(|numbers| numbers.max().into_iter())
    /// }
    /// ```
    pub fn needs_all_records(self, operator: &str) -> DStream<'g, T> {
        let Some(tasks) = self.graph.tasks() else { return self };
        if !matches!(self.scope, Scope::Gathered | Scope::Own) {
            self.graph.fail(format!(
                "`{operator}` needs all records in one place, but each of the {tasks} tasks of this cluster has some of those in `{}`. \
                 Add a line before it: .gather(\"all\")",
                self.label
            ));
        }
        // Operators below would otherwise ask for a shuffle, which does not help.
        self.per_task()
    }

    /// Sets which records a task has.
    pub(crate) fn in_scope(mut self, scope: Scope) -> Self {
        self.scope = scope;
        self
    }

    /// Adds an operator that neither changes nor drops records, so that a shuffle after it can still merge them.
    pub(crate) fn with_same_records(self, operator: impl FnOnce(Self) -> Self) -> Self {
        let (scope, merge) = (self.scope.clone(), self.merge.clone());
        DStream { scope, merge, ..operator(self) }
    }

    /// Refuses a shuffle or a gather that would get the same records from every task.
    pub(crate) fn refuse_repetitions(&self) {
        if let Some(source) = &self.lineage.repeats {
            self.graph.fail(format!(
                "every task of this cluster reads all of `{source}`, so the records of `{}` would arrive once from each task. Read it \
                 with `source`; or add .per_task() before the shuffle if each task should send its own",
                self.label
            ));
        }
    }

    /// Refuses an operator that needs all records of each key. `operator` is its name or label.
    pub(crate) fn needs_whole_keys(&self, operator: &str) {
        let Some(tasks) = self.graph.tasks() else { return };
        match &self.scope {
            Scope::CoPartitioned => {
                self.graph.place(operator, CO_PARTITIONED);
                self.graph.set_home(operator, Home::ByRecordKey);
            }
            Scope::Gathered => {
                self.graph.place(operator, GATHERED);
                self.graph.set_home(operator, Home::FirstTask);
            }
            Scope::WholeKeys => self.graph.set_home(operator, Home::ByShard),
            Scope::Own => {}
            Scope::Partial(..) | Scope::Total(_) => self.needs_complete_results(),
            Scope::Any => self.graph.fail(format!(
                "`{operator}` needs all records of a key in one place, but each of the {tasks} tasks of this cluster has some of those in \
                 `{}`. Add a line before it: .shuffle(\"by-key\")",
                self.label
            )),
        }
    }

    /// Like [`needs_whole_keys`](Self::needs_whole_keys), for an operator that also completes what single tasks have combined.
    pub(crate) fn combines_whole_keys(&mut self, operator: &str) {
        self.scope = self.scope.combined();
        self.needs_whole_keys(operator);
    }

    /// Returns the scope after a shuffle. Refuses results of single tasks that no operator could complete after it.
    pub(crate) fn scope_of_shuffled(&self) -> Scope {
        if let Scope::Partial(label, Pieces::Apart | Pieces::Together) = &self.scope {
            if self.merge.is_none() {
                self.graph.fail(format!(
                    "`{}` gets what `{label}` has combined in each task of this cluster, and not one result for a key. Add \
                     .shuffle(\"by-key\") before `{label}`; or .per_task() if each task should have a result of its own",
                    self.label
                ));
            }
            return Scope::Partial(label.clone(), Pieces::Together);
        }
        self.needs_complete_results();
        Scope::WholeKeys
    }

    /// Refuses to put out what was computed from the records of one task.
    pub(crate) fn needs_complete_results(&self) {
        let Some(tasks) = self.graph.tasks() else { return };
        match &self.scope {
            Scope::Partial(operator, _) => self.graph.fail(format!(
                "`{operator}` combines only the records that one of the {tasks} tasks of this cluster has. Add .shuffle(\"by-key\") \
                 before it; or .per_task() if each task should have a result of its own"
            )),
            Scope::Total(operator) => self.graph.fail(format!(
                "`{operator}` sees only the records that one of the {tasks} tasks of this cluster has. Add .per_task() before it if each \
                 task should have a result of its own. For one result, add .gather(\"all\") before it"
            )),
            Scope::Any | Scope::WholeKeys | Scope::CoPartitioned | Scope::Gathered | Scope::Own => {}
        }
    }

    /// Refuses to join two streams whose keys are in different tasks. `label` is that of the join.
    pub(crate) fn needs_the_same_tasks<U: Send + 'static>(&self, other: &DStream<'g, U>, label: &str) {
        self.needs_whole_keys(label);
        other.needs_whole_keys(label);
        if self.graph.tasks().is_some()
            && self.scope.clone().and(other.scope.clone()) == Scope::Any
            && self.scope != other.scope
        {
            self.graph
                .fail(format!("`{label}` joins two streams that have the same key in different tasks. Shuffle both"));
        }
    }

    /// Returns the scope after an operator that combines records of the same key.
    pub(crate) fn scope_of_combined(&self, operator: &str) -> Scope {
        self.graph.needs_batches(&self.lineage);
        match &self.scope {
            Scope::Any => Scope::Partial(format!("{}.{operator}", self.label).into(), Pieces::Apart),
            other => other.combined(),
        }
    }

    /// Returns the scope after an operator that combines all records.
    pub(crate) fn scope_of_total(&self, operator: &str) -> Scope {
        self.graph.needs_batches(&self.lineage);
        match &self.scope {
            Scope::Own | Scope::Gathered => self.scope.clone(),
            _ => Scope::Total(format!("{}.{operator}", self.label).into()),
        }
    }
}

/// Returns the task that has a key after a shuffle. A key that cannot be encoded is reported elsewhere.
pub(crate) fn task_of_key<K: Serialize>(codec: &KeyCodec, key: &K, tasks: u32) -> Option<u32> {
    hash::hash_with(codec, key).ok().map(|hash| task_of_shard(hash::shard_of(hash, SHARDS) as u8, tasks))
}

impl Graph<'_> {
    /// Returns the number of tasks if there are several.
    pub(crate) fn tasks(&self) -> Option<u32> {
        self.cluster().map(|storage| storage.task.count)
    }

    /// Notes which task has a key of an operator.
    pub(crate) fn set_home(&self, operator: &str, home: Home) {
        self.with_parts(|parts| _ = parts.homes.insert(operator.to_owned(), home));
    }

    /// Returns whether another task computes all of a stream.
    pub(crate) fn is_elsewhere(&self, scope: &Scope) -> bool {
        *scope == Scope::Gathered && self.task_number() != 0
    }

    /// Returns the number of the task that this graph is for, from 0. It is 0 without a cluster.
    ///
    /// Use it where each task writes something of its own, for example in the name of a file or in a key: batches of different tasks have
    /// the same times.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(graph: &Graph<'_>, lines: DStream<'_, String>) {
    /// let task = graph.task_number();
    /// lines.per_task().for_each_rdd(move |lines, time| {
    ///     std::fs::write(format!("/mnt/counts/{}-{task}", time.as_ms()), lines.count()?.to_string())?;
    ///     Ok(())
    /// });
    /// # }
    /// ```
    pub fn task_number(&self) -> u32 {
        self.cluster().map_or(0, |storage| storage.task.number)
    }
}
