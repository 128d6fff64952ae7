//! The thread that writes complete blocks to the log in order. It submits several at once, so that they share a sync.

use std::sync::Arc;
use std::thread;

use super::block::{Block, IntakeContext};
use super::intake::Intake;
use super::payload::with_ids;
use crate::error::{Error, ErrorKind, Result};
use crate::source::{BlockId, SourceStart};

/// Starts an intake, and the thread that logs its blocks. The thread exits when the intake is closed and everything is
/// logged, or when the intake is abandoned.
pub(super) fn start(intake: &Arc<Intake>, start: &SourceStart) -> Result<()> {
    intake.open(start)?;
    let (source, intake) = (&start.name, Arc::clone(intake));
    let run = move || {
        while let Some((block, outside)) = intake.next_block() {
            log(&intake, block, &outside);
        }
    };
    thread::Builder::new().name(format!("log {source}")).spawn(run).map(drop).map_err(|error| {
        Error::new(ErrorKind::Retry, format!("cannot start a thread for source `{source}`")).with_source(error)
    })
}

/// Submits a block to the log once the budget has room for it.
fn log(intake: &Arc<Intake>, mut block: Block, outside: &IntakeContext) {
    block.payload = with_ids(&std::mem::take(&mut block.ids), block.payload);
    let bytes = block.payload.len() as u64;
    if let Err(error) = take_budget(intake, bytes, outside) {
        return rejected(intake, block, error, outside);
    }
    if crate::controls::broken("break-acknowledged-before-sync")
        && let Some(ticket) = &block.ticket
    {
        // Negative control: acknowledges the block before it is submitted.
        ticket.complete(Ok(()));
        thread::sleep(std::time::Duration::from_millis(50));
    }
    let (payload, records, position) = (std::mem::take(&mut block.payload), block.records, block.position());
    let kept: Arc<[u8]> = payload.as_slice().into();
    let (intake, outside_then, position_then) = (Arc::clone(intake), outside.clone(), position.clone());
    let done = Box::new(move |outcome: Result<BlockId>| match outcome {
        Ok(id) => {
            crate::failpoints::reach(super::failpoints::BLOCK_SYNCED);
            intake.block_logged(&block, id, position_then, kept);
        }
        Err(error) => {
            outside_then.log.budget().give_back(bytes);
            block.payload = kept.to_vec();
            rejected(&intake, block, error, &outside_then);
        }
    });
    outside.log.submit(payload, records, position, done);
    crate::failpoints::reach(super::failpoints::BLOCK_APPENDED);
}

/// Takes the block's size from the budget. During a stop, takes it even if the budget is used up.
fn take_budget(intake: &Intake, bytes: u64, outside: &IntakeContext) -> Result<()> {
    let budget = outside.log.budget();
    let must_wait = budget.used_bytes() + bytes > budget.limit_bytes();
    if must_wait {
        intake.set_blocked(true);
    }
    let taken = budget.take(bytes, || intake.waits_for_budget());
    if must_wait {
        intake.set_blocked(false);
    }
    match taken {
        Err(_) if !intake.waits_for_budget() && !intake.is_abandoned() => {
            budget.force(bytes);
            Ok(())
        }
        taken => taken,
    }
}

/// Returns a block that the log rejected, and reports the error.
fn rejected(intake: &Intake, block: Block, error: Error, outside: &IntakeContext) {
    if !intake.block_rejected(block, &error, outside.clock.now_ms()) {
        return;
    }
    let for_good = matches!(error.kind(), ErrorKind::Restart | ErrorKind::Restore | ErrorKind::TakenOver);
    let error = error.context(format!("source `{}` cannot log a block", outside.source));
    if for_good { outside.events.fatal(error) } else { outside.events.error(error) }
}
