//! Integers of variable length, as in Avro and in the path to a message of Protobuf.

use crate::value::{Mismatch, Outcome};

#[inline]
pub(crate) fn read(bytes: &mut &[u8]) -> Outcome<i64> {
    let mut number = 0_u64;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = bytes.split_off_first().ok_or_else(|| Mismatch::new("it ends too early"))?;
        number |= u64::from(byte & 0x7f) << shift;
        if *byte < 0x80 {
            return Ok((number >> 1) as i64 ^ -((number & 1) as i64));
        }
    }
    Err(Mismatch::new("an integer has more than 64 bits"))
}

pub(crate) fn write(number: i64, out: &mut Vec<u8>) {
    let mut rest = ((number << 1) ^ (number >> 63)) as u64;
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}
