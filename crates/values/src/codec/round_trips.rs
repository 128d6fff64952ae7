//! The types that services have come back as they went in, as values and as keys.

use std::collections::{BTreeMap, BinaryHeap, HashMap, HashSet};
use std::fmt::Debug;
use std::net::IpAddr;

use chrono::{DateTime, Utc};
use proptest::collection::{hash_map, hash_set, vec};
use proptest::option;
use proptest::prelude::*;
use rust_decimal::Decimal;
use serde::{Deserializer, Serializer};
use serde_json::{Value, json};
use uuid::Uuid;

use super::*;
use crate::datum::{self, Datum, Token};

macro_rules! types {
    ($($item:item)*) => { $(#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)] $item)* };
}

types! {
    #[serde(tag = "type")]
    enum Payment { Cash, Card { id: Uuid, from: IpAddr, fee: Option<Decimal> }, Split { parts: Vec<Payment> } }
    #[serde(tag = "kind", content = "data")]
    enum Adjacent { Cents(u64), Id(Uuid), Nothing, Named { at: DateTime<Utc> } }
    #[serde(untagged)]
    enum Untagged { Cents(u64), Texts(Vec<String>), Bill(Bill) }
    struct Bill { #[serde(default, skip_serializing_if = "std::ops::Not::not")] refunded: bool, tip: Option<u64>, cents: u64 }
    struct Flat { id: Uuid, #[serde(flatten)] bill: Bill, #[serde(flatten)] rest: HashMap<String, Value> }
    enum Entry {
        Plain(Uuid, i128, u128, char),
        Money(Option<Option<Decimal>>),
        Payment(Payment, Uuid),
        Adjacent(Adjacent),
        Untagged(Untagged),
        Bill(Bill),
        Flat(Flat),
        Json(Option<Value>),
        Sets(HashMap<(i8, String), HashSet<u64>>),
        Many { entries: Vec<Entry> },
    }
}

fn decimal() -> impl Strategy<Value = Decimal> {
    (any::<[u32; 3]>(), any::<bool>(), 0..=28_u32)
        .prop_map(|([a, b, c], minus, scale)| Decimal::from_parts(a, b, c, minus, scale))
}

fn json() -> BoxedStrategy<Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<(bool, i64, u64, f64)>().prop_map(|parts| json!(parts)),
        ".{0,5}".prop_map(Value::from)
    ];
    leaf.prop_recursive(2, 8, 3, |inner| hash_map(".{0,2}", inner, 0..3).prop_map(|map| json!(map))).boxed()
}

fn entry() -> impl Strategy<Value = Entry> {
    let id = || any::<u128>().prop_map(Uuid::from_u128);
    let bill = || {
        (any::<bool>(), option::of(0..3_u64), 0..600_u64).prop_map(|(refunded, tip, cents)| Bill {
            refunded,
            tip,
            cents,
        })
    };
    let card =
        (id(), any::<IpAddr>(), option::of(decimal())).prop_map(|(id, from, fee)| Payment::Card { id, from, fee });
    let payment = prop_oneof![Just(Payment::Cash), vec(card, 0..3).prop_map(|parts| Payment::Split { parts })];
    let at = any::<i64>().prop_map(|nanos| Adjacent::Named { at: DateTime::from_timestamp_nanos(nanos) });
    let adjacent =
        prop_oneof![any::<u64>().prop_map(Adjacent::Cents), id().prop_map(Adjacent::Id), Just(Adjacent::Nothing), at];
    let untagged = prop_oneof![
        any::<u64>().prop_map(Untagged::Cents),
        vec(".", 0..3).prop_map(Untagged::Texts),
        bill().prop_map(Untagged::Bill)
    ];
    let leaf = prop_oneof![
        8 => (id(), any::<(i128, u128, char)>()).prop_map(|(id, (a, b, c))| Entry::Plain(id, a, b, c)).boxed(),
        1 => option::of(option::of(decimal())).prop_map(Entry::Money).boxed(),
        1 => (payment, id()).prop_map(|(payment, id)| Entry::Payment(payment, id)).boxed(),
        1 => adjacent.prop_map(Entry::Adjacent).boxed(),
        1 => untagged.prop_map(Entry::Untagged).boxed(),
        1 => bill().prop_map(Entry::Bill).boxed(),
        1 => (id(), bill(), hash_map("x.", json(), 0..4)).prop_map(|(id, bill, rest)| Entry::Flat(Flat { id, bill, rest })).boxed(),
        1 => option::of(json()).prop_map(Entry::Json).boxed(),
        1 => hash_map((any::<i8>(), "."), hash_set(any::<u64>(), 0..4), 0..4).prop_map(Entry::Sets).boxed(),
    ];
    leaf.prop_recursive(3, 12, 4, |inner| vec(inner, 0..4).prop_map(|entries| Entry::Many { entries }))
}

fn written(write: impl FnOnce(&mut Vec<u8>) -> Result<()>) -> Vec<u8> {
    let mut bytes = Vec::new();
    write(&mut bytes).unwrap();
    bytes
}

fn key<K: Serialize + DeserializeOwned>(key: &K) -> Vec<u8> {
    written(|out| KeyCodec::of::<K>().encode(key, out))
}

/// Returns the bytes of the value as state.
fn comes_back<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: T) -> Vec<u8> {
    let codec = Codec::<T>::new();
    codec.check(&value).unwrap();
    let stored = written(|out| codec.encode(&value, out));
    // Its hash maps have another order.
    let copy = codec.decode(&stored).unwrap();
    assert_eq!(copy, value);
    assert_eq!(written(|out| codec.encode_checked(&value, out)), stored);
    let stable = written(|out| codec.encode_stable(&value, out));
    assert_eq!(stable, written(|out| codec.encode_stable(&copy, out)));
    let shaped = written(|out| Shaped::write(None, codec.shape(), &stable, out));
    assert_eq!(Shaped::open(&shaped).unwrap().read(&codec).unwrap(), value);
    assert_eq!(key(&value), key(&copy));
    KeyCodec::of::<T>().check_encoded(&key(&value)).unwrap();
    assert_eq!(decode::<T>(&key(&value)).unwrap(), value);
    stored
}

fn refusal<T: Serialize + DeserializeOwned>(value: T) -> String {
    assert!(KeyCodec::of::<T>().check(&value).is_err());
    Codec::<T>::new().check(&value).unwrap_err().to_string()
}

proptest! {
    #![proptest_config(millpond_test_support::cases(500))]

    #[test]
    fn nested_values_with_rare_variants_come_back_equal(entry in entry()) {
        let stored = comes_back(entry);
        Document::read(&stored, Shape::of::<Entry>().structure()).unwrap();
    }

    #[test]
    fn cut_values_are_errors(entry in entry(), cut in any::<prop::sample::Index>()) {
        let stored = written(|out| Codec::new().encode(&entry, out));
        prop_assert!(decode::<Entry>(&stored[..cut.index(stored.len())]).is_err());
    }
}

#[test]
fn bincode_stays_for_what_it_represents() {
    assert_eq!(comes_back(Bill { refunded: true, tip: None, cents: 5 }), [1, 0, 5]);
    assert_eq!(comes_back(None::<Decimal>), [0]);
    assert_eq!(key(&(7_u8, None::<Adjacent>)), [7, 0]);
    assert_eq!(Shape::of::<(Adjacent, u8)>().text(), "(any, u8)");
    assert_eq!(key(&BTreeMap::from([(-2_i8, 0_u8), (1, 0)])), [2, 254, 0, 1, 0]);
}

#[test]
fn the_second_codec_has_the_documented_bytes() {
    assert_eq!(
        comes_back(Bill { refunded: false, tip: Some(0), cents: 500 }),
        b"\xFF\xC1mpond\x02\xBF\xC8\x68refunded\xF4\x63tip\x00\x65cents\x19\x01\xF4\xFF"
    );
    assert_eq!(comes_back((Decimal::new(150, 2), Some(Value::Null)))[8..], *b"\x9F\x641.50\xC7\xC6\xF6\xFF");
}

#[test]
fn what_json_cannot_hold_comes_back_beside_a_decimal() {
    comes_back((Decimal::ONE, f64::INFINITY, 0.1_f32, Some(()), Datum::from(Token::Bytes(b"a"))));
    let codec = Codec::<(Decimal, f64, BinaryHeap<u8>)>::new();
    let bytes = written(|out| codec.encode_checked(&(-Decimal::ZERO, f64::NAN, (0..20).collect()), out));
    assert!(codec.decode(&bytes).unwrap().1.is_nan());
}

#[test]
fn types_that_read_otherwise_than_they_write_come_back() {
    fn unsigned<S: Serializer>(number: &i64, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_u64(*number as u64)
    }
    fn present<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Option<u8>>, D::Error> {
        Option::deserialize(from).map(Some)
    }
    types! {
        struct Signs(#[serde(serialize_with = "unsigned")] i64);
        struct Patch { #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")] limit: Option<Option<u8>> }
        struct Unwritten { #[serde(default, skip_serializing)] cache: u8, cents: u8, #[serde(skip_deserializing)] shown: u8 }
        enum Shifted { #[serde(skip)] _Internal, Open, #[serde(alias = "Done")] Paid(u8), Lost(Uuid) }
        #[serde(tag = "type")] struct Labelled { #[serde(alias = "amount")] cents: u8, how: Payment, id: Uuid }
        struct OneWay { #[serde(rename(serialize = "out"))] cents: u8 }
    }
    comes_back(Signs(1000));
    for limit in [None, Some(None), Some(Some(1))] {
        comes_back(Patch { limit });
    }
    comes_back(Unwritten { cache: 0, cents: 7, shown: 0 });
    for variant in [Shifted::Open, Shifted::Paid(1), Shifted::Lost(Uuid::max())] {
        comes_back(variant);
    }
    comes_back(Labelled { cents: 1, how: Payment::Cash, id: Uuid::max() });
    comes_back(OneWay { cents: 1 });
}

#[test]
fn bincode_that_begins_like_the_second_codec_comes_back() {
    let value = (*MARK, 7_u8);
    comes_back(value);
    assert_eq!(decode::<([u8; 8], u8)>(&written(|out| encode(&value, out))).unwrap(), value);
}

#[test]
fn h16_values_that_do_not_come_back_are_refused_with_their_field() {
    types! {
        struct NoDefault { #[serde(skip_serializing_if = "Vec::is_empty")] items: Vec<u8> }
        struct Deposit { cents: u64 }
        struct Withdrawal { cents: u64 }
        #[serde(untagged)] enum Alike { Deposit(Deposit), Withdrawal(Withdrawal), Fee { cents: u64, reason: u8 } }
        #[serde(try_from = "i64")] struct Balance(i64);
        struct Account { balance: Balance }
        #[serde(tag = "type")] enum Hold { Until { balance: Balance } }
        struct Held { cents: u64, how: Hold }
    }
    impl TryFrom<i64> for Balance {
        type Error = &'static str;

        fn try_from(cents: i64) -> Result<Self, Self::Error> {
            if cents < 0 { Err("overdrawn") } else { Ok(Balance(cents)) }
        }
    }
    assert!(refusal(NoDefault { items: Vec::new() }).contains("missing field `items`"));
    assert!(refusal(Alike::Withdrawal(Withdrawal { cents: 1 })).contains("another variant"));
    assert!(refusal(Alike::Fee { cents: 1, reason: 2 }).contains("field `reason`"));
    assert_eq!(comes_back(Account { balance: Balance(1) }), [2]);
    assert!(refusal(Account { balance: Balance(-1) }).contains("field `balance`: overdrawn"));
    for cents in [1, 1, 2, -1, 1, -1].into_iter().chain((-20..100).rev().filter(|cents| *cents != 0)) {
        let checked = Codec::new().check(&Held { cents: 7, how: Hold::Until { balance: Balance(cents) } });
        assert_eq!(checked.is_ok(), cents > 0, "no earlier value decides for {cents}");
    }
    assert!(!Shape::of::<Held>().has_own_code);
    let nested = |levels| (0..levels).fold(Value::Null, |inner, _| Value::Array(vec![inner]));
    comes_back(nested(DEPTH_LIMIT));
    assert!(refusal(nested(DEPTH_LIMIT + 1)).contains("more than 256 levels"));
}

#[test]
fn decimals_that_differ_in_trailing_zeros_are_one_key_unless_they_are_exact() {
    let (short, long) = (Decimal::TEN, Decimal::new(1000, 2));
    assert_eq!([key(&short), key(&long)], [b"\x0210"; 2]);
    assert_eq!(written(|out| KeyCodec::of::<Decimal>().with_exact_decimals().encode(&long, out)), b"\x0510.00");
    let card = |fee| Payment::Card { id: Uuid::nil(), from: [127, 0, 0, 1].into(), fee: Some(fee) };
    assert_eq!(key(&card(short)), key(&card(long)));
    assert_ne!(key(&json!("10")), key(&json!("10.00")), "texts stay texts");
    let in_datum = |text| {
        let mut writer = datum::Writer::default();
        [Token::Record("decimal"), Token::Text(text)].into_iter().for_each(|token| writer.token(token));
        key(&writer.finish())
    };
    assert_eq!(in_datum("1E+1"), in_datum("10.0"));
    assert_ne!(in_datum("1"), in_datum("10"));
}

#[test]
fn a_decimal_that_bincode_has_stored_is_read() {
    let value = (Uuid::max(), Some(Decimal::new(50, 2)), 7_u64);
    assert_eq!(decode::<(Uuid, Option<Decimal>, u64)>(&written(|out| encode(&value, out))).unwrap(), value);
}

#[test]
fn a_change_inside_a_tagged_enum_loses_no_field_in_silence() {
    types! {
        #[serde(tag = "type")] enum Old { Card { fee: u64 } }
        #[serde(tag = "type")] enum Renamed { Card { #[serde(default)] charge: u64 } }
        #[serde(tag = "type")] enum Aliased { Cash, Card { #[serde(alias = "fee")] charge: u64, tip: Option<u64> } }
    }
    let stored = comes_back(Old::Card { fee: 3 });
    assert!(Codec::<Renamed>::new().decode(&stored).unwrap_err().to_string().contains("field `fee`"));
    assert_eq!(Codec::<Aliased>::new().decode(&stored).unwrap(), Aliased::Card { charge: 3, tip: None });
}

#[test]
fn a_value_that_changes_on_its_way_back_is_refused_after_many_that_do_not() {
    types! {
        #[serde(untagged)] enum Width { Narrow(u8), Wide(u64) }
        struct Measured { name: String, width: Width }
    }
    for width in (230..400).rev() {
        let checked = Codec::new().check(&Measured { name: "a".into(), width: Width::Wide(width) });
        assert_eq!(checked.is_ok(), width > 255, "{width}");
    }
}

#[test]
fn a_note_on_a_skipped_field_never_reaches_the_type() {
    fn english() -> String {
        "en".into()
    }
    fn is_usual(language: &str) -> bool {
        ["", "en"].contains(&language)
    }
    types! {
        struct Page { #[serde(default = "english", skip_serializing_if = "is_usual")] language: String, views: u8 }
    }
    let stored = comes_back(Page { language: english(), views: 1 });
    assert_eq!((named_field(&stored, "language"), named_field(&stored, "views")), (None, Some(&[1][..])));
    assert_eq!(Document::read(&stored, &Structure::unknown()).unwrap().get("language"), None);
}

#[test]
fn a_rare_value_that_a_function_writes_unreadably_is_refused() {
    fn or_free<S: Serializer>(price: &Decimal, to: S) -> Result<S::Ok, S::Error> {
        if price.is_zero() { to.serialize_str("free") } else { to.collect_str(price) }
    }
    types! {
        struct Offer { #[serde(serialize_with = "or_free")] price: Decimal }
    }
    comes_back(Offer { price: Decimal::TEN });
    assert!(refusal(Offer { price: Decimal::ZERO }).contains("field `price`"));
    assert!(Codec::new().encode_stable(&Offer { price: Decimal::ZERO }, &mut Vec::new()).is_err());
}
