//! Assignment of records to partitions.

/// How a sink assigns records to the partitions of its topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Partitioner {
    /// The murmur2 hash of the key, like the Java client, so that topics stay co-partitioned with other producers.
    /// Records without a key go to one partition for a few milliseconds, then to another.
    #[default]
    Murmur2,
    /// The CRC-32 of the key, librdkafka's default.
    Crc32,
    /// The FNV-1a hash of the key, like Go's Sarama.
    Fnv1a,
    /// A random partition, ignoring the key.
    Random,
}

impl Partitioner {
    /// Returns librdkafka's name for this partitioner.
    pub(crate) fn setting(self) -> &'static str {
        match self {
            Partitioner::Murmur2 => "murmur2_random",
            Partitioner::Crc32 => "consistent_random",
            Partitioner::Fnv1a => "fnv1a_random",
            Partitioner::Random => "random",
        }
    }
}

/// How a producer chooses the partition of a record. With all but the first, every record needs a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Placement {
    By(Partitioner),
    /// All records go to this partition.
    To(i32),
    /// The partition of the task that has the shard in the first byte of the key.
    ByShard {
        tasks: u32,
    },
}

impl Default for Placement {
    fn default() -> Self {
        Placement::By(Partitioner::default())
    }
}
