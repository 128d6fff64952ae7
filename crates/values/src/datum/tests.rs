//! Tests of the bytes of data, and of their forms.

use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::codec;

fn encoded(value: &impl serde::Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    codec::encode(value, &mut bytes).unwrap();
    bytes
}

fn written(tokens: &[Token<'_>]) -> Datum {
    let mut writer = Writer::default();
    tokens.iter().for_each(|token| writer.token(*token));
    writer.finish()
}

fn documents() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        any::<u64>().prop_map(Value::from),
        any::<f64>().prop_map(Value::from),
        ".*".prop_map(Value::from),
    ];
    leaf.prop_recursive(4, 32, 5, |inner| {
        let entries = prop::collection::vec((".*", inner.clone()), 0..5);
        prop_oneof![prop::collection::vec(inner, 0..5).prop_map(Value::from), entries.prop_map(Value::from_iter)]
    })
}

proptest! {
    #![proptest_config(millpond_test_support::cases(256))]

    #[test]
    fn a_text_is_encoded_like_a_string(text in ".{0,300}") {
        prop_assert_eq!(encoded(&Datum::from(text.as_str())), encoded(&text));
    }

    #[test]
    fn json_survives_the_codec_alone_and_in_a_pair(one in documents(), other in documents()) {
        let [first, second] = [&one, &other].map(|json| serde_json::from_value::<Datum>(json.clone()).unwrap());
        let pair: Datum = codec::decode(&encoded(&Datum::pair(&first, &second))).unwrap();
        prop_assert_eq!(serde_json::to_value(&pair).unwrap(), json!([one, other]));
        prop_assert_eq!(pair.as_pair(), Some((first, second)));
    }

    #[test]
    fn damaged_bytes_cause_no_panic(bytes in prop::collection::vec(prop_oneof![0x80..0x8d_u8, 0..4_u8, any::<u8>()], 0..40)) {
        let datum = Datum::from_bytes(&bytes);
        let _ = (datum.to_string(), datum.as_pair(), datum.reader().datum());
    }
}

#[test]
fn a_datum_is_as_large_as_a_string() {
    assert_eq!(size_of::<Option<Datum>>(), size_of::<String>());
}

#[test]
fn all_nans_are_one_and_numbers_of_two_kinds_are_two() {
    assert_eq!(Datum::from(f64::NAN), Datum::from(-f64::NAN));
    assert_ne!(Datum::from(1), Datum::from(1.0));
}

#[test]
fn values_that_json_lacks_have_a_form_in_it() {
    let date = written(&[Token::Record("date"), Token::Text("2026-12-25")]);
    assert_eq!(date.to_string(), r#""2026-12-25""#);
    let counter = written(&[Token::Record("detailed\0details\0value"), Token::List(1), Token::Null, Token::Map(0)]);
    assert_eq!(counter.to_string(), "{}");
    let map = written(&[Token::Map(2), Token::Int(1), Token::Null, Token::Bool(true), Token::Set(0)]);
    assert_eq!(map.to_string(), "[[1,null],[true,[]]]");
}

#[test]
fn too_many_levels_are_an_error_and_not_a_stack_overflow() {
    let mut tokens = vec![Token::List(1); 100_000];
    tokens.push(Token::Null);
    assert_eq!(written(&tokens).to_string(), "<a datum has more than 200 levels>");
}

#[test]
fn a_source_refuses_a_number_that_a_datum_would_round() {
    let read = |text: &str| crate::json::from_slice::<Datum>(text.as_bytes()).map_err(|error| error.to_string());
    assert_eq!(read("0.12379999458789825"), Ok(0.123_799_994_587_898_25.into()));
    assert!(read("[89490200001234567891]").unwrap_err().contains("would lose digits"));
}
