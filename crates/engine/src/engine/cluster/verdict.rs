//! What the error of a task means for its process.

use super::placement::End;
use crate::engine::stored::directory::path_of;
use crate::engine::task::control::Goal;
use crate::engine::task::join::{Joining, mark_as_copy};
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::printable;

pub(super) struct Circumstances {
    /// The task began as a follower, and has not committed a batch since.
    pub(super) has_followed: bool,
    /// The process was asked to stop.
    pub(super) is_leaving: bool,
}

/// Returns how a task has ended, or the error that ends the process.
pub(super) fn of(error: Error, joining: Joining<'_>, circumstances: Circumstances) -> Result<End> {
    let Circumstances { has_followed, is_leaving } = circumstances;
    let (control, task) = (joining.control, joining.storage.task.number);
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
        _ => return Err(error.context(format!("task {task}"))),
    }
    // The owner may have deleted input that a newer checkpoint does not need.
    let may_pass = matches!(error.kind(), ErrorKind::Retry | ErrorKind::Restore);
    Ok(if goal == Goal::Follow && !may_pass { End::CannotFollow } else { End::Failed })
}
