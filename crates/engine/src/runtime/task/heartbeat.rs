//! The records of the member log (crates/engine/FORMAT.md, "In a cluster").

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;

use serde::{Deserialize, Serialize};

use millpond_connector::error::{Error, Result};
use millpond_connector::remedy::{THEN_CALL, setting};
use millpond_connector::time::BatchTime;

/// Beginning of the key of a heartbeat. The id of the process follows.
pub(crate) const MEMBER: &str = "member/";
/// Beginning of the key of an attempt. The number of the task follows.
pub(crate) const ATTEMPT: &str = "attempt/";
/// The version of all that the members of a cluster write for each other. A member cannot read what one with a higher number writes.
pub(crate) const PROTOCOL: u8 = 5;

/// What a process does with a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Role {
    /// It has no usable copy yet.
    Fetching,
    Standby,
    /// A follower that is behind.
    CatchingUp,
    Follower,
    /// It is taking over.
    Starting,
    Owner,
    /// An owner that stops gracefully.
    Stopping,
}

impl Role {
    /// Returns whether other processes should leave the task to this one.
    pub(crate) fn owns(self) -> bool {
        self >= Role::Starting
    }
}

/// What a process says of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Heartbeat {
    pub(crate) address: String,
    /// Where other processes can ask its tasks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) port: Option<std::net::SocketAddr>,
    pub(crate) version: String,
    /// Its [`PROTOCOL`].
    #[serde(rename = "rules")]
    pub(crate) protocol: u8,
    /// The process counts as dead if no other heartbeat follows within this time.
    pub(crate) timeout_ms: u64,
    pub(crate) task_count: u32,
    pub(crate) is_leaving: bool,
    /// What the group, or the program, has assigned to it.
    pub(crate) assigned: BTreeSet<u32>,
    pub(crate) roles: BTreeMap<u32, Role>,
    /// Of the tasks that it has claimed.
    pub(crate) progress: BTreeMap<u32, TaskProgress>,
    /// The tasks that it has tried to continue in vain, and why.
    pub(crate) obstacles: BTreeMap<u32, String>,
    /// What is wrong with the tasks that it runs.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) troubles: BTreeMap<u32, String>,
    /// Where its console listens.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) console: Option<std::net::SocketAddr>,
    /// The worst headline of its tasks, unless all are good.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) concern: Option<Concern>,
}

/// What the console says of a task. Worse ones compare greater.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Concern {
    pub(crate) is_bad: bool,
    /// For how many seconds it has been so.
    pub(crate) seconds: u64,
    pub(crate) task: u32,
    pub(crate) sentence: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct TaskProgress {
    pub(crate) epoch: u64,
    pub(crate) committed_ms: u64,
    pub(crate) lag_records: u64,
    pub(crate) lacks_offsets: bool,
}

impl Heartbeat {
    pub(crate) fn role(&self, task: u32) -> Option<Role> {
        self.roles.get(&task).copied()
    }

    pub(crate) fn owns(&self, task: u32) -> bool {
        self.role(task).is_some_and(Role::owns)
    }

    /// Returns what stays in the log when the process has left: nothing, unless it has unfinished tasks.
    pub(crate) fn last(&self) -> Option<Heartbeat> {
        (!self.progress.is_empty()).then(|| Heartbeat { timeout_ms: 0, ..self.clone() })
    }

    /// Returns 0 unless the process has claimed the task.
    pub(crate) fn epoch(&self, task: u32) -> u64 {
        self.progress.get(&task).map_or(0, |progress| progress.epoch)
    }
}

/// A batch that an owner has begun to compute, and has not finished.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Attempt {
    /// Number of owners in a row that have not come past this input.
    pub(crate) attempts: u32,
    pub(crate) version: String,
    pub(crate) batch_ms: u64,
    /// What the batch has of each partition.
    pub(crate) input: BTreeMap<String, String>,
}

impl Attempt {
    /// Number of attempts after which no process of the same version takes the task.
    const LIMIT: u32 = 3;

    pub(crate) fn parks(&self) -> bool {
        self.attempts >= Attempt::LIMIT
    }
}

impl std::fmt::Display for Attempt {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let input: Vec<String> = self.input.iter().map(|(partition, what)| format!("{partition} {what}")).collect();
        let (attempts, batch) = (self.attempts, BatchTime::from_ms(self.batch_ms));
        write!(
            f,
            "{attempts} processes in a row have ended in its next batch, the last in batch {batch}: {}",
            input.join(", ")
        )
    }
}

/// Returns a hash of the running executable.
pub(crate) fn version_of_executable() -> Result<String> {
    /// The type and the name of the ELF note in which the linker stores a hash of its output.
    const BUILD_ID: &[u8] = b"\x03\0\0\0GNU\0";
    let hash = || -> std::io::Result<u64> {
        let (file, mut hasher) = (std::fs::File::open("/proc/self/exe")?, xxhash_rust::xxh3::Xxh3::new());
        let mut part = Vec::new();
        (&file).take(4096).read_to_end(&mut part)?;
        let rest = if memchr::memmem::find(&part, BUILD_ID).is_some() { 0 } else { 1 << 20 };
        while !part.is_empty() {
            hasher.update(&part);
            part.clear();
            (&file).take(rest).read_to_end(&mut part)?;
        }
        Ok(hasher.digest())
    };
    let what = &format!(
        "cannot read the executable to identify the program: {THEN_CALL} {program_version} on the cluster",
        program_version = setting("program_version", "")
    );
    hash().map(|hash| format!("{hash:016x}")).map_err(|error| Error::configuration(what).with_source(error))
}
