//! What a sink stores for its next start (crates/engine/FORMAT.md, "What a Kafka sink remembers"): the cluster id, and the
//! transactional ids that may still have a live producer (H4).
//!
//! An id that is no longer used is kept until a checkpoint contains a batch committed with its successor. By then the
//! old id has been fenced, and its process finds a cursor newer than its own.

use millpond_connector::bytes::{Reader, Writer};
use millpond_connector::{Error, ErrorKind, Result};

const VERSION: u8 = 1;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Remembered {
    cluster_id: String,
    transactional_ids: Vec<String>,
}

impl Remembered {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Writer::new();
        out.u8(VERSION);
        out.text(&self.cluster_id);
        out.list(&self.transactional_ids, |out, id| out.text(id));
        out.into_bytes()
    }

    /// Decodes the output of [`encode`](Self::encode). Empty bytes mean a first start, and so does the JSON of a Postgres sink
    /// that had this name.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self> {
        if bytes.is_empty() || bytes.starts_with(b"{\"") {
            return Ok(Remembered::default());
        }
        let mut reader = Reader::new("what a Kafka sink remembers", bytes);
        reader.version(VERSION)?;
        let remembered = Remembered { cluster_id: reader.text()?, transactional_ids: reader.list(Reader::text)? };
        reader.end()?;
        Ok(remembered)
    }

    /// Rejects a different cluster behind the same addresses.
    pub(crate) fn check(&self, cluster_id: &str, brokers: &str) -> Result<()> {
        if self.cluster_id.is_empty() || self.cluster_id == cluster_id {
            return Ok(());
        }
        let old = &self.cluster_id;
        Err(Error::new(
            ErrorKind::Restore,
            format!(
                "the Kafka cluster at {brokers} has the id {cluster_id}, but this sink has committed to cluster \
                 {old}: use the address of that cluster, or start with a new directory"
            ),
        ))
    }

    pub(crate) fn add(&mut self, cluster_id: &str, transactional_id: &str) {
        self.cluster_id = cluster_id.to_owned();
        if !self.transactional_ids.iter().any(|id| id == transactional_id) {
            self.transactional_ids.push(transactional_id.to_owned());
        }
    }

    /// Returns a copy that contains only this transactional id.
    pub(crate) fn only(&self, id: &str) -> Remembered {
        Remembered { cluster_id: self.cluster_id.clone(), transactional_ids: vec![id.to_owned()] }
    }

    /// Returns all stored transactional ids.
    pub(crate) fn transactional_ids(&self) -> &[String] {
        &self.transactional_ids
    }

    /// Returns the cluster id.
    pub(crate) fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// Returns the stored ids except the current one.
    pub(crate) fn other_ids(&self, present: &str) -> Vec<String> {
        self.transactional_ids.iter().filter(|id| *id != present).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_comes_back_as_written() {
        let mut remembered = Remembered::default();
        remembered.add("cluster", "first");
        remembered.add("cluster", "second");
        remembered.add("cluster", "first");
        let bytes = remembered.encode();
        assert_eq!(Remembered::decode(&bytes).ok().as_ref(), Some(&remembered));
        assert_eq!(remembered.other_ids("second"), ["first"]);
        for length in 1..bytes.len() {
            assert!(Remembered::decode(&bytes[..length]).is_err(), "{length} bytes");
        }
    }

    #[test]
    fn h4_another_cluster_is_refused() {
        let mut remembered = Remembered::default();
        assert!(remembered.check("a", "b:1").is_ok());
        remembered.add("a", "id");
        assert!(remembered.check("a", "b:1").is_ok());
        let error = remembered.check("c", "b:1").expect_err("another cluster");
        assert_eq!(error.kind(), ErrorKind::Restore);
        assert!(error.to_string().contains("cluster a"), "{error}");
    }

    #[test]
    fn a_later_version_is_called_newer() {
        let Err(error) = Remembered::decode(&[VERSION + 1]) else { panic!("it was accepted") };
        assert!(error.to_string().contains("was written by a newer Millpond"), "{error}");
    }
}
