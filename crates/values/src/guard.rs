//! Calls user code from engine threads. A panic in user code becomes an error that names the call.
//!
//! User code includes functions passed to operators, decoders, encoders and filters; sources, sinks, receivers and
//! listeners; and the serde, comparison and drop implementations of user types. Functions that run for each record are
//! not guarded one by one: the task that calls them is ([`Place::Task`]).
//!
//! Sources, sinks and similar trait objects are wrapped in [`UserCode`], which allows access only through this module.
//! `tests/conformance/runtime/user_code.rs` makes user code panic at every [`Place`].

use std::any::Any;
use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use crate::error::{Error, ErrorKind, Result};

/// Panic payload that unwinds a process killed by the simulation. The engine must do nothing after it.
pub struct Death;

macro_rules! places {
    ($($(#[doc = $doc:literal])+ $place:ident $call:literal,)+) => {
        /// The places where engine threads call user code.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Place {
            $($(#[doc = $doc])+ $place,)+
        }

        impl Place {
            /// All places.
            pub const ALL: &[Place] = &[$(Place::$place),+];

            /// Returns the called method for error messages, or an empty string for a closure.
            fn call(self) -> &'static str {
                match self {
                    $(Place::$place => $call,)+
                }
            }
        }
    };
}

places! {
    /// A batch task: operators, outputs and decoders process records.
    Task "",
    /// The end of a task: its state changes are applied or rolled back.
    TaskEnd "",
    /// Functions that run once per batch, outside tasks: those of `transform` and `for_each_rdd`.
    Output "",
    /// Opening stored state, including its migration to a new schema version.
    OpenState "",
    /// Reading of state for `Running::state`, between two batches.
    ReadState "",
    /// Removal of all state from memory, before a recovery and at shutdown.
    CloseState "",
    /// `Pacing::prefetch`.
    SourcePrefetch "prefetch",
    /// `Source::start`.
    SourceStart "start",
    /// `Pacing::pending_since`.
    SourcePendingSince "pending_since",
    /// `Source::plan`.
    SourcePlan "plan",
    /// `Source::read`.
    SourceRead "read",
    /// `Source::release`.
    SourceRelease "release",
    /// `Source::stop_receiving`.
    SourceStopReceiving "stop_receiving",
    /// `Pacing::next_time`.
    SourceNextTime "next_time",
    /// `Backlog::has_pending`.
    SourceHasPending "has_pending",
    /// `Source::status` and `Pacing::is_fetching`.
    SourceStatus "status",
    /// `Source::stop`.
    SourceStop "stop",
    /// The filter of a file source.
    FileFilter "filter",
    /// A `PartitionedLog`, and the function that connects to it.
    PartitionedLog "",
    /// `Receiver::on_start`.
    ReceiverStart "on_start",
    /// `Receiver::on_stop`.
    ReceiverStop "on_stop",
    /// `Sink::describe`, `guarantee` and `takes_several_batches`.
    SinkDescribe "describe",
    /// `Sink::read_cursor`.
    SinkReadCursor "read_cursor",
    /// `Sink::fence`.
    SinkFence "fence",
    /// `Sink::remember`.
    SinkRemember "remember",
    /// `Sink::begin`.
    SinkBegin "begin",
    /// `Sink::write`.
    SinkWrite "write",
    /// `Sink::prepare`.
    SinkPrepare "prepare",
    /// `Sink::commit`.
    SinkCommit "commit",
    /// `Sink::abort`.
    SinkAbort "abort",
    /// `Sink::close`.
    SinkClose "close",
    /// A listener receives an event.
    Listener "",
    /// `RateEstimator::compute`.
    RateEstimator "compute",
    /// The waker of a blocked push is called.
    Waker "wake",
    /// A source, sink, receiver, listener or estimator is dropped.
    Drop "drop",
}

thread_local! {
    static HERE: Cell<Option<Place>> = const { Cell::new(None) };
}

/// Returns the place whose user code is running on this thread, or `None`. For tests.
pub fn here() -> Option<Place> {
    HERE.get()
}

/// Calls user code.
///
/// # Errors
/// [`Program`](ErrorKind::Program) if it panics.
pub fn call<R>(place: Place, run: impl FnOnce() -> R) -> Result<R> {
    let (mut run, mut returned) = (Some(run), None);
    call_any(place, &mut || {
        if let Some(run) = run.take() {
            returned = Some(run());
        }
    })?;
    match returned {
        Some(returned) => Ok(returned),
        None => unreachable!(),
    }
}

fn call_any(place: Place, run: &mut dyn FnMut()) -> Result<()> {
    let before = HERE.replace(Some(place));
    let outcome = catch_unwind(AssertUnwindSafe(run));
    HERE.set(before);
    outcome.map_err(|panic| panicked(place, panic))
}

/// Makes the surrounding [`call`] return `error`, from a function whose signature has no room for one.
pub fn fail(error: Error) -> ! {
    resume_unwind(Box::new(error))
}

fn panicked(place: Place, panic: Box<dyn Any + Send>) -> Error {
    let panic = match panic.downcast::<Error>() {
        Ok(error) => return *error,
        Err(panic) => panic,
    };
    let text = text_of(panic);
    let call = place.call();
    let at = if call.is_empty() { String::new() } else { format!(" in `{call}`") };
    Error::new(ErrorKind::Program, format!("panicked{at}: {text}. Correct the program, then start it again"))
}

/// Calls user code that nothing depends on. A panic is logged with the name `who`.
pub fn call_or_log(place: Place, who: &str, run: impl FnOnce()) {
    // The macro expands to much code, which must not be compiled for each caller.
    fn warn(error: Error, who: &str) {
        tracing::warn!("{}", error.context(who));
    }
    if let Err(error) = call(place, run) {
        warn(error, who);
    }
}

/// Runs engine code on a thread that others wait for.
///
/// # Errors
/// The panic message, if it panics.
pub fn caught<R>(run: impl FnOnce() -> R) -> Result<R, String> {
    catch_unwind(AssertUnwindSafe(run)).map_err(text_of)
}

fn text_of(panic: Box<dyn Any + Send>) -> String {
    if panic.is::<Death>() {
        // A killed simulated process must not continue.
        resume_unwind(panic);
    }
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    let text = text.or_else(|| panic.downcast_ref::<String>().cloned());
    // The payload may be of a user type, whose `drop` can panic too.
    if let Err(another) = catch_unwind(AssertUnwindSafe(|| drop(panic))) {
        std::mem::forget(another);
    }
    text.unwrap_or_else(|| "no message".into())
}

/// Wraps a user's source, sink, receiver, listener or similar, so that it can be called and dropped only through the
/// guard.
pub struct UserCode<T>(Option<T>);

impl<T> UserCode<T> {
    pub fn new(code: T) -> Self {
        UserCode(Some(code))
    }

    /// Calls user code that may change the value.
    ///
    /// # Errors
    /// Same as [`call`]. The result of the user code itself is in the `Ok` value.
    pub fn call<R>(&mut self, place: Place, run: impl FnOnce(&mut T) -> R) -> Result<R> {
        call(place, || run(self.0.as_mut().expect("only dropping takes it")))
    }

    /// Like [`call`](UserCode::call), but for user code that does not change the value.
    pub fn ask<R>(&self, place: Place, run: impl FnOnce(&T) -> R) -> Result<R> {
        call(place, || run(self.0.as_ref().expect("only dropping takes it")))
    }
}

impl<T> Drop for UserCode<T> {
    fn drop(&mut self) {
        let code = self.0.take();
        call_or_log(Place::Drop, std::any::type_name::<T>(), || drop(code));
    }
}

#[cfg(test)]
mod tests {
    use std::panic::panic_any;

    use super::*;

    /// Panics on every drop.
    struct Stubborn;

    impl Drop for Stubborn {
        fn drop(&mut self) {
            panic!("I stay");
        }
    }

    #[test]
    fn a_panic_is_an_error_that_says_where_it_was_and_what_to_do() {
        let outcome: Result<()> = call(Place::SinkWrite, || panic!("my {} words", "own"));
        let error = outcome.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Program);
        assert_eq!(error.to_string(), "panicked in `write`: my own words. Correct the program, then start it again");
        assert_eq!(here(), None);
    }

    #[test]
    fn whatever_is_thrown_or_dropped_ends_at_the_guard() {
        let thrown: Result<()> = call(Place::Task, || panic_any(Stubborn));
        let thrown = thrown.unwrap_err();
        assert!(thrown.to_string().contains("no message"), "{thrown}");
        drop(UserCode::new(Stubborn));
    }
}
