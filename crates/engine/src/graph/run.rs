//! The context of one batch: its inputs, and values computed once per batch.

use std::any::Any;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use super::source::Input;
use super::stream::Node;
use crate::compute::rdd::{Rdd, RddEnv};
use millpond_connector::error::Result;

/// The context of one batch.
pub(crate) struct BatchRun {
    pub(crate) env: Arc<RddEnv>,
    /// The input from each source, by source number.
    pub(crate) inputs: Vec<Input>,
    /// The batch was due while the context was down or busy. It has no input, because later batches have the records.
    pub(crate) is_missed: bool,
    /// For how long the sources have been watched since the batch before. Usually one interval.
    pub(crate) elapsed_ms: u64,
    /// Values computed once per batch, by memo number.
    memo: Mutex<HashMap<usize, Arc<dyn Any + Send + Sync>>>,
}

impl BatchRun {
    /// A missed batch has no `elapsed_ms`.
    pub(crate) fn new(env: Arc<RddEnv>, inputs: Vec<Input>, elapsed_ms: Option<u64>) -> Arc<Self> {
        Arc::new(BatchRun {
            env,
            inputs,
            is_missed: elapsed_ms.is_none(),
            elapsed_ms: elapsed_ms.unwrap_or(0),
            memo: Mutex::default(),
        })
    }

    /// Returns whether the memo has a value.
    pub(crate) fn has(&self, number: usize) -> bool {
        self.memo.lock().unwrap_or_else(PoisonError::into_inner).contains_key(&number)
    }

    /// Returns the memo's value, computing it on the first call. Only called from the batch's thread.
    pub(crate) fn once<M: Clone + Send + Sync + 'static>(
        &self,
        number: usize,
        make: impl FnOnce() -> Result<M>,
    ) -> Result<M> {
        if let Some(found) = self.recall(number) {
            return Ok(found);
        }
        let made = make()?;
        self.keep(number, Box::new(made.clone()));
        Ok(made)
    }

    fn recall<M: Clone + 'static>(&self, number: usize) -> Option<M> {
        self.kept(number)?.downcast_ref::<M>().cloned()
    }

    fn kept(&self, number: usize) -> Option<Arc<dyn Any + Send + Sync>> {
        self.memo.lock().unwrap_or_else(PoisonError::into_inner).get(&number).cloned()
    }

    fn keep(&self, number: usize, made: Box<dyn Any + Send + Sync>) {
        self.memo.lock().unwrap_or_else(PoisonError::into_inner).insert(number, made.into());
    }
}

/// Wraps a node so that its `Rdd` is created and computed once per batch.
pub(crate) fn share<T: Clone + Send + 'static>(memo: usize, node: Node<T>) -> Node<T> {
    Node::new(move |run| {
        run.once(memo, || {
            let rdd = node.rdd(run)?;
            Ok(if rdd.op.is_kept() { rdd } else { rdd.cache() })
        })
    })
}

/// Prepares an `Rdd` for the function of the operator `label`, which may compute it repeatedly. Accumulators still count
/// it once.
pub(crate) fn for_user<T: Clone + Send + 'static>(rdd: Rdd<'static, T>, label: &Arc<str>) -> Rdd<'static, T> {
    let env = rdd.env.clone().function_of(label);
    let rdd = rdd.within(env);
    if rdd.op.repeatable() && !rdd.env.executor.has_accumulators { rdd } else { rdd.cache() }
}
