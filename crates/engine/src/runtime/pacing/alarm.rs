//! Wakes a driver that leaves out batches: for input, and for a program that watches its batches.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::task::Wake;

use crossbeam_channel::Sender;

use crate::runtime::mailbox::Message;

pub(crate) struct Alarm {
    driver: Sender<Message>,
    is_set: AtomicBool,
    /// Somebody has looked at the progress since the last batch.
    is_asked: AtomicBool,
    /// Number of those who need every batch.
    watchers: AtomicUsize,
}

impl Alarm {
    pub(crate) fn new(driver: Sender<Message>) -> Arc<Self> {
        Arc::new(Alarm { driver, is_set: false.into(), is_asked: false.into(), watchers: 0.into() })
    }

    /// Returns whether the driver may sleep. It looks for work only afterwards, so that it misses none.
    pub(crate) fn set(&self) -> bool {
        self.is_set.store(true, SeqCst);
        !self.is_asked.swap(false, SeqCst) && self.watchers.load(SeqCst) == 0
    }

    pub(crate) fn ring(&self) {
        if self.is_set.swap(false, SeqCst) {
            // A driver that has ended needs no message.
            let _ = self.driver.send(Message::Woken);
        }
    }

    /// Has the next batch planned.
    pub(crate) fn ask(&self) {
        self.is_asked.store(true, SeqCst);
        self.ring();
    }

    /// Has all batches planned, until as many calls of [`unwatch`](Self::unwatch).
    pub(crate) fn watch(&self) {
        self.watchers.fetch_add(1, SeqCst);
        self.ring();
    }

    pub(crate) fn unwatch(&self) {
        self.watchers.fetch_sub(1, SeqCst);
    }
}

impl Wake for Alarm {
    fn wake(self: Arc<Self>) {
        self.ring();
    }
}
