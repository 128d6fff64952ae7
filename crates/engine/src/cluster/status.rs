//! [`ClusterStatus`]: the processes and tasks of an application, for programs, the console and `millpond inspect`.

use std::fmt;
use std::time::{Duration, Instant};

use serde::Serialize;

use super::roster::Roster;
use crate::protocol::admin as orders;
use crate::protocol::admin::{GivenOrder, Order};
use crate::runtime::task::heartbeat::{ATTEMPT, Heartbeat, Role};
use millpond_connector::clock::{Clock, SystemClock};
use millpond_connector::cluster::{MemberLog, Tasks};
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::time::BatchTime;

/// Maximum time to read the member log.
const READ_LIMIT: Duration = Duration::from_secs(30);
/// How far the clock of a reader may be ahead of that of the brokers.
const CLOCK_LEAD_MS: u64 = 10_000;

/// The processes and tasks of an application in a cluster. It prints as tables. Processes are named by their `member_address`.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct ClusterStatus {
    /// The application's id.
    pub application: String,
    /// The processes, with those that have died in the last minute.
    pub members: Vec<MemberStatus>,
    /// The tasks, by number. Empty after all processes have left.
    pub tasks: Vec<TaskStatus>,
    /// Up to 20 changes of owners, the newest first.
    pub moves: Vec<TaskMove>,
}

/// A process in a [`ClusterStatus`].
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct MemberStatus {
    /// Its address.
    pub address: String,
    /// The version of its program.
    pub version: String,
    /// Whether its heartbeats arrive.
    pub is_alive: bool,
    /// Whether it has begun to stop.
    pub is_leaving: bool,
    /// The tasks that it runs.
    pub tasks: Vec<u32>,
}

/// A task in a [`ClusterStatus`].
#[derive(Clone, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct TaskStatus {
    /// Its number.
    pub number: u32,
    /// The process that runs it.
    pub owner: Option<String>,
    /// The process that prepares to take it over.
    pub moving_to: Option<String>,
    /// The time of its newest committed batch, in ms since the Unix epoch; 0 without an owner.
    pub committed_ms: u64,
    /// Number of input records that are in no batch yet.
    pub lag_records: u64,
    /// The processes that compute its plans too.
    pub followers: Vec<String>,
    /// The processes that have its newest checkpoint.
    pub standbys: Vec<String>,
    /// If it has ended three owners in a row: the batch and its offsets. Only another version of the program takes it then.
    pub parked: Option<String>,
    /// What is wrong while it runs: it waits for a server or an overdue operator, or a source reports an error.
    pub trouble: Option<String>,
}

/// A change of a task's owner, in a [`ClusterStatus`].
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct TaskMove {
    /// The number of the task.
    pub task: u32,
    /// The old owner.
    pub from: String,
    /// The new owner.
    pub to: String,
    /// When it took over, in ms since the Unix epoch.
    pub time_ms: u64,
}

/// A title, and rows of which the first has the headings.
pub(super) type Table = (&'static str, Vec<Vec<String>>);

impl ClusterStatus {
    /// Reads the member log to its end.
    fn roster(log: &dyn MemberLog, application: &str) -> Result<Roster> {
        let (mut tail, mut roster, since) = (log.tail()?, Roster::default(), Instant::now());
        // If all processes are dead, the log does not show that time has passed.
        roster.now_ms = SystemClock::new().wall_ms().saturating_sub(CLOCK_LEAD_MS);
        while !tail.has_reached_end() {
            if since.elapsed() > READ_LIMIT {
                let what = format!("cannot read the heartbeats of application `{application}` within {READ_LIMIT:?}");
                return Err(Error::new(ErrorKind::Retry, what));
            }
            if let Some(record) = tail.next(Duration::from_millis(100))? {
                roster.add(&record);
                roster.now_ms = roster.now_ms.max(record.time_ms);
            }
        }
        Ok(roster)
    }

    /// Describes an application without a cluster.
    pub(crate) fn alone(application: &str, committed: BatchTime) -> ClusterStatus {
        let address = "this process".to_owned();
        let task =
            TaskStatus { owner: Some(address.clone()), committed_ms: committed.as_ms(), ..TaskStatus::default() };
        let member =
            MemberStatus { address, version: String::new(), is_alive: true, is_leaving: false, tasks: vec![0] };
        ClusterStatus {
            application: application.to_owned(),
            members: vec![member],
            tasks: vec![task],
            moves: Vec::new(),
        }
    }

    pub(super) fn of(application: &str, roster: &Roster) -> ClusterStatus {
        let count = roster.all().map(|(_, member, _)| member.task_count).max().unwrap_or(0);
        let living = || roster.all().filter(|(.., is_alive)| *is_alive).map(|(_, member, _)| member);
        let runs = |member: &Heartbeat, task| {
            member.role(task) >= Some(Role::Owner) && member.epoch(task) == roster.epoch(task)
        };
        let task = |number| {
            let named = |is_wanted: &dyn Fn(&Heartbeat) -> bool| -> Vec<String> {
                living().filter(|member| is_wanted(member)).map(|member| member.address.clone()).collect()
            };
            let owner = living().find(|member| runs(member, number));
            let progress = owner.and_then(|owner| owner.progress.get(&number)).copied().unwrap_or_default();
            let parked = roster.why_parked(number).filter(|_| owner.is_none());
            let comes = |member: &Heartbeat| {
                !runs(member, number)
                    && (member.assigned.contains(&number) || member.role(number) == Some(Role::Starting))
            };
            TaskStatus {
                number,
                owner: owner.map(|owner| owner.address.clone()),
                moving_to: named(&comes).pop().filter(|_| parked.is_none()),
                committed_ms: progress.committed_ms,
                lag_records: progress.lag_records,
                followers: named(&|member| matches!(member.role(number), Some(Role::Follower | Role::CatchingUp))),
                standbys: named(&|member| member.role(number) == Some(Role::Standby)),
                parked,
                trouble: owner.and_then(|owner| owner.troubles.get(&number)).cloned(),
            }
        };
        let member = |(_, member, is_alive): (&str, &Heartbeat, bool)| MemberStatus {
            address: member.address.clone(),
            version: member.version.clone(),
            is_alive,
            is_leaving: member.is_leaving,
            tasks: (0..count).filter(|task| is_alive && runs(member, *task)).collect(),
        };
        let mut members: Vec<MemberStatus> = roster.all().map(member).collect();
        members.sort_by(|one, other| one.address.cmp(&other.address));
        let moves = roster.moves.iter().map(|(task, from, to)| TaskMove {
            task: *task,
            from: from.address.clone(),
            to: to.address.clone(),
            time_ms: to.epoch,
        });
        ClusterStatus {
            application: application.to_owned(),
            members,
            tasks: (0..count).map(task).collect(),
            moves: moves.collect(),
        }
    }

    /// Returns the numbers of tasks that run, that wait for an owner, and that are parked.
    pub(super) fn counts(&self) -> [usize; 3] {
        let running = self.tasks.iter().filter(|task| task.owner.is_some()).count();
        let parked = self.tasks.iter().filter(|task| task.parked.is_some()).count();
        [running, self.tasks.len() - running - parked, parked]
    }

    fn living(&self) -> usize {
        self.members.iter().filter(|member| member.is_alive).count()
    }

    /// Says in a sentence or two how the application is.
    pub(super) fn verdict(&self) -> String {
        let [running, ..] = self.counts();
        let all = match self.living() {
            0 => "No process runs.".to_owned(),
            1 => format!("1 process runs {running} of {} tasks.", self.tasks.len()),
            living => format!("{living} processes run {running} of {} tasks.", self.tasks.len()),
        };
        let parked = self
            .tasks
            .iter()
            .filter_map(|task| Some(format!(" Task {} is parked: {}.", task.number, task.parked.as_ref()?)));
        let mut troubles = self.tasks.iter().filter_map(|task| Some((task.number, task.trouble.as_ref()?)));
        let troubles = troubles.next().map(|(number, trouble)| match troubles.count() {
            0 => format!(" Task {number} {trouble}."),
            others => format!(" {} tasks are in trouble. Task {number} {trouble}.", others + 1),
        });
        std::iter::once(all).chain(parked).chain(troubles).collect()
    }

    pub(super) fn tables(&self) -> [Table; 3] {
        fn table<const N: usize>(
            title: &'static str,
            headings: [&str; N],
            rows: impl Iterator<Item = [String; N]>,
        ) -> Table {
            let filled = |row: [String; N]| row.map(|cell| if cell.is_empty() { "-".into() } else { cell }).into();
            (title, std::iter::once(headings.map(String::from)).chain(rows).map(filled).collect())
        }
        let time = |ms| if ms == 0 { String::new() } else { BatchTime::from_ms(ms).to_string() };
        let tasks = self.tasks.iter().map(|task| {
            let owner = task.owner.as_deref().or(task.parked.as_ref().map(|_| "parked")).unwrap_or_default();
            let moving_to = task.moving_to.clone().unwrap_or_default();
            [
                task.number.to_string(),
                task.lag_records.to_string(),
                owner.into(),
                time(task.committed_ms),
                task.followers.join(", "),
                task.standbys.join(", "),
                moving_to,
            ]
        });
        let members = self.members.iter().map(|member| {
            let state = if !member.is_alive {
                "silent"
            } else if member.is_leaving {
                "leaving"
            } else {
                "alive"
            };
            let tasks: Vec<String> = member.tasks.iter().map(u32::to_string).collect();
            [member.address.clone(), state.into(), member.version.clone(), tasks.join(", ")]
        });
        let moves =
            self.moves.iter().map(|one| [time(one.time_ms), one.task.to_string(), one.from.clone(), one.to.clone()]);
        [
            table("Tasks", ["task", "lag", "owner", "committed, UTC", "followers", "standbys", "moving to"], tasks),
            table("Members", ["member", "state", "version", "tasks"], members),
            table("Moves", ["moved at, UTC", "task", "from", "to"], moves),
        ]
    }

    pub(super) fn prometheus(&self) -> String {
        let application = format!("application=\"{}\"", self.application);
        let family = |name, help| format!("# HELP {name} {help}\n# TYPE {name} gauge\n");
        let mut page = family("millpond_cluster_members", "Processes whose heartbeats arrive");
        page += &format!("millpond_cluster_members{{{application}}} {}\n", self.living());
        page += &family("millpond_cluster_tasks", "Tasks of the whole application");
        for (state, count) in ["running", "waiting", "parked"].into_iter().zip(self.counts()) {
            page += &format!("millpond_cluster_tasks{{{application},state=\"{state}\"}} {count}\n");
        }
        page
    }
}

/// Methods of `ClusterStatus` for extensions.
#[easy_ext::ext(ClusterStatusOrders)]
impl ClusterStatus {
    /// Reads the status from outside of the application.
    pub fn read(tasks: &dyn Tasks, application: &str) -> Result<ClusterStatus> {
        Ok(ClusterStatus::of(application, &ClusterStatus::roster(&*tasks.members(application)?, application)?))
    }

    /// Unparks a task from outside of the application. Returns whether it was parked.
    pub fn unpark(tasks: &dyn Tasks, application: &str, task: u32) -> Result<bool> {
        let log = tasks.members(application)?;
        let roster = ClusterStatus::roster(&*log, application)?;
        let Some(parked) = roster.attempts.get(&task).filter(|attempt| attempt.parks()) else {
            let waits =
                |why| Err(Error::configuration(format!("task {task} is tried again by itself, and fails: {why}")));
            return roster.why_parked(task).map_or(Ok(false), waits);
        };
        log.append(&format!("{ATTEMPT}{task}"), None, READ_LIMIT);
        if ClusterStatus::roster(&*log, application)?.attempts.get(&task) == Some(parked) {
            let what = format!(
                "task {task} is still parked. Either it has failed again, or this client may not write to the member topic"
            );
            return Err(Error::new(ErrorKind::Retry, what));
        }
        Ok(true)
    }

    /// Leaves an order for a task, and unparks it.
    pub fn give(tasks: &dyn Tasks, application: &str, task: u32, order: Order) -> Result<GivenOrder> {
        let log = tasks.members(application)?;
        let roster = ClusterStatus::roster(&*log, application)?;
        if let Some(count) = roster.all().map(|(_, member, _)| member.task_count).max().filter(|count| task >= *count) {
            return Err(Error::configuration(format!("there is no task {task}: `{application}` has {count}, from 0")));
        }
        let given = order.given(Some(task), roster.orders_for(task))?;
        log.append(&format!("{}{}", orders::KEY, given.id), Some(&given.encode()), READ_LIMIT);
        log.append(&format!("{ATTEMPT}{task}"), None, READ_LIMIT);
        let refused = || {
            Error::new(
                ErrorKind::Retry,
                "the order was not stored. This client must be allowed to write to the member topic",
            )
        };
        ClusterStatus::roster(&*log, application)?.orders.remove(&given.id).ok_or_else(refused)
    }

    /// Returns the commands that operators have given to the tasks.
    pub fn orders(tasks: &dyn Tasks, application: &str) -> Result<Vec<GivenOrder>> {
        Ok(ClusterStatus::roster(&*tasks.members(application)?, application)?.orders.into_values().collect())
    }
}

impl fmt::Display for ClusterStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}: {}", self.application, self.verdict())?;
        for (_, rows) in self.tables().iter().filter(|(_, rows)| rows.len() > 1) {
            writeln!(f)?;
            let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
            let widths: Vec<usize> = (0..rows[0].len()).map(width).collect();
            for row in rows {
                let line: String = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:width$}  ")).collect();
                writeln!(f, "{}", line.trim_end())?;
            }
        }
        Ok(())
    }
}
