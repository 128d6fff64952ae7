//! Part files of text lines.

use std::fmt::{Display, Write};

use super::super::Rdd;
use super::staging::Part;
use crate::compute::exec::Task;
use millpond_connector::error::{Error, ErrorKind, Result};

/// The same as those of text sinks. The backslash must come first.
const ESCAPES: [(char, &str); 4] = [('\\', r"\\"), ('\n', r"\n"), ('\r', r"\r"), ('\t', r"\t")];

pub(super) fn write_part<T: Display + Send + 'static, const IS_ESCAPED: bool>(
    rdd: &Rdd<'static, T>,
    task: &Task,
    part: Part,
) -> Result<()> {
    let mut text = String::new();
    part.write(|out| {
        let mut write = |record: &T| {
            text.clear();
            write!(text, "{record}")
                .map_err(|_| Error::new(ErrorKind::Program, "the `Display` of a record has failed"))?;
            for (character, escape) in ESCAPES {
                if (IS_ESCAPED || matches!(character, '\n' | '\r')) && text.contains(character) {
                    text = text.replace(character, escape);
                }
            }
            out.line(&text)
        };
        rdd.op.compute(task.partition, task, &mut |chunk| chunk.iter().try_for_each(&mut write))
    })
}
