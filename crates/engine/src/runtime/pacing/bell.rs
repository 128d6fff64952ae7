//! Tells the driver that a request is in the log, and need not wait for the end of the interval.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::task::Wake;

use crossbeam_channel::Sender;

use crate::runtime::mailbox::Message;

pub(crate) struct Bell {
    driver: Sender<Message>,
    has_rung: AtomicBool,
}

impl Bell {
    pub(crate) fn new(driver: Sender<Message>) -> Arc<Self> {
        Arc::new(Bell { driver, has_rung: false.into() })
    }

    pub(crate) fn has_rung(&self) -> bool {
        self.has_rung.load(SeqCst)
    }

    /// Call it before the sources are asked, so that no request is missed.
    pub(crate) fn clear(&self) {
        self.has_rung.store(false, SeqCst);
    }
}

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        if !self.has_rung.swap(true, SeqCst) {
            // A driver that has ended needs no message.
            let _ = self.driver.send(Message::Wake);
        }
    }
}
