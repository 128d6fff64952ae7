//! Saves each batch in its own directory.

use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::compute::rdd::Rdd;
use crate::graph::stream::DStream;
use millpond_connector::error::Result;
use millpond_connector::time::BatchTime;

impl<'g, T: Clone + Send + 'static> DStream<'g, T> {
    /// Saves each batch, including empty ones, as text in a directory `PREFIX-TIME`, where TIME is the batch time in
    /// milliseconds. Each record becomes one line, as in [`Rdd::save_as_text_file`]. A directory appears only when it
    /// is complete.
    ///
    /// Saving is idempotent per batch: if the directory exists, another attempt of the batch after
    /// a crash leaves it unchanged. When you start over with a new pipeline directory, use another
    /// prefix or delete the old output.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(words: DStream<'_, String>) {
    /// words.save_as_text_files("/data/words"); // /data/words-1700000000000, ...
    /// # }
    /// ```
    pub fn save_as_text_files(self, prefix: impl AsRef<Path>)
    where
        T: std::fmt::Display,
    {
        self.save_each(prefix.as_ref(), |rdd, directory| rdd.save_as_text_file(directory));
    }

    /// Like [`save_as_text_files`](DStream::save_as_text_files), with the escapes of [`Rdd::save_as_escaped_text_file`].
    pub fn save_as_escaped_text_files(self, prefix: impl AsRef<Path>)
    where
        T: std::fmt::Display,
    {
        self.save_each(prefix.as_ref(), |rdd, directory| rdd.save_as_escaped_text_file(directory));
    }

    /// Like [`save_as_text_files`](DStream::save_as_text_files), but encodes the values. Read them back with
    /// [`BatchContext::object_file`](crate::BatchContext::object_file).
    pub fn save_as_object_files(self, prefix: impl AsRef<Path>)
    where
        T: Serialize + DeserializeOwned,
    {
        self.save_each(prefix.as_ref(), |rdd, directory| rdd.save_as_object_file(directory));
    }

    fn save_each(self, prefix: &Path, save: fn(&Rdd<'_, T>, &Path) -> Result<()>) {
        // Each task of a cluster saves its records.
        let task = self.graph.tasks().map(|_| self.graph.task_number());
        let prefix = prefix.to_owned();
        self.needs_complete_results();
        self.per_task().for_each_rdd(move |rdd, time| {
            let directory = of_batch(&prefix, time, task);
            if !directory.exists() {
                save(&rdd, &directory)?;
            }
            Ok(())
        });
    }
}

fn of_batch(prefix: &Path, time: BatchTime, task: Option<u32>) -> PathBuf {
    let mut name = prefix.as_os_str().to_owned();
    name.push(format!("-{}", time.as_ms()));
    if let Some(task) = task {
        name.push(format!("-{task}"));
    }
    name.into()
}
