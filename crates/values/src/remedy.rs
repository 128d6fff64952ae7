//! The ways out that messages name, in the language of the program. No finished text is translated.

use std::fmt::{self, Display};
use std::sync::atomic::{AtomicBool, Ordering};

/// The Python package has its own copy of this crate.
static IS_PYTHON: AtomicBool = AtomicBool::new(false);

pub fn speak_python() {
    IS_PYTHON.store(true, Ordering::Relaxed);
}

pub fn is_python() -> bool {
    IS_PYTHON.load(Ordering::Relaxed)
}

/// Words in Rust, and in Python.
pub struct Term<'a>(pub &'a str, pub &'a str);

impl Display for Term<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if is_python() { self.1 } else { self.0 })
    }
}

/// Returns a method of a builder with its argument, which is a keyword argument in Python. The argument can be empty.
pub fn setting(name: &str, value: impl Display) -> String {
    match value.to_string() {
        value if is_python() => format!("{name}={value}"),
        value if value.is_empty() => format!(".{name}(..)"),
        value => format!(".{name}({value})"),
    }
}

/// Like [`setting`], inside a sentence.
pub fn option(name: &str, value: impl Display) -> String {
    if is_python() { format!("{name}={value}") } else { format!("{name}({value})") }
}

pub const CALL: Term = Term("Call", "Set");
pub const COLUMN_TYPE: Term = Term("`column_type`", "`column_types`");
pub const COLUMN_TYPES: Term = Term("`ColumnType`", "`column_types`");
pub const COMMAND: Term = Term("millpond", "python -m millpond");
pub const FOR_EACH: Term = Term("for_each_rdd", "for_each_batch");
pub const KEEP_RECORDS: Term = Term(".keep_records_in_log()", "keep_records_in_log=True");
pub const LOCAL_TIMESTAMP: Term =
    Term("make the column a local timestamp", "make the column a \"local_timestamp\" in column_types");
pub const DRAINING: Term = Term(".draining()", "draining=True");
pub const OBJECT_SINK: Term = Term("ObjectSink::text", "FileSink");
pub const ON_THE_BUILDER: Term = Term("on the builder", "on the StreamingContext");
pub const OWN_TOPIC_SETTING: Term = Term("own_topic_setting()", "own_topic_settings=");
pub const SHARED: Term = Term("shared() on the sink", "shared=True in mirror()");
pub const SKIP: Term = Term("(DataLoss::Skip)", "=\"skip\"");
pub const SKIP_LOSS: Term = Term("on_data_loss(DataLoss::Skip)", "on_data_loss=\"skip\"");
pub const SKIP_LOST_FILE: Term = Term("on_lost_file(DataLoss::Skip)", "on_lost_file=\"skip\"");
pub const SPLIT_MALFORMED: Term = Term("Read such records with split_malformed()", "Correct the producer");
pub const THEN_CALL: Term = Term("call", "set");
