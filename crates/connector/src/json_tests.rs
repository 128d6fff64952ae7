//! Tests of the decoder and the encoders that all JSON sources and sinks use.

use std::collections::{BTreeMap, HashMap, HashSet};

use proptest::collection::{hash_map, hash_set, vec};
use proptest::prelude::*;
use rust_decimal::Decimal;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::Legacy;
use crate::sink::{self, Encode, Records};
use crate::source::{self, Decode, RecordRef};

const LONG: &str = "1.000000000000000001";

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Payment {
    wei: (u128, i128),
    rates: (f64, f32),
    #[serde(skip_serializing_if = "Option::is_none")]
    fee: Option<Decimal>,
    events: Vec<Event>,
    groups: HashMap<i32, HashSet<String>>,
    #[serde(flatten)]
    rest: HashMap<String, Value>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Event {
    Paid { amount: Decimal },
    Measured { values: Vec<f64> },
    Noted(HashMap<String, Value>),
}

fn read<T: DeserializeOwned + Send + 'static>(text: &str) -> Result<T, String> {
    source::Json::default()
        .decode(&RecordRef::new("in", 0, 0, Some(text.as_bytes())))
        .map_err(|error| error.to_string())
}

fn write(record: &impl Serialize) -> String {
    let mut out = Records::new();
    sink::Json.encode(record, &mut out).unwrap();
    String::from_utf8(out.iter().next().unwrap().value().unwrap().into()).unwrap()
}

fn decimals() -> impl Strategy<Value = Decimal> {
    (any::<i128>(), 32..127, 0..=28_u32)
        .prop_map(|(bits, shift, scale)| Decimal::from_i128_with_scale(bits >> shift, scale))
}

fn payments() -> BoxedStrategy<Payment> {
    let leaf = prop_oneof![any::<f64>().prop_map(Value::from), any::<u64>().prop_map(Value::from)];
    let value = (leaf, r#"[",\\1.é]{0,4}"#).prop_map(|(leaf, text)| json!({ "a": text, "b": [leaf, null] }));
    let map = hash_map(r#"[a,"\\]{0,3}"#, value, 0..5).boxed();
    let event = prop_oneof![
        decimals().prop_map(|amount| Event::Paid { amount }),
        vec(any::<f64>(), 0..4).prop_map(|values| Event::Measured { values }),
        map.clone().prop_map(Event::Noted),
    ];
    let groups = hash_map(any::<i32>(), hash_set(".{0,3}", 0..4), 0..4);
    (any::<(u128, i128)>(), any::<(f64, f32)>(), proptest::option::of(decimals()), vec(event, 0..4), groups, map)
        .prop_map(|(wei, rates, fee, events, groups, rest)| Payment { wei, rates, fee, events, groups, rest })
        .boxed()
}

proptest! {
    #![proptest_config(millpond_test_support::cases(200))]

    #[test]
    fn a_source_reads_what_a_sink_wrote(payment in payments()) {
        let text = write(&payment);
        let copy: Payment = read(&text).unwrap();
        prop_assert_eq!(&copy, &payment);
        prop_assert_eq!(crate::json::to_vec(&copy).unwrap(), crate::json::to_vec(&payment).unwrap());
    }

    #[test]
    fn a_decimal_gets_all_digits_of_a_number_and_a_double_the_nearest_value(fee in decimals(), amount in decimals()) {
        let events = format!(r#"{{"values":[{fee}],"type":"Measured"}},{{"unknown":{fee},"type":"Paid","amount":{amount}}}"#);
        let payment: Payment = read(&format!(r#"{{"rates":[{amount},1],"fee":{fee},"events":[{events}]}}"#)).unwrap();
        let nearest = |number: Decimal| number.to_string().parse::<f64>().unwrap();
        prop_assert_eq!((payment.fee, payment.rates.0), (Some(fee), nearest(amount)));
        prop_assert_eq!(payment.events, [Event::Measured { values: vec![nearest(fee)] }, Event::Paid { amount }]);
    }
}

#[test]
fn numbers_with_the_same_double_are_told_apart() {
    let text = format!(r#"[{{"\"1.0":[1,{LONG}1]}},1,{LONG}2,[1.0,1,{LONG}3,{LONG}4]]"#);
    let (.., amounts) = read::<(serde::de::IgnoredAny, u8, f64, Vec<Decimal>)>(&text).unwrap();
    assert_eq!(format!("{amounts:?}"), format!("[1, 1, {LONG}3, {LONG}4]"));
}

#[test]
fn a_number_that_its_field_cannot_keep_is_malformed() {
    for number in [LONG, "89490200001234567891", "-9223372036854775809", "1e-400"] {
        let flattened = read::<Payment>(&format!(r#"{{"id":[{number}]}}"#)).unwrap_err();
        let tagged = read::<Event>(&format!(r#"{{"type":"Noted","id":{number}}}"#)).unwrap_err();
        for error in [read::<Value>(number).unwrap_err(), flattened, tagged] {
            assert!(!error.contains(number) && error.contains("Give the field a type"), "{error}");
        }
    }
    for number in ["1e-30", "9.9999999999999999999999999999", "123456789012345678901234567891"] {
        assert!(read::<Decimal>(number).unwrap_err().contains("keeps 28"), "{number}");
    }
    assert_eq!(read("[0.10000000000000001,1.50000000000000000000,-0]"), Ok(json!([0.1, 1.5, -0.0])));
}

#[test]
fn an_untagged_enum_never_takes_another_variant_for_a_long_number() {
    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(untagged)]
    enum Loose {
        Text(String),
        Amount(Decimal),
        Fee { fee: Decimal },
        Rate { rate: f64 },
        Other {},
    }
    assert_eq!(read(&format!(r#"{{"fee":{LONG}}}"#)), Ok(Loose::Fee { fee: LONG.parse().unwrap() }));
    assert_eq!(read(&format!(r#"{{"rate":{LONG}}}"#)), Ok(Loose::Rate { rate: 1.0 }));
    assert!(read::<Loose>(LONG).unwrap_err().contains("give the enum a tag"));
}

#[test]
fn the_work_for_long_numbers_in_an_enum_has_a_limit_that_printed_doubles_do_not_meet() {
    let padding = " ".repeat(1 << 20);
    let many = |number| read(&format!(r#"{{"type":"Measured","values":[{}]}}{padding}"#, [number; 2000].join(",")));
    assert_eq!(many("0.10000000000000001"), Ok(Event::Measured { values: vec![0.1; 2000] }));
    assert!(many(LONG).unwrap_err().contains("The limit for a record of this size is 61."));
    let (doubles, amount) = (["0.10000000000000001"; 2000].join(","), "0.10000000000000001".parse().unwrap());
    assert_eq!(
        read(&format!(r#"{{"type":"Paid","other":[{doubles}],"amount":{amount}}}"#)),
        Ok(Event::Paid { amount })
    );
}

#[test]
fn only_hash_collections_are_sorted_in_the_output() {
    #[derive(Serialize)]
    struct Ordered {
        z: Vec<u8>,
        #[serde(flatten)]
        flat: BTreeMap<u8, u8>,
        a: BTreeMap<u8, HashSet<u8>>,
    }
    let record =
        |flat: [_; 2]| Ordered { z: vec![2, 1], flat: flat.into(), a: [(9, (0..6).collect()), (10, [].into())].into() };
    let text = write(&record([(9, 1), (10, 2)]));
    assert_eq!(text, r#"{"z":[2,1],"9":1,"10":2,"a":{"9":[0,1,2,3,4,5],"10":[]}}"#);
}

#[test]
fn a_batch_that_was_committed_with_doubles_is_read_with_doubles() {
    let mut legacy = Legacy::default();
    legacy.records.json_has_doubles = true;
    let record = RecordRef::new("", 0, 0, Some(LONG.as_bytes())).with_legacy(&legacy);
    assert_eq!(source::Json::<Decimal>::default().decode(&record).unwrap(), Decimal::ONE);
    assert_eq!(source::Json::<Value>::default().decode(&record).unwrap(), json!(1.0));
}

#[test]
fn nan_and_infinity_are_written_as_null() {
    assert_eq!(write(&(f64::NAN, f32::INFINITY)), "[null,null]");
}
