//! Runs a function on a stack of its own, so that it can block without blocking the thread of the simulation.

use std::cell::{Cell, RefCell};
use std::ptr::NonNull;

use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, Yielder};

/// The size of a thread's stack in the standard library.
const STACK_BYTES: usize = 2 << 20;

thread_local! {
    /// Set exactly while the function of a [`Stack`] is running.
    static RUNNING: Cell<Option<NonNull<Yielder<(), ()>>>> = const { Cell::new(None) };
    /// The memory of ended functions. New memory would cost page faults.
    static SPARE: RefCell<Vec<DefaultStack>> = const { RefCell::new(Vec::new()) };
}

pub(super) struct Stack(Option<Coroutine<(), (), ()>>);

impl Stack {
    pub(super) fn new(run: impl FnOnce() + 'static) -> Stack {
        let new = || DefaultStack::new(STACK_BYTES).expect("memory for a stack");
        let memory = SPARE.with_borrow_mut(Vec::pop).unwrap_or_else(new);
        Stack(Some(Coroutine::with_stack(memory, |yielder, ()| {
            struct Ends;
            impl Drop for Ends {
                fn drop(&mut self) {
                    RUNNING.set(None);
                }
            }
            let _ends = Ends;
            RUNNING.set(Some(NonNull::from(yielder)));
            run();
        })))
    }

    /// Continues the function until it calls [`suspend`] or ends.
    pub(super) fn resume(&mut self) {
        if let Some(ended) = self.0.take_if(|coroutine| coroutine.resume(()).as_return().is_some()) {
            SPARE.with_borrow_mut(|spare| spare.push(ended.into_stack()));
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.0.is_none()
    }
}

/// Returns to the caller of [`Stack::resume`].
pub(super) fn suspend() {
    let yielder = RUNNING.take().expect("only a simulated thread may wait");
    // SAFETY: the pointer is cleared whenever its function suspends, returns or unwinds. So that function is our caller, and
    // still borrows the yielder.
    unsafe { yielder.as_ref() }.suspend(());
    RUNNING.set(Some(yielder));
}
