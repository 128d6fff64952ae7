//! The defaults of a source that an earlier release has started. It keeps them, so that the same input makes the same keys.

/// All of them guess encodings, and skip directories named `key=value`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Habits {
    /// Of 72b0c910. A lone CR ends a line, also in records that stay bytes.
    Text = 0,
    /// Of 581ced1 and fdf0251. Lines are binary, and only a dot hides a file.
    Binary = 1,
    /// Of d796706b. Like `Text`, but records that stay bytes are binary.
    Bytes = 2,
    /// Of its edition 2. Like `Bytes`, but a lone CR ends lines only in a file without LF.
    LineFeeds = 3,
}

impl Habits {
    pub(crate) const ALL: [Habits; 4] = [Habits::Text, Habits::Binary, Habits::Bytes, Habits::LineFeeds];
}
