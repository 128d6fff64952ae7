//! A lineage of victims, whose settings can change between processes.

use std::ops::{Deref, DerefMut};

use millpond_chaos::{self as chaos, Launch};

use crate::victim::{Setup, VICTIM};

/// The successive processes of one application, with their settings.
#[derive(Debug)]
pub struct Lineage {
    setup: Setup,
    inner: chaos::Lineage,
}

impl Lineage {
    /// Creates a lineage without starting a process. The processes' output goes to a file next to the application's
    /// directory.
    pub fn new(setup: Setup) -> Self {
        let inner = chaos::Lineage::new(&setup, &setup.application, &setup.directory);
        Lineage { setup, inner }
    }

    /// See [`chaos::Lineage::patience`].
    #[must_use]
    pub fn patience(mut self, patience: std::time::Duration) -> Self {
        self.inner = self.inner.patience(patience);
        self
    }

    /// Returns the lineage without the settings.
    pub fn into_inner(self) -> chaos::Lineage {
        self.inner
    }

    /// Returns the settings of the processes.
    pub fn setup(&self) -> &Setup {
        &self.setup
    }

    /// Returns the settings, to change them before the next start.
    pub fn setup_mut(&mut self) -> SetupMut<'_> {
        SetupMut(self)
    }
}

impl Deref for Lineage {
    type Target = chaos::Lineage;

    fn deref(&self) -> &chaos::Lineage {
        &self.inner
    }
}

impl DerefMut for Lineage {
    fn deref_mut(&mut self) -> &mut chaos::Lineage {
        &mut self.inner
    }
}

/// Mutable access to the [`Setup`] of a lineage. Changes apply when it is dropped.
pub struct SetupMut<'a>(&'a mut Lineage);

impl Deref for SetupMut<'_> {
    type Target = Setup;

    fn deref(&self) -> &Setup {
        &self.0.setup
    }
}

impl DerefMut for SetupMut<'_> {
    fn deref_mut(&mut self) -> &mut Setup {
        &mut self.0.setup
    }
}

impl Drop for SetupMut<'_> {
    fn drop(&mut self) {
        let setup = self.0.setup.to_json();
        self.0.inner.launch_mut().set_env(VICTIM, setup);
    }
}

impl From<&Setup> for Launch {
    /// Starts this program again as a victim. Its `main`, or its ignored test named `victim`, must call
    /// [`victim::run_if_asked`](crate::victim::run_if_asked).
    fn from(setup: &Setup) -> Self {
        let program = std::env::current_exe().expect("this program has a path");
        // These arguments only matter if this is a test program, whose `main` would otherwise run all tests.
        let mut command = std::process::Command::new(program);
        command.args(["--ignored", "--exact", "victim", "--nocapture"]).env(VICTIM, setup.to_json());
        Launch::from(command)
    }
}
