//! Prints warnings, and notices if a start accepts another digest. A fixture would otherwise pass without equal output.

use std::io;
use std::sync::Once;
use std::sync::atomic::{AtomicBool, Ordering};

/// Part of the warning with which a start accepts another digest.
pub const DIFFERS: &str = "replayed output differs";

static HAS_DIFFERED: AtomicBool = AtomicBool::new(false);

pub(crate) fn watch() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| tracing_subscriber::fmt().with_env_filter("warn").with_writer(|| Warnings).init());
}

pub(crate) fn has_differed() -> bool {
    HAS_DIFFERED.load(Ordering::Relaxed)
}

struct Warnings;

impl io::Write for Warnings {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line);
        HAS_DIFFERED.fetch_or(text.contains(DIFFERS), Ordering::Relaxed);
        eprint!("{text}");
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
