use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

/// Limits and settings of an intake.
#[derive(Clone, Debug)]
pub(crate) struct Limits {
    pub(crate) block_interval: Duration,
    pub(crate) block_bytes: usize,
    pub(crate) group_bytes: usize,
    pub(crate) blocks_waiting: usize,
    pub(crate) max_rate: Option<u64>,
    /// Returns whether a position of the receiver is inside a transaction.
    pub(crate) is_unfinished: Option<fn(&[u8]) -> bool>,
    /// The receiver has stored what its input had when this was last cleared. `None`: it cannot tell.
    pub(crate) is_loaded: Option<Arc<AtomicBool>>,
    pub(crate) origin: Option<Arc<dyn crate::source::Origin>>,
    /// How long a start waits for the receiver to subscribe.
    pub(crate) subscription_wait: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            block_interval: Duration::from_millis(200),
            block_bytes: 1 << 20,
            group_bytes: 8 << 20,
            blocks_waiting: 10,
            max_rate: None,
            is_unfinished: None,
            is_loaded: None,
            origin: None,
            subscription_wait: Duration::ZERO,
        }
    }
}
