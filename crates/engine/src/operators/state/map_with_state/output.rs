//! [`Output`]: collects the results of a function, and passes them on in chunks.

use std::sync::Arc;

use millpond_connector::error::Result;
use millpond_connector::source::{chunk, chunk_len};

use crate::compute::exec::{Task, Watch};
use crate::compute::rdd::Out;

pub(crate) struct Output<'a, 'b, U> {
    pub(super) made: Vec<U>,
    pub(super) watch: &'a Watch,
    out: &'a mut Out<'b, U>,
    task: &'a Task,
    label: &'a Arc<str>,
}

impl<'a, 'b, U> Output<'a, 'b, U> {
    pub(crate) fn new(out: &'a mut Out<'b, U>, task: &'a Task, label: &'a Arc<str>) -> Self {
        Output { made: Vec::new(), watch: task.watch(), out, task, label }
    }

    #[inline]
    pub(crate) fn add(&mut self, made: Option<U>) -> Result<()> {
        self.watch.go_on()?;
        self.made.extend(made);
        if self.is_full() { self.pass_on() } else { Ok(()) }
    }

    #[inline]
    pub(super) fn is_full(&self) -> bool {
        self.made.len() >= chunk_len::<U>()
    }

    #[cold]
    fn pass_on(&mut self) -> Result<()> {
        (self.out)(std::mem::replace(&mut self.made, chunk()))?;
        self.task.enter(self.label);
        Ok(())
    }

    pub(crate) fn finish(self) -> Result<()> {
        if self.made.is_empty() { Ok(()) } else { (self.out)(self.made) }
    }
}
