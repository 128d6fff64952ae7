//! The thread of a task: it fetches the task's state, opens it and waits for its end, as the process wishes.

use std::sync::Arc;
use std::time::Duration;

use super::open::Tasks;
use super::placement::End;
use super::ready::may_succeed;
use super::running::Shared;
use super::verdict::{self, Circumstances};
use crate::context::exit::stop_at_exit;
use crate::observe::status::ContextState;
use crate::protocol::role::Goal;
use crate::runtime::task::control::Control;
use crate::runtime::task::join::Joining;
use crate::storage::directory::Directory;
use crate::storage::record::TaskHistory;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::guard;
use millpond_wal::durable::{delete, rename};

/// Interval at which a standby looks for a newer checkpoint.
const STANDBY_STEP: Duration = Duration::from_secs(1);

/// Runs a task to its end. With `only_if_here`, it runs only if its last owner has died in the directory of this process.
///
/// # Errors
/// An error that another attempt would meet too. It ends the process.
pub(super) fn run(
    tasks: &Tasks,
    shared: &Shared,
    task: u32,
    control: &Arc<Control>,
    only_if_here: bool,
) -> Result<End> {
    let (settings, storage) = tasks.settings_of(task);
    let joining = Joining { storage: &storage, settings: &settings, control, runtime: &tasks.runtime };
    let mut has_followed = false;
    let outcome = guard::caught(|| {
        if control.goal() == Goal::Delete {
            return delete_directory(tasks, joining);
        }
        if only_if_here && !joining.is_continued_here(&tasks.directory(task))? {
            return Ok(());
        }
        let mut fetched = None;
        while control.goal() == Goal::StandBy {
            if fetched.is_none() || TaskHistory::read_newest(&*storage.log)?.newest_checkpoint() != fetched {
                let path = tasks.directory(task);
                let _lock = Directory::lock(&path)?;
                fetched = joining.bring_up_to_date(&path)?.newest_checkpoint();
            }
            let offers_itself = may_succeed(&shared.lock(), task, &shared.links.version);
            control.lock().reached = offers_itself.then_some(Goal::StandBy);
            let limit = tasks.runtime.before_wait(STANDBY_STEP, || control.goal() != Goal::StandBy);
            control.await_other_goal(Goal::StandBy, limit);
        }
        if control.goal() > Goal::Own {
            return Ok(());
        }
        has_followed = control.goal() == Goal::Follow;
        let context = tasks.open(joining)?;
        // The process does not wait for a long fetch, and may be exiting.
        if control.goal() == Goal::Drop {
            return Ok(());
        }
        let running = context.spawn()?;
        shared.update(|state| state.opened(task, &running));
        tasks.runtime.before_wait(Duration::MAX, || running.status.read().state == ContextState::Stopped);
        running.status.wait(None, |shown| (shown.state != ContextState::Initialized).then_some(()));
        stop_at_exit(&running);
        running.await_termination().inspect_err(|_| has_followed &= running.progress().batches == 0)
    });
    let panicked = |text| Err(Error::new(ErrorKind::Restart, format!("its thread panicked: {text}")));
    let Err(error) = outcome.unwrap_or_else(panicked) else { return Ok(End::Stopped) };
    let is_leaving = shared.lock().stop.is_some();
    let is_deployment = &|| {
        let (runs, version) = (joining.runs_in(&tasks.directory(task)), &shared.links.version);
        let (is_other, roster) = (|run: &[u8; 16]| control.is_other_version(*run), &shared.lock().roster);
        (roster.has_met_other(version) || runs.last().is_some_and(is_other))
            && (roster.has_seen_run(version) || !runs.iter().all(is_other))
    };
    let is_alone = tasks.storage.count == 1 && tasks.storage.only.is_some();
    verdict::of(error, joining, Circumstances { has_followed, is_leaving, is_deployment, is_alone })
}

/// Renames the directory first, so that a crash leaves no part of it for a start to find.
fn delete_directory(tasks: &Tasks, joining: Joining<'_>) -> Result<()> {
    let task = joining.storage.task.number;
    let (path, deleted) = (tasks.directory(task), tasks.deleted_directory(task));
    delete(&deleted)?;
    if path.exists() {
        joining.check_replaceable(&path)?;
        rename(&path, &deleted)?;
    }
    delete(&deleted)
}
