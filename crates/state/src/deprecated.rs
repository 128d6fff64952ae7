//! Names of earlier releases, which forward to the current ones.

use crate::KeyIndex;

#[deprecated(note = "use `millpond_connector::codec` and `millpond_state::hash`")]
#[doc(hidden)]
pub mod codec {
    use millpond_connector::codec;
    use serde::Serialize;
    use serde::de::DeserializeOwned;

    use crate::Result;
    pub use crate::hash::{hash_of, key_hash, partition_of, shard_of};
    pub use millpond_connector::codec::VALUE_LIMIT_BYTES;

    #[deprecated(note = "use `millpond_connector::codec::encode`")]
    #[doc(hidden)]
    pub fn encode<T: Serialize + ?Sized>(value: &T, out: &mut Vec<u8>) -> Result<()> {
        Ok(codec::encode(value, out)?)
    }

    #[deprecated(note = "use `millpond_connector::codec::decode`")]
    #[doc(hidden)]
    pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T> {
        Ok(codec::decode(bytes)?)
    }

    #[deprecated(note = "use `millpond_connector::codec::check_round_trip`")]
    #[doc(hidden)]
    pub fn check_round_trip<T: Serialize + DeserializeOwned>(value: &T) -> Result<()> {
        Ok(codec::check_round_trip(value)?)
    }
}

impl KeyIndex {
    #[deprecated(note = "use `prefetch`")]
    #[doc(hidden)]
    pub fn touch(&self, tag: u32) -> u32 {
        self.links.get(self.home(tag)).map_or(0, |link| link.tag)
    }
}
