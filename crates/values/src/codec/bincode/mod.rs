//! The first codec: the format of bincode 2 in its standard configuration. crates/state/FORMAT.md has the layout.
//!
//! Each change of a state passes through here twice, so everything is meant to be inlined into the type's own serde code.

mod read;
mod write;

pub(super) use read::Reader;
pub(super) use write::{Place, Writer};

/// A number below the first of these is one byte. Any other has one of them, and then this many bytes, the lowest first.
const TWO_BYTES: u8 = 251;
const FOUR_BYTES: u8 = 252;
const EIGHT_BYTES: u8 = 253;
const SIXTEEN_BYTES: u8 = 254;

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::fmt::Debug;

    use serde::de::DeserializeOwned;
    use serde::{Deserialize, Serialize};

    use crate::codec::{decode, encode, encode_into};

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Step {
        Stay,
        Walk(u16),
        Jump(i8, bool),
        Go { to: String },
    }

    fn has_bytes<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: T, expected: &[u8]) {
        let (mut bytes, mut place) = (Vec::new(), [0; 20]);
        encode(&value, &mut bytes).unwrap();
        assert_eq!(bytes, expected, "{value:?}");
        assert_eq!(encode_into(&value, &mut place).map(|length| &place[..length]), Some(expected));
        assert_eq!(decode::<T>(expected).unwrap(), value);
        assert!((0..expected.len()).all(|cut| decode::<T>(&expected[..cut]).is_err()), "{value:?}");
    }

    #[test]
    fn numbers_have_their_shortest_form() {
        has_bytes((255_u8, -1_i8, 250_u16, 251_u16), &[255, 255, 250, 251, 251, 0]);
        has_bytes((65_535_u32, 65_536_u32), &[251, 255, 255, 252, 0, 0, 1, 0]);
        has_bytes((u64::from(u32::MAX), 1_u64 << 32), &[252, 255, 255, 255, 255, 253, 0, 0, 0, 0, 1, 0, 0, 0]);
        has_bytes((7_u128, 1_u128 << 64), &[7, 254, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0]);
        has_bytes((-1_i16, 1_i32, -126_i64, 125_i128), &[1, 2, 251, 251, 0, 250]);
        has_bytes((i16::MIN, i32::MAX), &[251, 255, 255, 252, 254, 255, 255, 255]);
        has_bytes(i64::MIN, &[&[253][..], &[255; 8]].concat());
        has_bytes(i128::MIN, &[&[254][..], &[255; 16]].concat());
        has_bytes((1.0_f32, -2.0_f64), &[0, 0, 128, 63, 0, 0, 0, 0, 0, 0, 0, 192]);
    }

    #[test]
    fn parts_follow_each_other_without_names() {
        has_bytes(('a', '€', '😀', "é".to_owned()), &[97, 226, 130, 172, 240, 159, 152, 128, 2, 195, 169]);
        has_bytes((None::<u8>, Some(()), [7_u8, 8], vec![9_u8]), &[0, 1, 7, 8, 1, 9]);
        has_bytes(BTreeMap::from([(1_u8, true), (2, false)]), &[2, 1, 1, 2, 0]);
        let steps = [Step::Stay, Step::Walk(3), Step::Jump(-2, true), Step::Go { to: "a".into() }];
        has_bytes(steps, &[0, 1, 3, 2, 254, 1, 3, 1, 97]);
    }

    #[test]
    fn bytes_of_another_type_are_refused() {
        assert!(decode::<u16>(&[252, 1, 0, 0, 0]).is_err() && decode::<i32>(&[253, 1, 0, 0, 0, 0, 0, 0, 0]).is_err());
        assert!(decode::<u64>(&[254]).is_err() && decode::<u128>(&[255]).is_err());
        assert!(decode::<bool>(&[2]).is_err() && decode::<Option<()>>(&[2]).is_err() && decode::<Step>(&[4]).is_err());
        assert!(decode::<String>(&[1, 255]).is_err() && decode::<char>(&[128]).is_err());
    }
}
