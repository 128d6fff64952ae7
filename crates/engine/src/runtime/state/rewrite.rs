//! The thread that rewrites the files of the state. It takes minutes for a large one, so checkpoints go on meanwhile.

use crossbeam_channel::{Receiver, TryRecvError};
use millpond_connector::error::{Error, ErrorKind, Result};

use super::ProgramState;
use crate::protocol::erasure::Rewrite;
use crate::threads::actor::Runtime;

/// The newest rewrite of the open store.
#[derive(Default)]
pub(super) enum Rewriting {
    #[default]
    Missing,
    /// Its outcome comes when the thread has let go of the store.
    Running(Receiver<Result<()>>),
    Done,
}

impl ProgramState {
    pub(crate) fn begin_rewrite(&mut self, runtime: &Runtime) -> Result<()> {
        self.rewriting = Rewriting::Missing;
        let (store, (done, outcome), clock) = (self.store()?, crossbeam_channel::bounded(1), runtime.clone());
        let rewrite = move || {
            let (since, rewritten) = (clock.now(), store.rewrite());
            drop(store);
            let report = |bytes| tracing::info!(bytes, took = ?(clock.now() - since), "the state is rewritten");
            let _ = done.send(rewritten.map(report).map_err(Error::from));
        };
        match runtime.has_threads() {
            true => runtime.spawn("millpond-rewrite".into(), rewrite)?,
            false => rewrite(),
        }
        self.rewriting = Rewriting::Running(outcome);
        Ok(())
    }

    /// Returns how far the rewrite has come, or once why it has failed.
    pub(crate) fn poll_rewrite(&mut self) -> Result<Rewrite> {
        let outcome = match &self.rewriting {
            Rewriting::Missing => return Ok(Rewrite::Missing),
            Rewriting::Done => return Ok(Rewrite::Done),
            Rewriting::Running(outcome) => match outcome.try_recv() {
                Err(TryRecvError::Empty) => return Ok(Rewrite::Running),
                outcome => outcome.unwrap_or_else(|_| Err(Error::new(ErrorKind::Restart, "its thread has died"))),
            },
        };
        self.rewriting = if outcome.is_ok() { Rewriting::Done } else { Rewriting::Missing };
        outcome.map(|()| Rewrite::Done)
    }
}

impl Rewriting {
    /// Ends the rewrite of a store that is about to be closed, and waits for its thread.
    pub(super) fn end(&mut self, store: Option<&millpond_state::StateStore>) {
        if let Rewriting::Running(outcome) = std::mem::take(self) {
            store.into_iter().for_each(millpond_state::StateStore::interrupt);
            let _ = outcome.recv();
        }
    }
}
