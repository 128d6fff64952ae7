//! Whatever the encoder accepts, the decoder accepts: also long values of small parts, which take much more memory than bytes.

use std::collections::BTreeMap;

use millpond_connector::codec::{VALUE_LIMIT_BYTES, decode, encode};
use proptest::prelude::*;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Whether a value is encoded; if it is, it must come back.
fn comes_back<T: Serialize + DeserializeOwned + PartialEq>(value: &T) -> bool {
    let mut bytes = Vec::new();
    if encode(value, &mut bytes).is_err() {
        return false;
    }
    match decode::<T>(&bytes) {
        Ok(decoded) => assert!(decoded == *value, "another value came back"),
        Err(error) => panic!("{} bytes were encoded and are not decoded: {error}", bytes.len()),
    }
    true
}

proptest! {
    #![proptest_config(millpond_test_support::cases(4))]

    #[test]
    fn long_values_of_small_parts_come_back(kind in 0..7_u8, length in 1..5_000_000_usize) {
        let is_encoded = match kind {
            0 => comes_back(&vec![1_u128; length]),
            1 => comes_back(&vec![1_u64; length]),
            2 => comes_back(&vec!['a'; length]),
            3 => comes_back(&vec![Some(1_u32); length]),
            4 => comes_back(&vec![(true, 1_i128); length]),
            5 => comes_back(&vec![Vec::<u8>::new(); length / 4]),
            _ => comes_back(&(0..length as u32 / 16).map(|n| (n.to_string(), n)).collect::<BTreeMap<_, _>>()),
        };
        prop_assert!(is_encoded, "all of these are below the limit");
    }
}

#[test]
fn a_value_beyond_the_limit_is_refused_when_it_is_encoded() {
    assert!(comes_back(&"x".repeat(VALUE_LIMIT_BYTES - 10)));
    assert!(!comes_back(&"x".repeat(VALUE_LIMIT_BYTES)));
}
