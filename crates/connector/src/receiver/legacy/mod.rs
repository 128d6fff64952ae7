//! The positions of blocks of version 1: that of a receiver without a partition, or the last number of each producer.

use crate::bytes::Reader;
use crate::error::Result;

use super::positions::{Producers, RECEIVER, encode};

/// Converts the position of a block of version 1.
pub(crate) fn from_version_1(producers: Producers, of_block: &[u8]) -> Result<Vec<u8>> {
    if of_block.is_empty() {
        return Ok(Vec::new());
    }
    if producers == Producers::One {
        return Ok(encode(&[(RECEIVER, of_block)]));
    }
    let mut bytes = Reader::new("the numbers of a block of pushed records", of_block);
    let numbers = bytes.list(|bytes| Ok((bytes.text()?, bytes.fixed::<8>()?)))?;
    bytes.end()?;
    Ok(encode(&numbers.iter().map(|(producer, number)| (&**producer, &number[..])).collect::<Vec<_>>()))
}

#[cfg(test)]
mod tests {
    use super::super::positions::decode;
    use super::*;

    #[test]
    fn positions_of_version_1_can_still_be_read() {
        let one = from_version_1(Producers::One, b"at 7").unwrap();
        assert_eq!(decode(&one).unwrap(), [(RECEIVER, &b"at 7"[..])]);
        let many = [1, 0, 0, 0, 4, 0, 0, 0, b't', b'i', b'l', b'l', 9, 0, 0, 0, 0, 0, 0, 0];
        let many = from_version_1(Producers::Many, &many).unwrap();
        assert_eq!(decode(&many).unwrap(), [("till", &9_u64.to_le_bytes()[..])]);
        assert_eq!(from_version_1(Producers::Many, &[]).unwrap(), [0; 0]);
    }
}
