//! Counts the open clients, for the exit of a process. A stop does not wait for all threads that have one.
//!
//! OpenSSL frees its globals in an exit handler, and a client that connects afterwards crashes. That handler can be turned off only
//! if librdkafka uses our OpenSSL. The one in the Python package has a copy of its own.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

use millpond_connector::{Error, ErrorKind, Result};

static OPEN: AtomicUsize = AtomicUsize::new(0);
static IS_EXITING: AtomicBool = AtomicBool::new(false);

/// Lives longer than its client.
pub(crate) struct Counted(());

impl Counted {
    pub(crate) fn new() -> Result<Counted> {
        // Unlike librdkafka's call, this one registers no exit handler. The first call decides.
        #[cfg(feature = "tls")]
        openssl::init();
        OPEN.fetch_add(1, SeqCst);
        let counted = Counted(());
        if IS_EXITING.load(SeqCst) {
            Err(Error::new(ErrorKind::Stopped, "the process is exiting"))
        } else {
            Ok(counted)
        }
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        OPEN.fetch_sub(1, SeqCst);
    }
}

/// Refuses new clients from now on, and returns the number of those that are open.
pub(crate) fn begin() -> usize {
    IS_EXITING.store(true, SeqCst);
    OPEN.load(SeqCst)
}
