//! The thread of a task: it fetches the task's state, opens it and waits for its end, as the process wishes.

use std::sync::Arc;
use std::time::Duration;

use super::control::{Control, Goal};
use super::join::{bring_up_to_date, check_replaceable, is_continued_here, mark_as_copy};
use super::open::Tasks;
use super::placement::End;
use super::record::TaskHistory;
use super::running::Shared;
use crate::engine::directory::look_for_strangers;
use crate::engine::exit::stop_at_exit;
use crate::engine::settings::Settings;
use crate::engine::status::ContextState;
use millpond_connector::cluster::TaskStorage;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::guard;
use millpond_connector::printable;
use millpond_wal::DirectoryLock;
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
    let mut has_followed = false;
    let outcome = guard::caught(|| {
        let (settings, storage) = tasks.settings_of(task, control);
        if control.goal() == Goal::Delete {
            return delete_directory(tasks, &storage, &settings);
        }
        if only_if_here && !is_continued_here(&tasks.directory(task), &storage, &settings)? {
            return Ok(());
        }
        let mut fetched = None;
        while control.goal() == Goal::StandBy {
            let uploaded = |history: TaskHistory| history.newest.and_then(|mut newest| newest.checkpoints.pop());
            if fetched.is_none() || uploaded(TaskHistory::read(&*storage.log)?) != fetched {
                let path = tasks.directory(task);
                look_for_strangers(&path)?;
                let _lock = DirectoryLock::acquire(&path)?;
                fetched = uploaded(bring_up_to_date(&path, &storage, &settings)?);
                control.report(Goal::StandBy);
            }
            control.await_other_goal(Goal::StandBy, STANDBY_STEP);
        }
        if control.goal() > Goal::Own {
            return Ok(());
        }
        has_followed = control.goal() == Goal::Follow;
        let context = tasks.open(settings)?;
        // The process does not wait for a long fetch, and may be exiting.
        if control.goal() == Goal::Drop {
            return Ok(());
        }
        let running = context.spawn()?;
        shared.update(|state| state.slots.get_mut(&task).map(|slot| slot.opened(running.clone())));
        running.status.wait(None, |shown| (shown.state != ContextState::Initialized).then_some(()));
        stop_at_exit(&running);
        running.await_termination().inspect_err(|_| has_followed &= running.progress().batches == 0)
    });
    let panicked = |text| Err(Error::new(ErrorKind::Restart, format!("its thread panicked: {text}")));
    let Err(error) = outcome.unwrap_or_else(panicked) else { return Ok(End::Stopped) };
    // The process may have asked a follower to take over after that had failed.
    let is_follower = has_followed && control.lock().epoch == 0;
    let goal = match control.goal() {
        Goal::Own if is_follower => Goal::Follow,
        goal => goal,
    };
    let was_live = control.lock().reached == Some(Goal::Own);
    match (error.kind(), goal) {
        (ErrorKind::TakenOver, _) => return Ok(End::TakenOver),
        // What is left to recover is for the next owner.
        (ErrorKind::Stopped | ErrorKind::Retry, Goal::Drop) => return Ok(End::Stopped),
        (_, Goal::HandOver | Goal::Drop) if !was_live => return Ok(End::Stopped),
        (_, Goal::Delete) => tracing::warn!(task, %error, "the directory of a task that runs elsewhere stays"),
        (_, Goal::StandBy | Goal::Follow) => {
            tracing::warn!(task, %error, "the copy of a task is given up, and fetched again")
        }
        (ErrorKind::Stopped | ErrorKind::Retry, Goal::HandOver) if shared.lock().stop.is_none() => {
            tracing::warn!(task, %error, "a task did not stop gracefully; its next owner recovers");
        }
        (ErrorKind::Retry, Goal::Own) => {
            tracing::error!(task, error = %printable::lines(&error), "a task has failed, and starts again")
        }
        (ErrorKind::Restore, Goal::Own) if has_followed => {
            tracing::warn!(task, %error, "a follower could not continue its task, which starts again from its checkpoint");
            mark_as_copy(&tasks.directory(task))?;
        }
        _ => return Err(error.context(format!("task {task}"))),
    }
    // The owner may have deleted input that a newer checkpoint does not need.
    let may_pass = matches!(error.kind(), ErrorKind::Retry | ErrorKind::Restore);
    Ok(if goal == Goal::Follow && !may_pass { End::CannotFollow } else { End::Failed })
}

/// Renames the directory first, so that a crash leaves no part of it for a start to find.
fn delete_directory(tasks: &Tasks, storage: &TaskStorage, settings: &Settings) -> Result<()> {
    let task = storage.task.number;
    let (path, deleted) = (tasks.directory(task), tasks.deleted_directory(task));
    delete(&deleted)?;
    if path.exists() {
        check_replaceable(&path, storage, settings)?;
        rename(&path, &deleted)?;
    }
    delete(&deleted)
}
