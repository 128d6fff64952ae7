//! Connector-defined data sets as an `Rdd`.

use millpond_connector::Result;
use millpond_connector::batch::{BatchInput, BatchSource};

use super::BatchContext;
use crate::compute::rdd::{Rdd, SourceRdd};

impl BatchContext {
    /// Reads the records of a [`BatchSource`], such as given ranges of a Kafka topic (`KafkaSource::ranges`).
    ///
    /// ```
    /// # use millpond::{BatchContext, source::TextFiles};
    /// # let place = tempfile::tempdir().unwrap();
    /// # let directory = place.path().join("saved");
    ///
    /// # std::fs::write(&directory, "to be\nor not\n").unwrap();
    /// let lines = BatchContext::new().source(TextFiles::new(&directory))?;
    /// assert_eq!(lines.collect()?, ["to be", "or not"]);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    ///
    /// # Errors
    /// Fails if the requested data does not exist or is no longer available.
    pub fn source<S: BatchSource>(&self, source: S) -> Result<Rdd<'static, S::Item>> {
        let BatchInput { name, content, partitions } = source.open()?;
        self.note(format!("data set {name}"), || content.get())?;
        Ok(Rdd::new(
            self.env.clone(),
            SourceRdd { label: name.into(), partitions, refused: None, screen: None, refuses_placeholders: false },
        ))
    }
}
