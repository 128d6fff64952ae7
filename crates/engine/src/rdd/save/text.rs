//! Part files of text lines.

use std::fmt::{Display, Write};

use super::super::Rdd;
use super::staging::Part;
use crate::exec::Task;
use millpond_connector::doubt::{Doubt, Doubts};
use millpond_connector::error::{Error, ErrorKind, Result};

/// The same as those of text sinks. The backslash must come first.
const ESCAPES: [(char, &str); 4] = [('\\', r"\\"), ('\n', r"\n"), ('\r', r"\r"), ('\t', r"\t")];

pub(super) fn write_part<T: Display + Send + 'static, const IS_ESCAPED: bool>(
    rdd: &Rdd<'static, T>,
    task: &Task,
    part: Part,
) -> Result<()> {
    let (mut text, mut broken) = (String::new(), 0_u64);
    let doubts = Doubts::here().at(rdd.label("save_as_text_file"));
    let keeps_lines = doubts.prevents(Doubt::UNESCAPED_TEXT);
    part.write(|out| {
        let mut write = |record: &T| {
            text.clear();
            write!(text, "{record}")
                .map_err(|_| Error::new(ErrorKind::Program, "the `Display` of a record has failed"))?;
            for (character, escape) in ESCAPES {
                if (IS_ESCAPED || keeps_lines && matches!(character, '\n' | '\r')) && text.contains(character) {
                    text = text.replace(character, escape);
                }
            }
            broken += u64::from(text.contains('\n') || text.contains('\r'));
            out.line(&text)
        };
        rdd.op.compute(task.partition, task, &mut |chunk| chunk.iter().try_for_each(&mut write))
    })?;
    doubts.raise(Doubt::UNESCAPED_TEXT, broken, "a record contains a line break, so readers see several")
}
