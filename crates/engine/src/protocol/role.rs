//! The life of a task as a state machine: events in, commands out. Uses no clock, file or thread.
//!
//! ```text
//! a fetched directory:  Copy ─▶ Follower ─▶ Claiming ─▶ Owner ─▶ Leaving
//!                         └──────────────────────────────▲
//! its own directory:    Returning ───────────────────────┘
//! ```

use std::time::{Duration, Instant};

use super::handover::Handover;
use millpond_connector::controls;
use millpond_connector::error::{Error, ErrorKind};
use millpond_connector::sink::Cursor;
use millpond_connector::time::BatchTime;

/// Number of uploaded checkpoints to keep. A process that takes over may still be reading the older one (CL6).
pub(crate) const KEPT: usize = 2;
/// Exists while the directory is a copy of a task that this process does not own. A start uses only its files then.
pub(crate) const RESTORING: &str = "restoring";
/// Exists from a change of the program until the task log names a checkpoint of the new one.
pub(crate) const CHANGED: &str = "changed";

/// What to do with a task. While the task has a thread, its goal only moves down this list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Goal {
    /// Fetch its checkpoints.
    StandBy,
    /// Compute its plans.
    Follow,
    /// Take it over, and run it.
    #[default]
    Own,
    /// Stop gracefully, so that the next owner has no result to apply.
    HandOver,
    /// Stop at once.
    Drop,
    /// Delete its directory. Only a task without a thread gets this goal.
    Delete,
}

/// Time after which a follower gives up if it has not caught up once.
const BEHIND_LIMIT: Duration = Duration::from_secs(30);
/// Time that a successor has from its fence to its first record, before this process fences again.
pub(crate) const CLAIM_LIMIT: Duration = Duration::from_secs(2);

pub(crate) enum Event {
    /// The copy begins to apply the results after its checkpoint.
    Follow {
        snapshot: BatchTime,
        now: Instant,
    },
    /// The owner has recorded a plan. All sinks have `committed`, and its next batch is due after `left`.
    Followed {
        committed: BatchTime,
        left: Duration,
        now: Instant,
    },
    /// The task log is read up to the present.
    ReachedEnd,
    /// A batch is computed.
    Computed,
    /// The driver has done a step.
    Stepped {
        goal: Goal,
        has_other_owner: bool,
        now: Instant,
    },
    /// This run has committed its first record, or the application joins the cluster and has no cursor yet.
    Claimed {
        checkpoints: Vec<String>,
        cursor: Option<Cursor>,
    },
    /// The checkpoint of a changed program is about to be published.
    Changing,
    /// The first batch comes next. `is_new`: the task has never had one.
    Starting {
        is_new: bool,
    },
    /// The plans up to the batch of this cursor are handed to the sink for records.
    Recorded(Cursor),
    Committed(BatchTime),
    /// A record that names the uploaded checkpoints is durable.
    Named,
    SinkFailed,
    /// The sinks are about to be fenced again.
    Recovering,
    /// The sink for records has committed up to this batch.
    Recovered(BatchTime),
    /// There is a new full checkpoint.
    Checkpointed,
    /// An upload has ended, with the name of its checkpoint if there is a new one.
    Uploaded(Option<String>),
}

#[derive(Debug)]
pub(crate) enum Command {
    Report(Goal),
    GiveUp(Error),
    /// Create this file in the directory, durably.
    Mark(&'static str),
    Unmark(&'static str),
    /// Stop if another process commits a record within this time.
    AwaitSuccessor(Duration),
    Upload,
    /// Upload, and wait for it.
    UploadNow,
    /// Delete what these checkpoints do not need.
    Retain(Vec<String>),
}

pub(crate) struct Role {
    stage: Stage,
    interval: Duration,
    /// The uploaded checkpoints that the next record names, oldest first.
    checkpoints: Vec<String>,
    published: Published,
}

enum Stage {
    Copy,
    Returning,
    Follower(Follower),
    Claiming,
    Owner(Owner),
    Leaving,
}

/// Which checkpoints the committed records name.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Published {
    None,
    OfEarlierProgram,
    OfThisProgram,
}

struct Follower {
    has_reached_end: bool,
    began: Instant,
    /// The newest batch that all sinks are known to have.
    committed: BatchTime,
    handover: Handover,
}

#[derive(Default)]
struct Owner {
    /// The newest cursor that was sent to the sink for records.
    cursor: Option<Cursor>,
    /// The newest batch whose plan was handed to that sink.
    recorded: BatchTime,
    /// The batch whose record is the first to name the newest checkpoint.
    names_newest: Option<BatchTime>,
    /// 1 during an upload, and 2 if there is a newer checkpoint already.
    due_uploads: u8,
    /// How long the next recovery waits. After a failure of a sink, a successor may be between its fence and its first record.
    patience: Duration,
}

impl Role {
    /// `is_marked` says whether the directory has a file.
    pub(crate) fn new(checkpoints: Vec<String>, interval: Duration, is_marked: impl Fn(&str) -> bool) -> Role {
        let published = match checkpoints.is_empty() {
            true => Published::None,
            false if is_marked(CHANGED) => Published::OfEarlierProgram,
            false => Published::OfThisProgram,
        };
        Role {
            stage: if is_marked(RESTORING) { Stage::Copy } else { Stage::Returning },
            interval,
            checkpoints,
            published,
        }
    }

    pub(crate) fn handle(&mut self, event: Event) -> Vec<Command> {
        let mut commands = Vec::new();
        match (&mut self.stage, event) {
            (Stage::Copy, Event::Follow { snapshot: committed, now: began }) => {
                let (has_reached_end, handover) = Default::default();
                self.stage = Stage::Follower(Follower { has_reached_end, began, committed, handover });
            }
            (Stage::Follower(follower), Event::Stepped { goal, has_other_owner, now }) => {
                if goal != Goal::Own || has_other_owner && follower.handover.waits(now, self.interval) {
                    commands.push(follower.distance(now));
                } else {
                    self.stage = Stage::Claiming;
                }
            }
            (Stage::Follower(follower), event) => follower.handle(event),
            (Stage::Copy | Stage::Claiming | Stage::Returning, Event::Claimed { checkpoints, cursor }) => {
                // Not synced: if it returns after a loss of power, the next start fetches what the directory has already.
                commands.extend(self.is_copy().then_some(Command::Unmark(RESTORING)));
                (self.stage, self.checkpoints) = (Stage::Owner(Owner { cursor, ..Owner::default() }), checkpoints);
            }
            // Without an earlier checkpoint no other machine can continue yet, and the state may be large.
            (Stage::Owner(_), Event::Changing) if !self.checkpoints.is_empty() => {
                self.published = Published::OfEarlierProgram;
                commands.push(Command::Mark(CHANGED));
            }
            (Stage::Owner(_), Event::Starting { is_new }) => {
                // The next result may not fit the checkpoint of the earlier program (H12).
                let is_needed = self.published == Published::OfEarlierProgram || is_new && self.checkpoints.is_empty();
                commands.extend(
                    (is_needed && (self.checkpoints.is_empty() || !controls::broken("break-commit-before-upload")))
                        .then_some(Command::UploadNow),
                );
            }
            (Stage::Owner(owner), Event::Committed(batch))
                if owner.names_newest.is_some_and(|first| first <= batch) =>
            {
                return self.handle(Event::Named);
            }
            (Stage::Owner(_), Event::Named) if !self.checkpoints.is_empty() => {
                let before = std::mem::replace(&mut self.published, Published::OfThisProgram);
                commands.extend((before != self.published).then_some(Command::Unmark(CHANGED)));
                if self.checkpoints.len() > KEPT {
                    self.checkpoints.drain(..self.checkpoints.len() - KEPT);
                    commands.push(Command::Retain(self.checkpoints.clone()));
                }
            }
            (Stage::Owner(owner), Event::Uploaded(name)) => {
                if let Some(name) = name.filter(|name| !self.checkpoints.contains(name)) {
                    self.checkpoints.push(name);
                    owner.names_newest = None;
                }
                owner.due_uploads = owner.due_uploads.saturating_sub(1);
                commands.extend((owner.due_uploads > 0).then_some(Command::Upload));
            }
            (Stage::Owner(owner), event) => commands.extend(owner.handle(event)),
            _ => {}
        }
        commands
    }

    /// Ends the life of the task. Returns the cursor for a last record, if this run has committed up to `batch` and no further.
    pub(crate) fn leave(&mut self, batch: BatchTime) -> Option<Cursor> {
        let Stage::Owner(owner) = std::mem::replace(&mut self.stage, Stage::Leaving) else { return None };
        owner.cursor.filter(|cursor| cursor.batch == batch)
    }

    pub(crate) fn checkpoints(&self) -> &[String] {
        &self.checkpoints
    }

    /// Returns whether another machine could continue the task.
    pub(crate) fn is_published(&self) -> bool {
        self.published != Published::None
    }

    /// Returns whether the plan of a batch has yet to be recorded.
    pub(crate) fn lacks_record(&self, batch: BatchTime) -> bool {
        matches!(&self.stage, Stage::Owner(owner) if owner.recorded < batch)
    }

    /// Returns whether no record names the newest checkpoint yet.
    pub(crate) fn owes_record(&self) -> bool {
        matches!(&self.stage, Stage::Owner(owner) if owner.names_newest.is_none())
    }

    /// Returns whether the directory was fetched, and this process has not taken over yet.
    pub(crate) fn is_copy(&self) -> bool {
        matches!(self.stage, Stage::Copy | Stage::Follower(_) | Stage::Claiming)
    }

    /// Returns, for a follower, the newest batch that all sinks are known to have.
    pub(crate) fn followed(&self) -> Option<BatchTime> {
        if let Stage::Follower(follower) = &self.stage { Some(follower.committed) } else { None }
    }

    /// Returns when a follower's wait for a commit of the owner ends.
    pub(crate) fn due(&self) -> Option<Instant> {
        if let Stage::Follower(follower) = &self.stage { follower.handover.due() } else { None }
    }
}

impl Follower {
    fn handle(&mut self, event: Event) {
        match event {
            Event::ReachedEnd => self.has_reached_end = true,
            Event::Followed { committed, left, now } => {
                self.handover.committed(now, left);
                self.committed = self.committed.max(committed);
            }
            _ => {}
        }
    }

    fn distance(&self, now: Instant) -> Command {
        if self.has_reached_end {
            return Command::Report(Goal::Follow);
        }
        if now - self.began <= BEHIND_LIMIT {
            return Command::Report(Goal::StandBy);
        }
        Command::GiveUp(Error::new(
            ErrorKind::Stopped,
            format!("it has not caught up with the owner in {BEHIND_LIMIT:?}"),
        ))
    }
}

impl Owner {
    fn handle(&mut self, event: Event) -> Option<Command> {
        match event {
            Event::Recorded(cursor) => {
                self.names_newest.get_or_insert(cursor.batch);
                (self.recorded, self.cursor) = (cursor.batch, Some(cursor));
            }
            Event::SinkFailed => self.patience = CLAIM_LIMIT,
            Event::Recovering => return Some(Command::AwaitSuccessor(std::mem::take(&mut self.patience))),
            // The record that named the newest checkpoint may have been aborted.
            Event::Recovered(committed) => (self.recorded, self.names_newest) = (committed, None),
            Event::Checkpointed if !controls::broken("break-commit-before-upload") => {
                self.due_uploads = (self.due_uploads + 1).min(2);
                return (self.due_uploads == 1).then_some(Command::Upload);
            }
            _ => {}
        }
        None
    }
}
