//! One simulated process: its `main`, and the signals that it gets.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use millpond::{Result, Running, StateBackend, StreamingContext};
use millpond_connector::cluster::{ClusterStorage, MemberSettings};
use millpond_engine::simulation::{Simulator, simulate};
use millpond_engine::testing::TestHooks;

use super::Shape;
use super::client::{Client, Link};
use super::program::Program;

pub(super) struct Process {
    pub(super) link: Arc<Link>,
    pub(super) program: Program,
    pub(super) directory: PathBuf,
    running: OnceLock<Running>,
    /// Set when it is asked to stop.
    pub(super) leaves: OnceLock<()>,
    /// What its `main` has returned.
    pub(super) exit: OnceLock<Result<()>>,
}

impl Process {
    pub(super) fn start(link: Arc<Link>, program: Program, directory: PathBuf, shape: Shape) -> Arc<Process> {
        let (running, leaves, exit) = Default::default();
        let process = Arc::new(Process { link, program, directory, running, leaves, exit });
        let own = process.clone();
        process.link.host.spawn(move |host| {
            let exit = own.main(shape);
            host.time.note(&format!("exits with {:?}", exit.as_ref().map_err(|error| error.kind())));
            own.exit.get_or_init(|| exit);
            host.kill();
        });
        process
    }

    fn main(&self, shape: Shape) -> Result<()> {
        let (link, program) = (self.link.clone(), self.program);
        let member = MemberSettings {
            address: Some(self.number().to_string()),
            followers: shape.followers,
            standbys: shape.standbys,
            heartbeat_timeout: Some(Duration::from_millis(shape.heartbeat_ms)),
            directory_retention: Duration::from_millis(shape.retention_ms),
            program_version: Some(format!("{program:?}")),
            ..MemberSettings::default()
        };
        let storage = ClusterStorage::new(Client(link.clone()), Client(link.clone()));
        let builder = StreamingContext::builder("simulated")
            .directory(&self.directory)
            .batch_interval(Duration::from_secs(1))
            .checkpoint_interval(Duration::from_millis(shape.checkpoint_ms))
            .state_backend(StateBackend::Memory)
            .partitions(1)
            .memory(1 << 30)
            .log_segment_bytes(64 << 10)
            .test_hooks(TestHooks {
                unsaved_limit: shape.saves_changes.then_some(Duration::ZERO),
                ..TestHooks::default()
            })
            .clock(link.host.time.clone());
        let builder = simulate(program.declare(builder), link.host.clone());
        let context = builder.cluster(ClusterStorage { count: shape.tasks, member, ..storage }).open(move |graph| {
            program.describe(graph, &link, shape);
            Ok(())
        })?;
        let running = context.start()?;
        self.running.get_or_init(|| running).await_termination()
    }

    pub(super) fn number(&self) -> usize {
        self.link.host.number
    }

    pub(super) fn is_alive(&self) -> bool {
        !self.link.host.is_dead()
    }

    pub(super) fn running(&self) -> Option<&Running> {
        self.running.get().filter(|_| self.is_alive())
    }

    pub(super) fn tasks(&self) -> Vec<u32> {
        self.running().iter().flat_map(|running| running.tasks().into_keys()).collect()
    }

    /// Like SIGTERM.
    pub(super) fn stop(self: &Arc<Self>) {
        if self.is_alive() && self.leaves.set(()).is_ok() {
            let own = self.clone();
            self.link.host.spawn(move |host| {
                host.time.note("is asked to stop");
                host.wait(&|| own.running().is_some(), None);
                // `main` reports the outcome.
                drop(own.running().map(Running::stop_gracefully));
            });
        }
    }
}
