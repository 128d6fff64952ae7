//! What the error of a task means for its process.

use super::placement::End;
use crate::protocol::role::Goal;
use crate::runtime::task::join::{Joining, mark_as_copy};
use crate::storage::directory::path_of;
use millpond_connector::controls;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::printable;

/// Maximum length of the reason in a heartbeat. The log has all of it.
const OBSTACLE_CHARS: usize = 600;

pub(super) struct Circumstances<'a> {
    /// The task began as a follower, and has not committed a batch since.
    pub(super) has_followed: bool,
    /// The process was asked to stop.
    pub(super) is_leaving: bool,
    /// Tasks have run in this version and in another one. Otherwise a refused program is refused for all tasks.
    pub(super) is_deployment: &'a dyn Fn() -> bool,
    /// The application has one task and no group, so the process has nothing else to live for.
    pub(super) is_alone: bool,
}

/// Returns how a task has ended, or the error that ends the process.
pub(super) fn of(error: Error, joining: Joining<'_>, circumstances: Circumstances<'_>) -> Result<End> {
    let Circumstances { has_followed, is_leaving, is_deployment, is_alone } = circumstances;
    let (control, task) = (joining.control, joining.storage.task.number);
    // The process may have asked a follower to take over after that had failed.
    let is_follower = has_followed && control.lock().epoch == 0;
    let goal = match control.goal() {
        Goal::Own if is_follower => Goal::Follow,
        goal => goal,
    };
    let was_live = control.lock().reached == Some(Goal::Own);
    let cannot_replay = control.lock().cannot_replay;
    let is_about_task = match error.kind() {
        _ if controls::broken("break-task-ends-process") => false,
        ErrorKind::Restore => cannot_replay || !control.lock().has_continued,
        ErrorKind::Configuration | ErrorKind::Program => cannot_replay || !was_live && is_deployment(),
        _ => false,
    };
    match (error.kind(), goal) {
        (ErrorKind::TakenOver, _) => return Ok(End::TakenOver),
        // What is left to recover is for the next owner.
        (ErrorKind::Stopped | ErrorKind::Retry, Goal::Drop) => return Ok(End::Stopped),
        (_, Goal::HandOver | Goal::Drop) if !was_live => return Ok(End::Stopped),
        (_, Goal::Delete) => tracing::warn!(task, %error, "the directory of a task that runs elsewhere stays"),
        (_, Goal::StandBy | Goal::Follow) => {
            tracing::warn!(task, %error, "the copy of a task is given up, and fetched again")
        }
        (ErrorKind::Stopped | ErrorKind::Retry, Goal::HandOver) if !is_leaving => {
            tracing::warn!(task, %error, "a task did not stop gracefully; its next owner recovers");
        }
        (ErrorKind::Retry, Goal::Own) => {
            tracing::error!(task, error = %printable::lines(&error), "a task has failed, and starts again")
        }
        (ErrorKind::Restore, Goal::Own) if has_followed => {
            tracing::warn!(task, %error, "a follower could not continue its task, which starts again from its checkpoint");
            mark_as_copy(&path_of(joining.settings)?)?;
        }
        (_, Goal::Own | Goal::HandOver) if is_about_task && !is_alone && !is_leaving && is_known(joining) => {
            tracing::error!(
                error = %printable::lines(&error),
                "task {task} is parked unless another process can continue it: one with its newest directory, or with the version that \
                 ran it last. This process tries again at intervals"
            );
            control.lock().obstacle = Some(error.to_string().chars().take(OBSTACLE_CHARS).collect());
            return Ok(End::Unable);
        }
        (_, Goal::HandOver | Goal::Drop) if cannot_replay && is_about_task => return Ok(End::Unable),
        _ => return Err(error.context(format!("task {task}"))),
    }
    // The owner may have deleted results that a newer checkpoint does not need.
    let may_pass = matches!(error.kind(), ErrorKind::Retry | ErrorKind::Restore);
    Ok(if goal == Goal::Follow && !may_pass { End::CannotFollow } else { End::Failed })
}

/// Returns whether the task has run before, and its directory has no other state. If not, this process is set up wrongly.
fn is_known(joining: Joining<'_>) -> bool {
    let checked = path_of(joining.settings).and_then(|path| joining.check_replaceable(&path));
    checked.err().is_none_or(|error| error.kind() == ErrorKind::Retry)
}
