//! What an application in a cluster needs from its servers. The first task answers for all.

use millpond_connector::{Error, ErrorKind, Needs, Result};

use super::open::{InCluster, Tasks};
use crate::context::builder::Builder;
use crate::context::check::needs;
use crate::graph::Graph;

impl Builder<InCluster> {
    /// Returns the Kafka topics and rights that all tasks need, as commands, and which of them are missing. Changes nothing in Kafka.
    ///
    /// ```no_run
    /// # use millpond::prelude::*;
    /// # fn f(builder: millpond::Builder<millpond::InCluster>, pipeline: fn(&Graph<'_>) -> millpond::Result<()>) -> millpond::Result<()> {
    /// builder.check(pipeline)?.missing().iter().for_each(|need| println!("{need}"));
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The pipeline is invalid, or a server refuses the login or does not answer.
    pub fn check(self, describe: impl FnOnce(&Graph<'_>) -> Result<()>) -> Result<Needs> {
        let first = self.cluster.storage?.of_task(&self.settings.application, 0);
        needs(self.settings, Some(&first), Box::new(describe))
    }
}

impl Tasks {
    /// Adds all that is missing to a refusal, so that one request to an administrator is enough.
    pub(super) fn with_missing(&self, error: Error) -> Error {
        let (settings, first) = self.settings_of(0);
        if error.kind() == ErrorKind::Configuration
            && let Ok(needs) = needs(settings, Some(&first), Box::new(&*self.describe))
            && needs.missing().len() > 1
        {
            let missing = Needs::from_iter(needs.missing().into_iter().cloned());
            return Error::configuration(format!("{error}\nThe application lacks all of this:\n{missing}"));
        }
        error
    }
}
